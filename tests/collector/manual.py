"""The manual's files, with the addresses of a run. Their other settings stay as they are."""

import dataclasses
import pathlib
import re
from typing import Any

import yaml
from processes import address, port

PAGES = pathlib.Path(__file__).resolve().parents[2] / "docs/how-to"
# The Collectors, which serve their own metrics at these addresses.
OTLP = "otlp"
REMOTE_WRITE = "remote-write"
# The `otlp` receiver of the first one.
GATEWAY = "gateway"

Config = dict[str, Any]


@dataclasses.dataclass(frozen=True)
class Files:
    otlp: Config
    remote_write: Config

    def remote_write_host(self) -> str:
        (exporter,) = self.remote_write["exporters"].values()
        return exporter["external_labels"]["host_name"]


def first_file_with(key: str, page: pathlib.Path) -> Config:
    text = page.read_text().replace("//granary:19291", f"//{address('node-write')}")
    for block in re.findall(r"^```yaml\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
        if key in (config := yaml.safe_load(block)):
            return config
    raise LookupError(f"{page} has no YAML file with the key `{key}`")


def collector_file(name: str, page: pathlib.Path) -> Config:
    config = first_file_with("exporters", page)
    # By default, both Collectors would serve their own metrics on the same port.
    exporter = {"prometheus": {"host": "127.0.0.1", "port": port(name)}}
    config["service"]["telemetry"] = {"metrics": {"readers": [{"pull": {"exporter": exporter}}]}}
    return config


def read(pages: pathlib.Path) -> Files:
    otlp = collector_file(OTLP, pages / "write-from-opentelemetry.md")
    # A request stands in for a large scrape, which has no limit on its size.
    http = {"endpoint": address(GATEWAY), "max_request_body_size": 64 << 20}
    otlp["receivers"]["otlp"] = {"protocols": {"http": http}}
    otlp["service"]["pipelines"]["metrics"]["receivers"].append("otlp")
    remote_write = collector_file(REMOTE_WRITE, pages / "write-from-agents.md")
    return Files(otlp, remote_write)

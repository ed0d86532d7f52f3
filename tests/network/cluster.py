"""The nodes, their bucket, and a Prometheus that evaluates the shipped alerts about them."""

import dataclasses
import json
import pathlib
import shutil
import signal
import subprocess
from collections.abc import Sequence
from typing import Any

import launch

import hosts
import services
from client import Client, Response
from hosts import CLIENT, FOLDER, SUBNET, shell
from services import ALERTMANAGER_PORT, RELAY_PORT, STORE, STORE_PORT

SHIPPED_ALERTS = pathlib.Path(__file__).resolve().parents[2] / "deploy/alerts/granary.yaml"
DOMAIN = "faults.test"
GRPC_PORT = 24001
HTTP_PORT = 24002
WRITE_PORT = 24003
PROMETHEUS = f"{CLIENT}:24903"
PROBE_SECONDS_MAX = 2
STATUS_SECONDS_MAX = 4


def faketime_library() -> pathlib.Path | None:
    return next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)


@dataclasses.dataclass(eq=False)
class Node:
    name: str
    address: str
    zone: str
    disk: pathlib.Path
    flags: list[str]
    process: subprocess.Popen[bytes] = dataclasses.field(init=False)

    @property
    def http(self) -> str:
        return f"{self.address}:{HTTP_PORT}"

    @property
    def remote_write(self) -> str:
        return f"{self.address}:{WRITE_PORT}"

    @property
    def clock(self) -> pathlib.Path:
        return FOLDER / f"{self.name}.clock"

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.process.send_signal(how)
        self.process.wait(60)

    def shift_clock(self, seconds: float) -> None:
        new = self.clock.with_suffix(".new")
        new.write_text(f"{seconds:+.0f}\n")
        new.replace(self.clock)

    def probe(self) -> Response:
        return Client(PROBE_SECONDS_MAX).request(self.http, "/-/ready")

    def is_ready(self) -> bool:
        return self.probe().status == 200

    def status(self) -> dict[str, Any]:
        response = Client(STATUS_SECONDS_MAX).request(self.http, "/api/v1/granary/status")
        return json.loads(response.text) if response.status == 200 else {}

    def has_listed_bucket(self) -> bool:
        return self.status().get("bucket", {}).get("listed_seconds_ago") is not None


class Cluster:
    def __init__(
        self, binary: str, logs: pathlib.Path, flags: Sequence[str], *, has_fake_clocks: bool
    ) -> None:
        self.binary = binary
        self.flags = flags
        self.has_fake_clocks = has_fake_clocks
        self.programs = hosts.Programs(logs)
        self.dns = services.Dns()
        self.relay = services.Relay()
        self.alert_arrivals = services.start_alertmanager()
        self.nodes: list[Node] = []

    def start_bucket(self) -> None:
        hosts.add_host("store", STORE)
        (FOLDER / "bucket.yml").write_text(json.dumps(launch.s3_bucket(f"{CLIENT}:{RELAY_PORT}")))
        target = f"{STORE}:{STORE_PORT}"
        minio = launch.minio(shutil.which("minio") or "minio", hosts.add_disk("store"), target)
        self.programs.start("minio", "store", ["env", "GOGC=400", *minio])
        assert hosts.wait(lambda: Client().request(target, launch.MINIO_PROBE).status == 200, 60), (
            "MinIO did not become ready"
        )

    def import_samples(self, text: str) -> None:
        flags = f"--objstore.config-file={FOLDER}/bucket.yml --tenant=default-tenant"
        shell(f"'{self.binary}' import {flags} -", text=text)

    def start_nodes(self, rules: object, *, has_zones: bool) -> None:
        (FOLDER / "rules.yml").write_text(json.dumps(rules))
        count = 6 if has_zones else 3
        for number in range(1, count + 1):
            node = self.add_node(number, f"{SUBNET}{number}", f"--cluster.bootstrap-expect={count}")
            if has_zones:
                node.flags.append(f"--node.zone={node.zone}")
            self.nodes.append(node)
        for node in self.nodes:
            self.start(node)
        assert hosts.wait(self.is_ready, 90), "the nodes did not become ready"
        # Until its first listing, a node warns about the bucket without any fault.
        for node in self.nodes:
            assert hosts.wait(node.has_listed_bucket, 60), f"{node.name} did not list the bucket"

    def start_prometheus(self) -> None:
        targets = [f"{node.name}.{DOMAIN}:{HTTP_PORT}" for node in self.nodes]
        config = {
            "global": {"scrape_interval": "5s", "evaluation_interval": "10s"},
            "rule_files": [str(SHIPPED_ALERTS)],
            "scrape_configs": [{"job_name": "granary", "static_configs": [{"targets": targets}]}],
        }
        (FOLDER / "prometheus.yml").write_text(json.dumps(config))
        words = [shutil.which("prometheus3") or "prometheus3", f"--web.listen-address={PROMETHEUS}"]
        words += [f"--config.file={FOLDER}/prometheus.yml", f"--storage.tsdb.path={FOLDER}/tsdb"]
        self.programs.start("prometheus", None, words)

    def add_node(self, number: int, address: str, *flags: str) -> Node:
        name = f"n{number}"
        hosts.add_host(name, address)
        node = Node(name, address, f"z{number % 3}", hosts.add_disk(name), [*flags, *self.flags])
        node.shift_clock(0)
        self.dns.addresses[name] = address
        return node

    def start(self, node: Node, *wrapper: str) -> None:
        fake_clock = [
            "env",
            f"LD_PRELOAD={faketime_library()}",
            f"FAKETIME_TIMESTAMP_FILE={node.clock}",
            "FAKETIME_CACHE_DURATION=1",
            "FAKETIME_DONT_FAKE_MONOTONIC=1",
            "FAKETIME_FORCE_MONOTONIC_FIX=0",
        ]
        seeds = (f"{seed.name}.{DOMAIN}:{GRPC_PORT}" for seed in self.nodes)
        flags = [
            f"--node.name={node.name}",
            "--http.anonymous",
            f"--cluster.advertise-address={node.name}.{DOMAIN}:{GRPC_PORT}",
            *launch.member_flags(seeds, FOLDER / "secret"),
            f"--objstore.config-file={FOLDER}/bucket.yml",
            f"--rule-file={FOLDER}/rules.yml",
            f"--alertmanagers.url=http://{CLIENT}:{ALERTMANAGER_PORT}",
            *node.flags,
        ]
        ports = launch.Ports(HTTP_PORT, GRPC_PORT, WRITE_PORT)
        command = launch.node(self.binary, node.disk / "data", ports, *flags, host="0.0.0.0")
        words = [*(fake_clock if self.has_fake_clocks else []), *wrapper, *command]
        node.process = self.programs.start(node.name, node.name, words)

    def restart(self, node: Node, *wrapper: str) -> None:
        node.stop()
        self.start(node, *wrapper)

    def move(self, node: Node, address: str) -> None:
        """Gives the node's host another address. DNS does not follow."""
        node.address = address
        shell(f"ip address flush dev eth0; ip address add {address}/24 dev eth0", node.name)
        for host in [None, *(each.name for each in self.nodes)]:
            shell("ip neighbour flush all", host)

    def is_ready(self) -> bool:
        return all(node.is_ready() for node in self.nodes)

    def status_text(self, node: Node) -> str:
        """The output of `granary status`, or the reason why there is none."""
        command = f"timeout {STATUS_SECONDS_MAX} '{self.binary}' status --node=http://{node.http}"
        return shell(f"{command} 2>&1 || echo 'no status'")

    def shipped_alerts(self) -> list[str]:
        response = Client().request(PROMETHEUS, "/api/v1/alerts")
        assert response.status == 200, f"Prometheus failed: {response.text}"
        alerts = json.loads(response.text)["data"]["alerts"]
        return sorted({f"{alert['labels']['alertname']} {alert['state']}" for alert in alerts})

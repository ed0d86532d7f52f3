"""Queries and calls for labels, on the same samples in each server."""

import http.client
import json
import re
import statistics
import sys
import time
import urllib.parse
from collections.abc import Sequence
from pathlib import Path

from harness import DAY_MS, MINUTE_MS, Node, Server, wait

from . import pods
from .rivals import PROMETHEUS, VICTORIA, Programs
from .table import Table

# Old samples become blocks soon, which stay on the disk and are merged there.
HISTORY = ("--receive.accept-age=20d", "--tsdb.late-part-interval=10s", "--tsdb.window-grace=4s",
           "--tsdb.retention=20d")
POD = pods.pod_name(7)
QUERIES = {
    "sum of rates": "sum by (code) (rate(http_requests_total[5m]))",
    "quantile of a classic histogram":
        "histogram_quantile(0.9, sum by (le) (rate(http_request_duration_seconds_bucket[5m])))",
    "hourly rates by pod": "sum by (pod) (rate(process_cpu_seconds_total[1h]))",
    "maximum of gauges": "max by (namespace) (process_memory_bytes)",
    "rate of one series":
        f'rate(http_requests_total{{pod="{POD}",code="200",handler="/api/v1/users"}}[5m])',
}
REGEX = 'process_memory_bytes{pod=~"service-7-.*",area=~".*-[12]"}'


class Call:
    """A request that is sent again and again, over one connection to each server."""

    def __init__(self, path: str, form: dict[str, object], has_cache: bool = False) -> None:
        if path == "query_range" and not has_cache:
            form = form | {"nocache": 1}
        self.url = f"/api/v1/{path}?{urllib.parse.urlencode(form)}"
        self.connections: dict[int, http.client.HTTPConnection] = {}

    def connect(self, servers: Sequence[Server]) -> None:
        for server in (server for server in servers if server.port not in self.connections):
            self.connections[server.port] = http.client.HTTPConnection("127.0.0.1", server.port)
            self.connections[server.port].connect()

    def send(self, server: Server, is_compressed: bool = False) -> bytes:
        self.connect([server])
        connection = self.connections[server.port]
        headers = {"Accept-Encoding": "gzip"} if is_compressed else {}
        connection.request("GET", server.query_prefix + self.url, headers=headers)
        answer = connection.getresponse()
        body = answer.read()
        if answer.status != 200:
            sys.exit(f"{self.url} on port {server.port}: {body!r}")
        return body

    def timed_ms(self, server: Server) -> float:
        began = time.perf_counter()
        self.send(server)
        return (time.perf_counter() - began) * 1000

    def check(self, servers: Sequence[Server]) -> None:
        """Ends the run unless all answer completely, and with as many results."""
        sizes = []
        for server in servers:
            answer = json.loads(self.send(server))
            data = answer["data"]
            items = data["result"] if isinstance(data, dict) else data
            # Only granary has that label.
            sizes.append(0 if answer.get("warnings") else sum(item != "tenant_id" for item in items))
        if not all(size == sizes[0] > 0 for size in sizes):
            sys.exit(f"{self.url}: the answers have {sizes} results")

    def medians_ms(self, servers: Sequence[Server]) -> list[float]:
        """Asks the servers in turn, so that noise hits all: 5 to 300 times, for about 3 s."""
        self.check(servers)
        rounds: list[list[float]] = []
        began = time.monotonic()
        while len(rounds) < 5 or (len(rounds) < 300 and time.monotonic() < began + 3):
            rounds.append([self.timed_ms(server) for server in servers])
        return [statistics.median(times) for times in zip(*rounds)]


def range_query(query: str, times_ms: range) -> Call:
    """Over all the time, in 1,000 steps or with one for each sample."""
    step_s = max((times_ms.stop - times_ms.start) // 1000, times_ms.step) // 1000
    return Call("query_range", {"query": query, "step": step_s, "max_source_resolution": "0s",
                                "start": times_ms.start // 1000 + 307, "end": times_ms.stop // 1000})


def label_calls(times_ms: range) -> dict[str, Call]:
    """What a dashboard asks first."""
    times: dict[str, object] = {"start": times_ms.start // 1000, "end": times_ms.stop // 1000}
    return {
        "label names": Call("labels", times),
        "values of `pod`": Call("label/pod/values", times),
        "values of `pod` in a namespace":
            Call("label/pod/values", times | {"match[]": 'up{namespace="team-7"}'}),
        "`series` of `up`": Call("series", times | {"match[]": "up"}),
        "regex selector, instant": Call("query", {"query": REGEX, "time": times["end"]}),
        "regex selector, range": range_query(REGEX, times_ms),
    }


def wait_idle(servers: Sequence[Server], seconds: int) -> None:
    """Waits until no server has worked for so long."""
    def is_idle() -> bool:
        before = [server.cpu_s() for server in servers]
        time.sleep(seconds)
        return all(server.cpu_s() - cpu < 0.03 * seconds for server, cpu in zip(servers, before))

    wait("idle servers", is_idle)


def start_filled(directory: Path, programs: Programs, count: int, length_ms: int,
                 interval_ms: int) -> tuple[list[Server], range]:
    """granary, VictoriaMetrics and Prometheus with the samples of `count` pods, and merged."""
    times_ms, is_there = pods.span(directory, length_ms, interval_ms)
    flags = HISTORY if length_ms > DAY_MS else ("--receive.accept-age=20d",)
    victoria = programs.start_victoria(directory)
    servers = [Node(directory, 0, *flags), victoria, programs.start_prometheus(directory)]
    for server in servers:
        server.wait_ready()
    if not is_there:
        pods.load(servers, count, times_ms)
        victoria.get("/internal/force_flush")
        victoria.get("/internal/force_merge")
        # Prometheus looks for blocks to merge once a minute.
        wait_idle(servers, 65 if length_ms > DAY_MS else 5)
        pods.remember(directory, times_ms)
    wait_idle(servers, 2)
    return servers, times_ms


def compare(table: Table, servers: list[Server], calls: dict[str, Call]) -> None:
    """A row for each call. With two servers, Prometheus is left out."""
    for what, call in calls.items():
        own, *others = call.medians_ms(servers)
        table.row(what, own, dict(zip((VICTORIA, PROMETHEUS), others)))


def bytes_in_blocks(blocks: Path) -> float:
    """Bytes for each sample in the blocks of a directory."""
    metas = list(blocks.glob("*/meta.json"))
    samples = sum(json.loads(meta.read_bytes())["stats"]["numSamples"] for meta in metas)
    files = (file for meta in metas for file in meta.parent.rglob("*") if file.is_file())
    return sum(file.stat().st_size for file in files) / samples


def weeks(directory: Path, programs: Programs, table: Table, count: int = 20) -> None:
    """Two weeks, with a sample a minute."""
    servers, times_ms = start_filled(directory, programs, count, 14 * DAY_MS, MINUTE_MS)
    table.section(f"{count * pods.SERIES_OF_POD:,} series, 14 days, ms")
    compare(table, servers[:2], {what: range_query(text, times_ms) for what, text in QUERIES.items()})
    compare(table, servers, label_calls(times_ms))
    sizes = re.findall(rb"^vm_data_size_bytes\S* (\d+)$", servers[1].get("/metrics"), re.MULTILINE)
    table.row("stored bytes per sample", bytes_in_blocks(servers[0].data / "blocks"),
              {VICTORIA: sum(map(int, sizes)) / (count * pods.SERIES_OF_POD * len(times_ms)),
               PROMETHEUS: bytes_in_blocks(servers[2].data)})


def weeks_wide(directory: Path, programs: Programs, table: Table) -> None:
    """The same with ten times the series."""
    weeks(directory, programs, table, 200)


def hour(directory: Path, programs: Programs, table: Table) -> None:
    """100,000 series in memory."""
    count = 2_000
    servers, times_ms = start_filled(directory, programs, count, 60 * MINUTE_MS, 15_000)
    table.section("100,000 series, one hour, ms")
    queries = {what: range_query(text, times_ms) for what, text in QUERIES.items()}
    compare(table, servers[:2], queries)
    compare(table, servers, label_calls(times_ms))

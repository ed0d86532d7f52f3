"""A typical installation: an HA pair writes to one node, and to three nodes in three zones.

All installations run at once and take turns. Figures per sample count the samples of both servers,
of which VictoriaMetrics keeps half.
"""

import json
import math
import re
import statistics
import subprocess
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from harness import (
    BACKFILL,
    DAY_MS,
    GRANARY,
    MINUTE_MS,
    TODAY_MS,
    Node,
    Server,
    cluster_flags,
    use_directory,
    wait,
)

from . import pair, pods
from .reads import Call, wait_idle
from .rivals import VICTORIA, Programs, start_victoria_cluster
from .table import Table

HOUR_MS = 60 * MINUTE_MS
ONE_SERVER = "one server"
BEFORE = "the other build"
# In the sum, the buckets stand for any counters.
SUM_OF_RATES = f"sum(rate({pair.HISTOGRAM}[{{}}]))"
MAXIMUM = f"max({pair.HISTOGRAM})"
QUERIES = {
    "sum of rates": SUM_OF_RATES,
    "quantile": f"histogram_quantile(0.9, sum by (le) (rate({pair.HISTOGRAM}[{{}}])))",
    "maximum": MAXIMUM,
    "a gauge of each pod": f"sum by (pod) ({pair.GAUGE})",
}
FAST_JOBS = ("--sync-block-duration=2s", "--delete-delay=20s")


@dataclass
class Span:
    """How much is written."""

    title: str
    length_ms: int
    interval_ms: int
    pods: int
    pod_age_ms: int
    # Grafana's `$__rate_interval` for a graph of all that time.
    rate_interval: str

    @property
    def is_history(self) -> bool:
        """History is read from the bucket, and the last hour from memory."""
        return self.length_ms > DAY_MS


HOUR = Span("one hour", HOUR_MS, 15_000, 12, 4 * HOUR_MS, "1m")
DAYS = Span("two days", 2 * DAY_MS, 15_000, 2, DAY_MS, "5m")
MONTH = Span("30 days", 30 * DAY_MS, MINUTE_MS, 1, 3 * DAY_MS, "1h")


@dataclass
class Installation:
    """The first server receives the queries."""

    name: str
    nodes: int
    directory: Path
    servers: list[Server]

    def cpu_s(self) -> float:
        return sum(server.cpu_s() for server in self.servers)

    def bytes_between_nodes(self) -> int:
        """What the open connections to the second port of each server have carried, both ways."""
        ports = " or ".join(f"sport = :{server.port + 1}" for server in self.servers)
        sockets = subprocess.run(["ss", "-tin", ports], check=True, capture_output=True, text=True).stdout
        return sum(map(int, re.findall(r"bytes_(?:acked|received):(\d+)", sockets)))

    def stored_bytes(self) -> int:
        """In the bucket, or on the disks of VictoriaMetrics."""
        files = self.directory.glob("*/data/**/*" if self.name == VICTORIA else "bucket/**/*")
        return sum(file.stat().st_size for file in files if file.is_file())

    def is_compacted(self) -> bool:
        plan = self.servers[0].ask("granary/bucket/plan")
        is_local = any(self.directory.glob("node-*/blocks/*/meta.json"))
        is_marked = any(self.directory.glob("bucket/*/deletion-mark.json"))
        return not (plan["idle"] or plan["jobs"] or is_local or is_marked)


def start(directory: Path, programs: Programs, span: Span, *flags: str) -> list[Installation]:
    """All installations, ready."""
    # The single VictoriaMetrics has the ports of a node before these.
    slots = count(6)
    flags += BACKFILL if span.is_history else ("--receive.accept-age=20d", "--tsdb.window-grace=6h")
    dedup = f"-dedup.minScrapeInterval={span.interval_ms}ms"

    def own_directory(name: str, nodes: int) -> Path:
        own = directory / f"{name.replace(' ', '-')}-{nodes}"
        own.mkdir(exist_ok=True)
        return own

    def granary(name: str, nodes: int, program: str, *own_flags: str) -> Installation:
        own = own_directory(name, nodes)
        use_directory(own)
        numbers = [next(slots) for _ in range(nodes)]
        shared = cluster_flags(own, range(numbers[0], numbers[-1] + 1)) if nodes > 1 else ()
        return Installation(name, nodes, own, [
            Node(own, number, *flags, *own_flags, *shared, "--objstore.shared-directory",
                 f"--node.zone=zone-{number}", program=program) for number in numbers])

    relabeling = directory / "relabeling.yml"
    relabeling.write_text("- {action: labeldrop, regex: prometheus_replica}", encoding="utf-8")
    relabel = f"-relabelConfig={relabeling}"
    own = own_directory(VICTORIA, 1)
    found = [granary("granary", 1, GRANARY), granary("granary", 3, GRANARY), granary(ONE_SERVER, 1, GRANARY),
             Installation(VICTORIA, 1, own, [programs.start_victoria(own, dedup, relabel)])]
    if programs.victoria_cluster:
        own = own_directory(VICTORIA, 3)
        servers = start_victoria_cluster(programs, own, 3, slots, dedup, relabel)
        found.append(Installation(VICTORIA, 3, own, servers))
    if programs.before:
        found += (granary(BEFORE, nodes, programs.before) for nodes in (1, 3))
    for server in servers_of(found):
        server.wait_ready()
    return found


def servers_of(installations: Iterable[Installation]) -> list[Server]:
    return [server for one in installations for server in one.servers]


def rows(table: Table, what: str, installations: list[Installation], figures: list[float]) -> None:
    """Compares granary with each other installation of its size."""
    own = {one.nodes: figure for one, figure in zip(installations, figures) if one.name == "granary"}
    for nodes, figure in own.items():
        others = [{one.name: other} for one, other in zip(installations, figures)
                  if one.nodes == nodes and one.name != "granary"]
        for other in (others or [{}]) if figure else []:
            table.row(f"{what}, {'one node' if nodes == 1 else 'three nodes'}", figure, other)


def load(installations: list[Installation], span: Span, times_ms: range, table: Table) -> None:
    """Writes all samples, and waits until they are compacted."""
    pairs = [one for one in installations if one.name != ONE_SERVER]
    before_s = [one.cpu_s() for one in pairs]
    requests = pair.as_history if span.is_history else pair.as_scraped
    samples = 0
    for number, request in enumerate(requests(pair.deployment(span.pods, times_ms, span.pod_age_ms), times_ms)):
        samples += request.samples
        for one in pairs if request.server else installations:
            receivers = [server for server in one.servers if server.write_url]
            receivers[number % len(receivers)].send(pods.TENANT, request.body)
    # Until vminsert has passed its samples on.
    time.sleep(3)
    for one in (one for one in installations if one.name == VICTORIA):
        for server in one.servers[-one.nodes:]:
            server.get("/internal/force_flush")
    if not span.is_history:
        rows(table, "CPU seconds per million samples", pairs,
             [(one.cpu_s() - cpu_s) * 1e6 / samples for one, cpu_s in zip(pairs, before_s)])
        rows(table, "bytes between nodes per sample", pairs, [one.bytes_between_nodes() / samples for one in pairs])
        rows(table, "peak memory of writes, MiB", pairs, peaks_mib(pairs))
        return
    for one in installations:
        if one.name == VICTORIA:
            for server in one.servers[-one.nodes:]:
                server.get("/internal/force_merge")
        else:
            wait("compaction", one.is_compacted, 2)
    wait_idle(servers_of(one for one in installations if one.name == VICTORIA), 5)
    rows(table, "stored bytes per sample", pairs, [one.stored_bytes() / samples for one in pairs])


def peaks_mib(installations: list[Installation]) -> list[float]:
    return [sum(server.peak_mib() for server in one.servers) for one in installations]


def cpu_ms(turns: list[tuple[Installation, Call]]) -> list[float]:
    """The median of each turn, over at least seven rounds and three seconds."""
    def once(one: Installation, call: Call) -> float:
        before = one.cpu_s()
        call.send(one.servers[0])
        return (one.cpu_s() - before) * 1000

    rounds: list[list[float]] = []
    began = time.monotonic()
    while len(rounds) < 7 or time.monotonic() < began + 3:
        rounds.append([once(*turn) for turn in turns])
    return [statistics.median(figures) for figures in zip(*rounds)]


def graph(query: str, times_ms: range, step_ms: int, resolution: str = "0s") -> Call:
    return Call("query_range", {"query": query, "step": step_ms // 1000, "max_source_resolution": resolution,
                                "start": times_ms.start // 1000 + 300, "end": times_ms.stop // 1000})


def compare(table: Table, what: str, installations: list[Installation], call: Call) -> None:
    call.check([one.servers[0] for one in installations])
    results = {one.name: json.loads(call.send(one.servers[0]))["data"] for one in installations if one.nodes == 1}
    # VictoriaMetrics does not extrapolate rates, so only missing data should exceed this.
    totals = [sum(float(value) for row in results[name]["result"] for _, value in row["values"] if value != "NaN")
              for name in ("granary", VICTORIA)]
    if not math.isclose(*totals, rel_tol=0.1):
        what += f" (the results add up to {totals})"
    if results.get(BEFORE, results["granary"]) != results["granary"]:
        what += " (the builds' results differ)"
    rows(table, f"CPU ms, {what}", installations, cpu_ms([(one, call) for one in installations]))


def measure(span: Span, directory: Path, programs: Programs, table: Table) -> None:
    """Later runs in a directory only query. After such a restart, nodes read both copies of the hour."""
    times_ms, is_there = pods.span(directory, span.length_ms, span.interval_ms)
    if span.is_history and not is_there:
        # Only whole ranges of two days are downsampled.
        end_ms = (TODAY_MS // DAY_MS - 1) // 2 * 2 * DAY_MS
        times_ms = range(end_ms - span.length_ms, end_ms, span.interval_ms)
    table.section(f"A pair with {span.pods} pod(s), {span.title}")
    has_jobs = span.is_history and not is_there
    installations = start(directory, programs, span, *FAST_JOBS if has_jobs else ())
    if not is_there:
        load(installations, span, times_ms, table)
        pods.remember(directory, times_ms)
    if has_jobs:
        for server in servers_of(installations):
            server.stop()
        installations = start(directory, programs, span)
    wait_idle(servers_of(installations), 3)
    step_ms = max(span.length_ms // 720, span.interval_ms)
    for what, query in QUERIES.items():
        compare(table, what, installations, graph(query.format(span.rate_interval), times_ms, step_ms))
    pairs = [one for one in installations if one.name != ONE_SERVER]
    rows(table, "peak memory with queries, MiB", pairs, peaks_mib(pairs))
    if not span.is_history:
        return
    for what, query in (("sum of rates", SUM_OF_RATES.format("1h")), ("maximum", MAXIMUM)):
        # The shortest step for which `auto` chooses 5m is 25 minutes.
        calls = [graph(query, times_ms, max(step_ms, 25 * MINUTE_MS), resolution) for resolution in ("5m", "0s")]
        for one in (one for one in installations if one.nodes == 1 and one.name != VICTORIA):
            coarse, raw = cpu_ms([(one, call) for call in calls])
            table.row(f"CPU ms, {what} at 5m, {one.name}", coarse, {"raw": raw})


def part(span: Span) -> Callable[[Path, Programs, Table], None]:
    return lambda *arguments: measure(span, *arguments)


def blocks(directory: Path, programs: Programs, table: Table) -> None:
    """4,000 series with four samples in each of eight blocks, so that finding them is most of the work."""
    times_ms = range(TODAY_MS - 16 * HOUR_MS + MINUTE_MS, TODAY_MS, 30 * MINUTE_MS)
    flags = ("--receive.accept-age=20d", "--tsdb.late-part-interval=20s", "--tsdb.window-grace=4s", "--compact=off")
    servers = {"granary": Node(directory, 0, *flags), VICTORIA: programs.start_victoria(directory)}
    if programs.before:
        servers[BEFORE] = Node(directory, 1, *flags, program=programs.before)
    installations = [Installation(name, 1, directory, [server]) for name, server in servers.items()]
    for server in servers.values():
        server.wait_ready()
    if not pods.span(directory, 0, 1)[1]:
        pods.load(list(servers.values()), 267, times_ms)
        servers[VICTORIA].get("/internal/force_flush")
        servers[VICTORIA].get("/internal/force_merge")
        time.sleep(45)
        pods.remember(directory, times_ms)
    times_ms = pods.span(directory, 16 * HOUR_MS, times_ms.step)[0]
    table.section(f"4,000 series in {len(list(directory.glob('node-0/blocks/*/meta.json')))} blocks")
    compare(table, "sum of rates", installations, graph("sum(rate(http_requests_total[2h]))", times_ms, times_ms.step))

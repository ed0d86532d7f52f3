"""A dashboard that is refreshed while an HA pair writes. All servers have their default caches.

The installations take turns. On three nodes, each refresh of a panel goes to the next one, as behind
a balancer.
"""

import gzip
import json
import math
import shutil
import statistics
import sys
import time
from dataclasses import dataclass, replace
from pathlib import Path

from harness import DAY_MS, MINUTE_MS, Server, write_request

from . import pair, pods
from .reads import Call, wait_idle
from .rivals import VICTORIA, Programs
from .table import Table
from .typical import (
    DAYS,
    FAST_JOBS,
    HOUR_MS,
    MONTH,
    ONE_SERVER,
    Installation,
    Span,
    rows,
    servers_of,
    start,
)

COUNT = pair.HISTOGRAM.removesuffix("_bucket") + "_count"
ERRORS = f'{COUNT}{{status=~"5.."}}' if pair.IS_REAL else 'http_requests_total{code=~"5.."}'
PANELS = (
    f"sum(rate({COUNT}[$interval]))",
    f"sum by (pod) (rate({COUNT}[$interval]))",
    f"sum(rate({ERRORS}[$interval])) / sum(rate({COUNT}[$interval]))",
    f"histogram_quantile(0.5, sum by (le) (rate({pair.HISTOGRAM}[$interval])))",
    f"histogram_quantile(0.99, sum by (le) (rate({pair.HISTOGRAM}[$interval])))",
    "sum by (pod) (rate(process_cpu_seconds_total[$interval]))",
    f"sum by (pod) ({pair.GAUGE})",
    f"max({pair.GAUGE})",
)
REFRESH_S = 15
# The first ones fill the caches of all nodes.
WARM_ROUNDS = 3
ROUNDS = 16
MISS_ROUNDS = 24


@dataclass(frozen=True)
class Graphs:
    """The range of a dashboard, with the step and `$__rate_interval` that Grafana chooses."""

    title: str
    length_ms: int
    step_ms: int
    rate_interval: str

    def calls(self, now_ms: int, has_cache: bool = True, comment: str = "") -> list[Call]:
        end_ms = now_ms // self.step_ms * self.step_ms
        times = {"start": (end_ms - self.length_ms) // 1000, "end": end_ms // 1000, "step": self.step_ms // 1000}
        queries = (panel.replace("$interval", self.rate_interval) + comment for panel in PANELS)
        return [Call("query_range", {"query": query, **times}, has_cache) for query in queries]


SHORT = (Graphs("an hour", HOUR_MS, 15_000, "1m"), Graphs("a day", DAY_MS, MINUTE_MS, "75s"),
         Graphs("two days", 2 * DAY_MS, 2 * MINUTE_MS, "135s"))
LONG = (Graphs("30 days", 30 * DAY_MS, 30 * MINUTE_MS, "31m"),)


def now_ms() -> int:
    return int(time.time() * 1000)


class Senders:
    """Both servers of the pair. They send each scrape once it is in the past."""

    def __init__(self, installations: list[Installation], span: Span) -> None:
        self.installations = installations
        self.step_ms = span.interval_ms
        self.sent_ms = (now_ms() - span.length_ms - HOUR_MS) // self.step_ms * self.step_ms
        self.pods = pair.deployment(span.pods, range(self.sent_ms, now_ms() + 6 * HOUR_MS, self.step_ms),
                                    span.pod_age_ms)
        self.requests = 0

    def catch_up(self) -> None:
        while self.sent_ms < (end_ms := now_ms() // self.step_ms * self.step_ms):
            end_ms = min(end_ms, self.sent_ms + 480 * self.step_ms)
            for pod in (pod for pod in self.pods if pod.times_ms.start < end_ms and self.sent_ms < pod.times_ms.stop):
                for names, samples in zip(pod.names, pod.scrape(self.sent_ms, end_ms)):
                    self.send(write_request(a + b for a, b in zip(names, samples)))
            self.sent_ms = end_ms

    def send(self, body: bytes) -> None:
        self.requests += 1
        for one in self.installations:
            receivers = [server for server in one.servers if server.write_url]
            receivers[self.requests % len(receivers)].send(pods.TENANT, body)


def entry(one: Installation, turn: int) -> Server:
    return one.servers[0 if one.name == VICTORIA else turn % one.nodes]


def refresh_ms(one: Installation, calls: list[Call], turn: int) -> float:
    """The CPU time of all its servers for one refresh."""
    before = one.cpu_s()
    for number, call in enumerate(calls):
        call.send(entry(one, turn + number), is_compressed=True)
    return (one.cpu_s() - before) * 1000


def points(call: Call, server: Server) -> dict[tuple[str, float], float]:
    body = call.send(server, is_compressed=True)
    response = json.loads(gzip.decompress(body) if body.startswith(b"\x1f\x8b") else body)
    if response.get("warnings") or not response["data"]["result"]:
        sys.exit(f"{call.url}: {response.get('warnings', 'no series')}")
    return {(str(row["metric"]), at): float(value) for row in response["data"]["result"] for at, value in row["values"]}


def check(one: Installation, graphs: Graphs) -> None:
    """Ends the run unless the cache gives the results of `nocache=1`."""
    at_ms = now_ms()
    for calls in zip(graphs.calls(at_ms), graphs.calls(at_ms, has_cache=False)):
        cached, fresh = (points(call, one.servers[0]) for call in calls)
        if cached.keys() != fresh.keys() or not all(
                math.isclose(value, fresh[key]) or math.isnan(value) and math.isnan(fresh[key])
                for key, value in cached.items()):
            sys.exit(f"{calls[0].url}: the cached result differs")


def compare_misses(one: Installation, graphs: Graphs, table: Table) -> None:
    """A new comment in each query makes the cache miss."""
    def once(turn: int, has_cache: bool) -> float:
        calls = graphs.calls(now_ms(), has_cache, f" # {turn}")
        for call in calls:
            call.connect(one.servers)
        return refresh_ms(one, calls, turn)

    # Either goes first in turn, because the second finds the processor's caches warm.
    orders = ((True, False), (False, True))
    rounds = [{has_cache: once(turn, has_cache) for has_cache in orders[turn % 2]} for turn in range(MISS_ROUNDS)]
    missed, uncached = (statistics.median(it[has_cache] for it in rounds) for has_cache in orders[0])
    table.row(f"CPU ms for a miss of {graphs.title}, {one.nodes} node(s)", missed, {"nocache=1": uncached})


def measure(span: Span, all_graphs: tuple[Graphs, ...], directory: Path, programs: Programs, table: Table) -> None:
    # The data must reach up to the present.
    shutil.rmtree(directory)
    directory.mkdir()
    table.section(f"A dashboard of {len(PANELS)} panels over a pair with {span.pods} pod(s)")
    started = start(directory, replace(programs, has_caches=True), span, *FAST_JOBS)
    installations = [one for one in started if one.name != ONE_SERVER]
    senders = Senders(installations, span)
    senders.catch_up()
    for one in (one for one in installations if one.name == VICTORIA):
        for server in one.servers[-one.nodes:]:
            server.get("/internal/force_flush")
            server.get("/internal/force_merge")
    # Until the replaced blocks are deleted.
    time.sleep(45)
    wait_idle(servers_of(installations), 10)
    for server in servers_of(installations):
        server.reset_peak()
    rounds: dict[Graphs, list[list[float]]] = {graphs: [] for graphs in all_graphs}
    for turn in range(WARM_ROUNDS + ROUNDS):
        time.sleep(REFRESH_S - time.time() % REFRESH_S)
        senders.catch_up()
        # Until VictoriaMetrics has flushed these samples.
        time.sleep(3)
        for graphs, figures in rounds.items():
            calls = graphs.calls(now_ms())
            for call in calls:
                call.connect(servers_of(installations))
            figures.append([refresh_ms(one, calls, turn) for one in installations])
    for graphs, figures in rounds.items():
        # Not the median, because most refreshes of a long range have no new step.
        means = [statistics.mean(own) for own in zip(*figures[WARM_ROUNDS:])]
        rows(table, f"CPU ms for a refresh of {graphs.title}", installations, means)
        rows(table, f"CPU ms for the first load of {graphs.title}", installations, figures[0])
    for what, field in (("peak", "VmHWM"), ("resident", "VmRSS"), ("anonymous", "RssAnon")):
        rows(table, f"{what} memory, MiB", installations,
             [sum(server.memory_mib(field) for server in one.servers) for one in installations])
    for one in (one for one in installations if one.name == "granary"):
        for graphs in all_graphs:
            check(one, graphs)
            compare_misses(one, graphs, table)


def days(directory: Path, programs: Programs, table: Table) -> None:
    measure(DAYS, SHORT, directory, programs, table)


def month(directory: Path, programs: Programs, table: Table) -> None:
    measure(MONTH, LONG, directory, programs, table)

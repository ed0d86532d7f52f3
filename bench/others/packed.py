"""Two days of the typical load from one server, on disks with and without `--tsdb.pack`."""

import json
import sys
import time
from pathlib import Path

from harness import DAY_MS, TODAY_MS, Node, Server, wait

from . import pair, pods
from .reads import HISTORY, Call, wait_idle
from .rivals import VICTORIA, Programs
from .table import Table
from .typical import DAYS, MAXIMUM, QUERIES, Installation, cpu_ms, graph

STANDARD = "standard blocks"


def start(directory: Path, programs: Programs, *flags: str) -> list[Server]:
    """A node that packs, one that does not, and VictoriaMetrics."""
    servers = [Node(directory, 0, *HISTORY, *flags, "--tsdb.pack"), Node(directory, 1, *HISTORY, *flags),
               programs.start_victoria(directory)]
    for server in servers:
        server.wait_ready()
    return servers


def block_samples(node: Server) -> list[int]:
    metas = (file for file in node.data.glob("blocks/*/meta.json") if not file.parent.suffix)
    return [json.loads(file.read_bytes())["stats"]["numSamples"] for file in metas]


def load(directory: Path, programs: Programs, times_ms: range) -> None:
    """Writes all samples, and waits until each node has them in one block."""
    *nodes, victoria = servers = start(directory, programs, "--sync-block-duration=5s")
    samples = 0
    for request in pair.as_history(pair.deployment(DAYS.pods, times_ms, DAYS.pod_age_ms), times_ms):
        if request.server == 0:
            samples += request.samples
            for server in servers:
                server.send(pods.TENANT, request.body)
    victoria.get("/internal/force_flush")
    wait("compaction", lambda: all(block_samples(node) == [samples] for node in nodes))
    # Its merge leaves out the parts that are still in memory.
    time.sleep(10)
    victoria.get("/internal/force_merge")
    wait_idle(servers, 3)
    for server in servers:
        server.stop()
    pods.remember(directory, times_ms)


def bytes_in(folder: Path) -> int:
    return sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())


def days(directory: Path, programs: Programs, table: Table) -> None:
    """Later runs in a directory only query."""
    times_ms, is_there = pods.span(directory, DAYS.length_ms, DAYS.interval_ms)
    if not is_there:
        end_ms = (TODAY_MS // DAY_MS - 1) // 2 * 2 * DAY_MS
        times_ms = range(end_ms - DAYS.length_ms, end_ms, DAYS.interval_ms)
        load(directory, programs, times_ms)
    packed, standard, victoria = servers = start(directory, programs)
    wait_idle(servers, 3)

    def rows(what: str, figures: list[float]) -> None:
        for name, other in zip((STANDARD, VICTORIA), figures[1:]):
            table.row(what, figures[0], {name: other})

    table.section(f"Packed blocks: one server with {DAYS.pods} pods, {DAYS.title}")
    folders = (packed.data / "blocks", standard.data / "blocks", victoria.data / "data")
    rows("bytes per sample, with the index", [bytes_in(folder) / sum(block_samples(packed)) for folder in folders])
    calls = {what: graph(query.format(DAYS.rate_interval), times_ms, DAYS.length_ms // 720)
             for what, query in QUERIES.items()}
    calls["maximum at one moment"] = Call("query", {"query": MAXIMUM, "time": times_ms[1_000] // 1000})
    for what, call in calls.items():
        call.check(servers)
        if call.send(packed) != call.send(standard):
            sys.exit(f"{what}: packed and standard blocks give different results")
        rows(f"CPU ms, {what}", cpu_ms([(Installation(what, 1, directory, [server]), call) for server in servers]))

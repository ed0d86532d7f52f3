"""What a written sample costs. Each run has new servers, and creates its series."""

import json
import os
import re
import shutil
import statistics
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from harness import GRANARY, Node, Server, cluster_flags

from .rivals import PROMETHEUS, VICTORIA, Programs
from .table import Table

Start = Callable[[Path], list[Server]]
ROUNDS = 3


def one_node(directory: Path) -> list[Server]:
    """granary alone."""
    return [Node(directory, 0)]


def three_nodes(directory: Path) -> list[Server]:
    """granary with two copies."""
    return [Node(directory, number, *cluster_flags(directory, range(3))) for number in range(3)]


def start_empty(directory: Path, start: Start) -> list[Server]:
    """Servers without data that are ready."""
    shutil.rmtree(directory)
    directory.mkdir()
    servers = start(directory)
    for server in servers:
        server.wait_ready()
    return servers


def sender(servers: list[Server], flags: tuple[str, ...]) -> subprocess.Popen[bytes]:
    """Sends the samples of 65 minutes, as fast as they are acknowledged."""
    urls = [server.write_url for server in servers]
    if "--protocol=otlp" in flags:
        urls = [re.sub("/api/.*", "/api/v1/otlp/v1/metrics", url) for url in urls]
    command = [GRANARY, "bench", "write", "--duration=1h", "-o", "json", *flags]
    return subprocess.Popen(command + [f"--url={url}" for url in urls], stdout=subprocess.PIPE)


def cpu_per_million(directory: Path, start: Start, *flags: str) -> float:
    """CPU seconds of all servers for a million samples."""
    servers = start_empty(directory, start)
    before = sum(server.cpu_s() for server in servers)
    report = json.loads(sender(servers, flags).communicate()[0])
    # VictoriaMetrics has acknowledged samples that it still has to store.
    time.sleep(2)
    seconds = sum(server.cpu_s() for server in servers) - before
    for server in servers:
        server.stop()
    return seconds / report["acked_samples"] * 1e6


def medians(*runs: Callable[[], float]) -> list[float]:
    """Of runs in turn, so that noise hits all."""
    rounds = [[run() for run in runs] for _ in range(ROUNDS)]
    return [statistics.median(figures) for figures in zip(*rounds)]


def floats(directory: Path, programs: Programs, table: Table) -> None:
    """13 million samples."""
    def run(start: Start) -> Callable[[], float]:
        return lambda: cpu_per_million(directory, start, "--series=100000", "--interval-ms=30000")

    one, three, victoria = medians(
        run(one_node), run(three_nodes), run(lambda at: [programs.start_victoria(at)]))
    table.section("100,000 series, writes")
    table.row("CPU seconds per million samples", one, {VICTORIA: victoria})
    table.row("the same on three nodes with two copies", three, {"one node": one})


def written_bytes(directory: Path) -> int:
    """What all programs have written to the device of a directory."""
    number = directory.stat().st_dev
    stat = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/stat")
    return int(stat.read_text(encoding="utf-8").split()[6]) * 512


def device(directory: Path, _: Programs, table: Table) -> None:
    """The second half of 78 million samples, when the journal uses its files again."""
    [node] = start_empty(directory, one_node)
    os.sync()

    def acked() -> float:
        metrics = node.get("/metrics").decode()
        found = re.findall(r"^granary_tenant_samples_total\S* (\S+)", metrics, re.MULTILINE)
        return sum(map(float, found))

    process = sender([node], ("--series=100000", "--interval-ms=5000"))
    while process.poll() is None and acked() < 39e6:
        time.sleep(0.2)
    samples, written = acked(), written_bytes(directory)
    process.communicate()
    table.row("bytes written to the device per sample",
              (written_bytes(directory) - written) / (acked() - samples), {})


def protocols(directory: Path, programs: Programs, table: Table) -> None:
    """2.6 million samples in each protocol."""
    def prometheus(at: Path) -> list[Server]:
        return [programs.start_prometheus(at, "--web.enable-otlp-receiver")]

    def run(start: Start, *flags: str) -> Callable[[], float]:
        return lambda: cpu_per_million(directory, start, "--series=20000", "--interval-ms=30000", *flags)

    table.section("20,000 series, CPU seconds per million samples")
    # With one request at a time, a slow sender changes neither the groups of a sync nor the wake-ups.
    alone = "--concurrency=1"
    new, old = medians(run(one_node, alone, "--protocol=2.0"), run(one_node, alone))
    table.row("remote write 2.0", new, {"1.0:": old})
    for what, flags in (("OTLP", ("--protocol=otlp",)),
                        ("histograms of 20 buckets", ("--protocol=2.0", "--histogram-buckets=20"))):
        own, other = medians(run(one_node, *flags), run(prometheus, *flags))
        table.row(what, own, {PROMETHEUS: other})

"""The first query of a server that has only the bucket, and a slow way to it."""

import shutil
import socket
import socketserver
import statistics
import threading
import time
from contextlib import suppress
from pathlib import Path

from harness import (
    BACKFILL,
    DAY_MS,
    MINIO_PORT,
    MINUTE_MS,
    PORT,
    Node,
    raw_samples,
    running,
    use_minio,
    use_s3,
    wait,
)

from . import pods
from .reads import QUERIES, range_query
from .rivals import Programs
from .table import Table

DELAY_S = 0.03
PODS = 20
# Fewer blocks to upload and merge. The results are the same.
WINDOW = "--tsdb.min-block-duration=24h"


class SlowWay(socketserver.BaseRequestHandler):
    """Passes a connection on to MinIO, and holds back each request."""

    def handle(self) -> None:
        with socket.create_connection(("127.0.0.1", MINIO_PORT)) as minio:
            threading.Thread(target=copy, args=(minio, self.request), daemon=True).start()
            copy(self.request, minio)


def copy(source: socket.socket, target: socket.socket) -> None:
    """Until either side closes."""
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 20):
            if data.startswith((b"GET /", b"HEAD /")):
                time.sleep(DELAY_S)
            target.sendall(data)
        target.shutdown(socket.SHUT_RDWR)


class Proxy(socketserver.ThreadingTCPServer):
    """A thread for each connection."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 256


def fill(directory: Path, times_ms: range) -> None:
    """Lets a node write, upload and merge the month, and empty its disk."""
    node = Node(directory, 0, *BACKFILL, WINDOW, "--sync-block-duration=1s", "--delete-delay=1s")
    node.wait_ready()
    pods.load([node], PODS, times_ms)
    written = PODS * pods.SERIES_OF_POD * len(times_ms)

    def is_at_rest() -> bool:
        plan = node.ask("granary/bucket/plan")
        is_busy = plan["idle"] or plan["jobs"] or node.ask("granary/bucket")["bucket"]["marked"]
        return not is_busy and not list(node.data.glob("blocks/*/index"))

    wait("the jobs", lambda: is_at_rest() and raw_samples(directory) == written, 2)
    node.stop()
    pods.remember(directory, times_ms)


def month(directory: Path, programs: Programs, table: Table) -> None:
    """Both servers start anew for each query, with empty caches."""
    use_minio(directory)
    times_ms, is_there = pods.span(directory, 30 * DAY_MS, MINUTE_MS)
    if not is_there:
        # A node keeps the last day on its disk.
        end_ms = (times_ms.stop // DAY_MS - 2) * DAY_MS
        times_ms = range(end_ms - 30 * DAY_MS, end_ms, MINUTE_MS)
        fill(directory, times_ms)
    proxy = running.enter_context(Proxy(("127.0.0.1", PORT + 38), SlowWay))
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    running.callback(proxy.shutdown)
    use_s3(directory, f"127.0.0.1:{PORT + 38}")

    def first_ms(query: str) -> tuple[float, float]:
        for cache in ("node-0/bucket-pages", "thanos-store"):
            shutil.rmtree(directory / cache, ignore_errors=True)
        node = Node(directory, 0, WINDOW, "--compact=off")
        store, thanos = programs.start_thanos(directory)
        node.wait_ready()
        wait("the store gateway", lambda: thanos.ask("stores")["data"], 0.1)
        call = range_query(query, times_ms)
        times = call.timed_ms(node), call.timed_ms(thanos)
        call.check([node, thanos])
        for server in (node, thanos, store):
            server.stop()
        return times

    table.section("1,000 series, 30 days on MinIO with 30 ms a request, first query, ms")
    for what in ("sum of rates", "rate of one series"):
        rounds = [first_ms(QUERIES[what]) for _ in range(3)]
        own, other = (statistics.median(times) for times in zip(*rounds))
        table.row(what, own, {"Thanos": other})

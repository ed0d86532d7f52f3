"""Writes and queries that get no retry and accept no partial response."""

import contextlib
import http.client
import json
import secrets
import struct
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Generator

from plane.system import background, wait
from release import REQUEST_SECONDS_MAX, Release

# Enough for every write and query to need all nodes of a hashring.
SERIES = 50
WRITE_PAUSE_SECONDS = 0.2
QUERY_PAUSE_SECONDS = 0.3
# Writes and queries of each tenant before and after the change.
REQUESTS_AROUND = 10
FAULTS_SHOWN = 20


class Client:
    """Each request has a new connection, so the Service spreads them over all ready pods."""

    def __init__(self, release: Release, tenant: str) -> None:
        self.tenant = tenant
        self.address = release.address()
        self.token = release.credentials()[f"tenant-{tenant}-token"]
        self.metric = f"strict_{secrets.token_hex(4)}"
        self.acknowledged_ms: list[int] = []
        # Such a write may have been stored all the same.
        self.failed_writes = 0
        self.queries = 0
        self.samples_read = 0
        self.slowest_seconds = 0.0
        self.faults: list[str] = []

    def send(self, target: str, body: bytes, headers: dict[str, str]) -> bytes | None:
        headers = {"Authorization": f"Bearer {self.token}", **headers}
        request = urllib.request.Request(f"http://{self.address}:{target}", body, headers)
        began = time.monotonic()
        try:
            with urllib.request.urlopen(request, timeout=REQUEST_SECONDS_MAX) as response:
                return response.read()
        except urllib.error.HTTPError as error:
            self.record(f"{target}: {error.code} {error.read().decode().strip()}")
        except (OSError, http.client.HTTPException) as error:
            self.record(f"{target}: {error!r} after {time.monotonic() - began:.1f} s")
        finally:
            self.slowest_seconds = max(self.slowest_seconds, time.monotonic() - began)
        return None

    def record(self, fault: str) -> None:
        self.faults.append(f"{time.strftime('%T', time.gmtime())} {self.tenant}: {fault}")

    def write(self) -> None:
        now_ms = time.time_ns() // 1_000_000
        headers = {"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf"}
        if self.send("19291/api/v1/receive", write_request(self.metric, now_ms), headers) is None:
            self.failed_writes += 1
        else:
            self.acknowledged_ms.append(now_ms)

    def query(self) -> None:
        """Counts the samples up to the last acknowledged one."""
        writes = len(self.acknowledged_ms)
        if writes == 0:
            return
        form = {
            "query": f"sum(count_over_time({self.metric}[1d]))",
            "time": f"{self.acknowledged_ms[writes - 1] / 1000:.3f}",
            "partial_response": "false",
        }
        self.queries += 1
        body = self.send("10902/api/v1/query", urllib.parse.urlencode(form).encode(), {})
        if body is None:
            return
        response = json.loads(body)
        for warning in response.get("warnings", []):
            self.record(f"a query warns: {warning}")
        self.samples_read = sum(int(row["value"][1]) for row in response["data"]["result"])
        if not writes * SERIES <= self.samples_read <= (writes + self.failed_writes) * SERIES:
            self.record(f"a query counts {self.samples_read} of {writes * SERIES} samples")

    def keep_writing(self, is_over: threading.Event) -> None:
        while not is_over.wait(WRITE_PAUSE_SECONDS):
            self.write()

    def keep_querying(self, is_over: threading.Event) -> None:
        while not is_over.wait(QUERY_PAUSE_SECONDS):
            self.query()

    def await_requests(self) -> None:
        writes = len(self.acknowledged_ms) + REQUESTS_AROUND
        queries = self.queries + REQUESTS_AROUND
        wait(
            f"{self.tenant} writes and queries",
            lambda: len(self.acknowledged_ms) >= writes and self.queries >= queries,
        )


@contextlib.contextmanager
def under_strict_load(release: Release, tenants: list[str]) -> Generator[None]:
    """Meanwhile no request fails, and each query counts all acknowledged samples."""
    clients = [Client(release, tenant) for tenant in tenants]
    is_over = threading.Event()
    threads = [background(client.keep_writing, is_over) for client in clients]
    threads += [background(client.keep_querying, is_over) for client in clients]
    try:
        for client in clients:
            client.await_requests()
        yield
        for client in clients:
            client.await_requests()
    finally:
        is_over.set()
        for thread in threads:
            thread.join()
        for client in clients:
            client.query()
        faults = sorted(fault for client in clients for fault in client.faults)
        print(f"   {summary(clients)}; {len(faults)} faults", *faults[:FAULTS_SHOWN], sep="\n   ")
    assert not faults, f"{len(faults)} faults, the last at {faults[-1]}"


def summary(clients: list[Client]) -> str:
    writes = sum(len(client.acknowledged_ms) for client in clients)
    return (
        f"{writes} writes acknowledged, {sum(client.failed_writes for client in clients)} failed;"
        f" {sum(client.samples_read for client in clients)} of {writes * SERIES} samples read;"
        f" {sum(client.queries for client in clients)} queries;"
        f" slowest request {max(client.slowest_seconds for client in clients):.1f} s"
    )


def write_request(metric: str, time_ms: int) -> bytes:
    """Remote write 1.0, as one literal of Snappy."""
    sample = field(2, b"\x09" + struct.pack("<d", 1) + b"\x10" + varint(time_ms))
    name = label("__name__", metric)
    body = b"".join(field(1, name + label("series", str(n)) + sample) for n in range(SERIES))
    return varint(len(body)) + b"\xf4" + struct.pack("<H", len(body) - 1) + body


def label(name: str, value: str) -> bytes:
    return field(1, field(1, name.encode()) + field(2, value.encode()))


def field(number: int, content: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(content)) + content


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)

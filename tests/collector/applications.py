"""Applications that send OTLP to the gateway. Like an SDK, they forget a point after a 200."""

import collections
import http.client
import struct
import threading
import time

import hosts
from client import REQUEST_SECONDS_MAX, field

STEADY = "steady"
STEADY_SERIES = 10
# Ten requests a second make the `batch` processor emit as often as its timer allows.
PERIOD_MS = 100
LARGE = "large"
# These 42 MB exceed the 32 MiB of a node with 2 GiB of memory, so the Collector must split them.
LARGE_SERIES = 180_000
# As long as all labels of a container's series.
ID_CHARS = 200


def encode_attribute(key: str, value: str) -> bytes:
    return field(1, key.encode()) + field(2, field(1, value.encode()))


def encode_gauge(name: str, series: int, time_ms: int) -> bytes:
    """An `ExportMetricsServiceRequest` with one point for each series."""
    sample = b"\x19" + struct.pack("<Q", time_ms * 1_000_000) + b"\x21" + struct.pack("<d", 1)
    points = b"".join(
        field(1, sample + field(7, encode_attribute("id", str(index).zfill(ID_CHARS))))
        for index in range(series)
    )
    metric = field(1, name.encode()) + field(5, points)
    resource = field(1, encode_attribute("service.name", "shop"))
    return field(1, field(1, resource) + field(2, field(2, metric)))


class Applications:
    def __init__(self, gateway: str) -> None:
        self.gateway = gateway
        # Points by metric name.
        self.accepted: collections.Counter[str] = collections.Counter()
        self.stopping = threading.Event()
        self.thread = hosts.background(self.send_steadily)

    def send(self, name: str, series: int, time_ms: int) -> None:
        connection = http.client.HTTPConnection(self.gateway, timeout=REQUEST_SECONDS_MAX)
        body = encode_gauge(name, series, time_ms)
        connection.request("POST", "/v1/metrics", body, {"Content-Type": "application/x-protobuf"})
        response = connection.getresponse()
        text = response.read()
        connection.close()
        assert response.status == 200, f"the gateway responded with {response.status}: {text!r}"
        self.accepted[name] += series

    def send_steadily(self) -> None:
        # Timestamps follow the schedule, so they stay distinct after a delay.
        time_ms = int(time.time() * 1000)
        while not self.stopping.is_set():
            self.send(STEADY, STEADY_SERIES, time_ms)
            time_ms += PERIOD_MS
            hosts.sleep_until(time_ms / 1000)

    def send_large_scrape(self) -> None:
        self.send(LARGE, LARGE_SERIES, int(time.time() * 1000))

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()

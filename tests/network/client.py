"""HTTP connections, and the protocols for queries and remote write."""

import contextlib
import dataclasses
import http.client
import json
import socket
import struct
import urllib.parse
from collections.abc import Iterable, Sequence
from typing import Any

CONNECT_SECONDS_MAX = 3
# The default of Prometheus' `remote_timeout`.
REQUEST_SECONDS_MAX = 30

# A time in milliseconds, and a value.
Sample = tuple[int, float]


@dataclasses.dataclass(frozen=True)
class Response:
    # 0 if no response came.
    status: int
    text: str


@dataclasses.dataclass(frozen=True)
class QueryResult:
    series: list[dict[str, Any]]
    # The warnings, or the error.
    warning: str


class Client:
    """Keeps its connections open between requests. Only one thread may send requests."""

    def __init__(self, seconds_max: float = REQUEST_SECONDS_MAX) -> None:
        self.seconds_max = seconds_max
        self.connections: dict[str, http.client.HTTPConnection] = {}

    def request(
        self, target: str, path: str, body: bytes | None = None, tenant: str | None = None
    ) -> Response:
        if target not in self.connections:
            timeout = min(CONNECT_SECONDS_MAX, self.seconds_max)
            self.connections[target] = http.client.HTTPConnection(target, timeout=timeout)
        connection = self.connections[target]
        headers = {"THANOS-TENANT": tenant} if tenant else {}
        if body:
            headers |= {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
        try:
            if connection.sock is None:
                connection.connect()
            connection.sock.settimeout(self.seconds_max)
            connection.request("POST" if body else "GET", path, body, headers)
            response = connection.getresponse()
            return Response(response.status, response.read().decode(errors="replace"))
        except (OSError, http.client.HTTPException) as error:
            self.connections.pop(target).close()
            return Response(0, repr(error))

    def abort(self, target: str) -> None:
        """Fails the request that another thread has open to this target."""
        if (connection := self.connections.get(target)) and (stream := connection.sock):
            with contextlib.suppress(OSError):
                stream.shutdown(socket.SHUT_RDWR)

    def query(self, target: str, expression: str, seconds: float) -> QueryResult:
        parameters = urllib.parse.urlencode({"query": expression, "time": f"{seconds:.3f}"})
        response = self.request(target, f"/api/v1/query?{parameters}")
        if response.status != 200:
            return QueryResult([], f"{response.status} {response.text}")
        body = json.loads(response.text)
        return QueryResult(body["data"]["result"], "; ".join(body.get("warnings", [])))

    def write(self, target: str, message: bytes, tenant: str | None = None) -> Response:
        # A Snappy block with a single literal.
        body = varint(len(message)) + b"\xfc" + struct.pack("<I", len(message) - 1) + message
        return self.request(target, "/api/v1/receive", body, tenant)


def encode_labels(name: str, **labels: object) -> bytes:
    pairs = sorted({"__name__": name, **labels}.items())
    return b"".join(field(1, field(1, k.encode()) + field(2, str(v).encode())) for k, v in pairs)


def encode_series(label_sets: Iterable[bytes], samples: Sequence[Sample]) -> bytes:
    """A write request in which all series have the same samples. Requests can be concatenated."""
    tail = b"".join(
        field(2, b"\x09" + struct.pack("<d", value) + b"\x10" + varint(time_ms))
        for time_ms, value in samples
    )
    return b"".join(field(1, labels + tail) for labels in label_sets)


def field(number: int, data: bytes) -> bytes:
    return bytes([number << 3 | 2]) + varint(len(data)) + data


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)

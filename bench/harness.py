"""Starts, feeds and measures the programs of a benchmark."""

import ctypes
import json
import os
import re
import struct
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parent.parent / "tests/launch"))

import launch

GRANARY = os.environ.get("GRANARY", "granary")
PORT = int(os.environ.get("PORT", "29800"))
MINIO_PORT = PORT + 39
MINUTE_MS = 60_000
WINDOW_MS = 120 * MINUTE_MS
DAY_MS = 12 * WINDOW_MS
TODAY_MS = int(time.time() * 1000) // DAY_MS * DAY_MS
# Old samples become blocks at once, and leave the disk as soon as the bucket has them.
BACKFILL = ("--receive.accept-age=40d", "--tsdb.late-part-interval=2s", "--tsdb.window-grace=4s",
            "--tsdb.retention=1d")
running = ExitStack()


def wait(what: str, condition: Callable[[], object], pause_s: float = 0.5) -> None:
    """Waits until a condition holds and raises no error of the network."""
    limit = time.monotonic() + 3600
    while time.monotonic() < limit:
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(pause_s)
    sys.exit(f"waited an hour for {what}")


def spawn(command: list[str], log: Path) -> subprocess.Popen[bytes]:
    """Starts a program that ends with this script."""
    process = launch.spawn(command, log)
    # In reverse order. The next program may need its ports.
    running.callback(process.wait)
    running.callback(process.kill)
    return process


def varint(number: int) -> bytes:
    """Protobuf's and Snappy's encoding of a number."""
    low = number & 127
    return bytes([low]) if number < 128 else bytes([low | 128]) + varint(number >> 7)


def field(number: int, content: bytes) -> bytes:
    """A Protobuf field with a length."""
    return bytes([number << 3 | 2]) + varint(len(content)) + content


def labels(**pairs: object) -> bytes:
    """The labels of a series in a remote-write request."""
    encoded = (field(1, name.encode()) + field(2, str(pairs[name]).encode()) for name in sorted(pairs))
    return b"".join(field(1, pair) for pair in encoded)


def write_request(series: Iterable[bytes]) -> bytes:
    """Labels and samples of each series, as one literal of Snappy."""
    plain = b"".join(field(1, one) for one in series)
    return varint(len(plain)) + struct.pack("<BI", 63 << 2, len(plain) - 1) + plain


@cache
def snappy() -> ctypes.CDLL:
    try:
        return ctypes.CDLL("libsnappy.so.1")
    except OSError as error:
        sys.exit(f"{error}: install Snappy, such as Debian's libsnappy1v5")


def compressed_request(series: Iterable[bytes]) -> bytes:
    """Like `write_request`, for when the size of a body matters."""
    plain = b"".join(field(1, one) for one in series)
    # Snappy's worst case.
    body = ctypes.create_string_buffer(32 + len(plain) * 7 // 6)
    length = ctypes.c_size_t(len(body))
    status = snappy().snappy_compress(plain, ctypes.c_size_t(len(plain)), body, ctypes.byref(length))
    assert status == 0
    return ctypes.string_at(body, length.value)


class Server:
    """A program with Prometheus' API that runs. Its files are in `data`."""

    def __init__(self, command: list[str], data: Path, port: int, write_url: str = "") -> None:
        self.data = data
        self.port = port
        self.write_url = write_url
        self.query_prefix = ""
        self.process = spawn(command, data.with_suffix(".log"))

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def get(self, path: str, **form: object) -> bytes:
        url = f"http://127.0.0.1:{self.port}{path}?{urllib.parse.urlencode(form)}"
        with urllib.request.urlopen(url, timeout=600) as answer:
            return bytes(answer.read())

    def ask(self, path: str, **form: object) -> Any:
        return json.loads(self.get(f"/api/v1/{path}", **form))

    def wait_ready(self) -> None:
        wait("a ready server", lambda: self.process.poll() or self.get("/-/ready"), 0.1)
        if self.process.poll():
            sys.exit(f"a server has ended: see {self.data}.log")

    def write(self, tenant: str, series: Iterable[bytes]) -> None:
        self.send(tenant, write_request(series))

    def send(self, tenant: str, body: bytes) -> None:
        headers = {"THANOS-TENANT": tenant, "Content-Encoding": "snappy",
                   "Content-Type": "application/x-protobuf"}
        request = urllib.request.Request(self.write_url, body, headers)
        wait("an ack", lambda: urllib.request.urlopen(request, timeout=120).status < 300)

    def cpu_s(self) -> float:
        """Of all its threads, also those that have ended."""
        # Linux' number for the CPU clock of another process.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def memory_mib(self, field: str) -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text(encoding="utf-8")
        return int(status.split(f"{field}:")[1].split()[0]) // 1024

    def peak_mib(self) -> int:
        return self.memory_mib("VmHWM")

    def reset_peak(self) -> None:
        Path(f"/proc/{self.process.pid}/clear_refs").write_text("5", encoding="utf-8")


class Node(Server):
    """A node. It uses the bucket of its directory, if there is one."""

    def __init__(self, directory: Path, number: int, *flags: str, program: str = GRANARY) -> None:
        first = PORT + 10 * number
        data = directory / f"node-{number}"
        bucket = directory / "bucket.yml"
        if bucket.exists():
            flags = (*flags, f"--objstore.config-file={bucket}")
        name = f"--node.name=node-{number}"
        command = launch.node(program, data, launch.ports_from(first), name, *flags)
        super().__init__(command, data, first, f"http://127.0.0.1:{first + 2}/api/v1/receive")


def cluster_flags(directory: Path, numbers: range) -> tuple[str, ...]:
    """Makes these nodes a cluster with two copies."""
    seeds = (f"127.0.0.1:{PORT + 10 * number + 1}" for number in numbers)
    return ("--receive.replication-factor=2", f"--cluster.bootstrap-expect={len(numbers)}",
            *launch.member_flags(seeds, directory / "secret"))


def use_directory(directory: Path) -> Path:
    """Makes the bucket a directory."""
    bucket = directory / "bucket"
    config = {"type": "FILESYSTEM", "config": {"directory": str(bucket)}}
    (directory / "bucket.yml").write_text(json.dumps(config), encoding="utf-8")
    return bucket


def use_minio(directory: Path) -> None:
    """Starts MinIO with a bucket."""
    address = f"127.0.0.1:{MINIO_PORT}"
    command = launch.minio(os.environ.get("MINIO", "minio"), directory / "minio", address)
    spawn(command, directory / "minio.log")
    wait("MinIO", lambda: urllib.request.urlopen(f"http://{address}{launch.MINIO_PROBE}"))
    use_s3(directory, address)


def use_s3(directory: Path, address: str) -> None:
    """Makes the bucket that of MinIO, at this address."""
    (directory / "bucket.yml").write_text(json.dumps(launch.s3_bucket(address)), encoding="utf-8")


def listed(directory: Path) -> list[dict[str, str]]:
    """The rows of `granary bucket ls`."""
    command = [GRANARY, "bucket", "ls", f"--objstore.config-file={directory}/bucket.yml"]
    lines = subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()
    rows = [re.split(r" {2,}", line) for line in lines]
    return [dict(zip(rows[0], row)) for row in rows[1:] if len(row) == len(rows[0])]


def raw_samples(directory: Path) -> int:
    """The samples of all raw blocks."""
    return sum(int(row["SAMPLES"]) for row in listed(directory) if row["RESOLUTION"] == "raw")

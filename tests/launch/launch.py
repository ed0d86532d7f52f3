"""How the Python tools in bench and tests start nodes, MinIO and other programs."""

import secrets
import socket
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

BUCKET = "metrics"
# With static keys, no client of the bucket looks for a metadata service.
BUCKET_KEY = "granary-test"
MINIO_PROBE = "/minio/health/cluster"


class Ports(NamedTuple):
    http: int
    grpc: int
    write: int


def ports_from(first: int) -> Ports:
    return Ports(first, first + 1, first + 2)


def free_ports() -> Ports:
    with ExitStack() as stack:
        held = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in Ports._fields]
        return Ports(*(listener.getsockname()[1] for listener in held))


def node(
    binary: str | Path, data: str | Path, ports: Ports, *flags: str, host: str = "127.0.0.1"
) -> list[str]:
    """The command of a node."""
    return [
        str(binary),
        "node",
        f"--tsdb.path={data}",
        f"--http-address={host}:{ports.http}",
        f"--grpc-address={host}:{ports.grpc}",
        f"--remote-write.address={host}:{ports.write}",
        *flags,
    ]


def member_flags(seeds: Iterable[str], secret: str | Path) -> list[str]:
    """The flags with which a node joins its seeds. It creates the cluster's secret if need be."""
    if not Path(secret).exists():
        Path(secret).write_text(secrets.token_hex(32))
    return [f"--cluster.seeds={','.join(seeds)}", f"--cluster.secret-file={secret}"]


def minio(binary: str, data: Path, address: str) -> list[str]:
    """The command of a MinIO with one bucket, which it creates in `data`."""
    (data / BUCKET).mkdir(parents=True, exist_ok=True)
    login = [f"MINIO_ROOT_USER={BUCKET_KEY}", f"MINIO_ROOT_PASSWORD={BUCKET_KEY}"]
    server = [binary, "server", "--quiet", f"--address={address}", str(data)]
    return ["env", *login, "MINIO_UPDATE=off", "MINIO_BROWSER=off", *server]


def s3_bucket(address: str, **settings: object) -> dict[str, Any]:
    """The content of a bucket file for that MinIO."""
    keys = {"access_key": BUCKET_KEY, "secret_key": BUCKET_KEY}
    config = {"bucket": BUCKET, "endpoint": address, "insecure": True, **keys, **settings}
    return {"type": "S3", "config": config}


def spawn(
    command: Sequence[str], log: str | Path, environment: Mapping[str, str] | None = None
) -> subprocess.Popen[bytes]:
    """Starts a program that appends its output to a log."""
    with open(log, "ab") as file:
        # Some programs, such as those of VDE, end when their input does.
        return subprocess.Popen(
            command, env=environment, stdin=subprocess.PIPE, stdout=file, stderr=file
        )

"""Starts the other servers, on loopback."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from harness import PORT, Server

VICTORIA = "VictoriaMetrics"
PROMETHEUS = "Prometheus"


@dataclass
class Programs:
    """The paths of the other servers."""

    victoria: str
    prometheus: str
    thanos: str
    # A directory with the programs of the cluster version.
    victoria_cluster: str = ""
    # Another build of granary.
    before: str = ""
    # Only for a load that is live. Others repeat a query to measure how long it takes.
    has_caches: bool = False

    def search_flags(self) -> tuple[str, ...]:
        return () if self.has_caches else ("-search.disableCache", "-search.latencyOffset=0s")

    def start_victoria(self, directory: Path, *flags: str) -> Server:
        port = PORT + 50
        data = directory / "victoria"
        command = [self.victoria, f"-storageDataPath={data}", "-retentionPeriod=2",
                   f"-httpListenAddr=127.0.0.1:{port}", *self.search_flags(),
                   "-search.maxQueryDuration=600s", *flags]
        return Server(command, data, port, f"http://127.0.0.1:{port}/api/v1/write")

    def start_prometheus(self, directory: Path, *flags: str) -> Server:
        port = PORT + 51
        data = directory / "prometheus"
        config = directory / "prometheus.yml"
        config.write_text("global: {}", encoding="utf-8")
        command = [self.prometheus, f"--config.file={config}", f"--storage.tsdb.path={data}",
                   "--storage.tsdb.retention.time=20d", f"--web.listen-address=127.0.0.1:{port}",
                   "--web.enable-remote-write-receiver", *flags]
        return Server(command, data, port, f"http://127.0.0.1:{port}/api/v1/write")

    def start_component(self, directory: Path, name: str, port: int, *flags: str) -> Server:
        """A part of Thanos. Its gRPC port is the next one."""
        command = [self.thanos, name, f"--http-address=127.0.0.1:{port}",
                   f"--grpc-address=127.0.0.1:{port + 1}", *flags]
        server = Server(command, directory / f"thanos-{name}", port)
        server.wait_ready()
        return server

    def start_thanos(self, directory: Path) -> list[Server]:
        """A store gateway on the directory's bucket, and a querier that knows it."""
        store = self.start_component(
            directory, "store", PORT + 52, f"--objstore.config-file={directory}/bucket.yml",
            f"--data-dir={directory}/thanos-store", "--consistency-delay=0s")
        query = self.start_component(
            directory, "query", PORT + 54, f"--endpoint=127.0.0.1:{store.port + 1}",
            "--query.replica-label=receive_replica")
        return [store, query]


def start_victoria_cluster(programs: Programs, directory: Path, size: int, slots: Iterator[int], dedup: str,
                           *insert_flags: str) -> list[Server]:
    """A vmselect, a vminsert, and `size` storage nodes with two copies."""
    def start(program: str, *flags: str) -> Server:
        slot = next(slots)
        port = PORT + 10 * slot
        data = directory / f"{program}-{slot}"
        if program == "vmstorage":
            flags += (f"-storageDataPath={data}", f"-vminsertAddr=127.0.0.1:{port + 1}",
                      f"-vmselectAddr=127.0.0.1:{port + 2}")
        path = Path(programs.victoria_cluster) / program
        return Server([str(path), f"-httpListenAddr=127.0.0.1:{port}", *flags], data, port)

    storage = [start("vmstorage", dedup, "-retentionPeriod=2", "-storage.vminsertConnsShutdownDuration=1s")
               for _ in range(size)]
    for server in storage:
        server.wait_ready()
    insert = start("vminsert", "-replicationFactor=2", *insert_flags,
                   *(f"-storageNode=127.0.0.1:{server.port + 1}" for server in storage))
    insert.write_url = f"http://127.0.0.1:{insert.port}/insert/0/prometheus/api/v1/write"
    select = start("vmselect", "-replicationFactor=2", dedup, *programs.search_flags(),
                   *(f"-storageNode=127.0.0.1:{server.port + 2}" for server in storage))
    select.query_prefix = "/select/0/prometheus"
    return [select, insert, *storage]

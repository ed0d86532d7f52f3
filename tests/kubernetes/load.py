"""`granary bench write --verify` through the Services, while something happens to the pods."""

import contextlib
import itertools
import json
import subprocess
import threading
import time
from collections.abc import Generator

from plane.system import FOLDER, background, wait
from release import Release, is_ready

TENANTS = ["bench-0", "bench-1"]
# One of the generator's series.
METRIC = 'bench_metric_000_total{path="/api/v1/resource/0"}'
SERIES = 50
# Each of the generator's workers has a connection, so that every pod gets some of the requests.
WORKERS = 10
INTERVAL_MS = 500
READ_SECONDS_MAX = 180
ASK_PAUSE_SECONDS = 0.5
# It needs every hashring, the bucket, and all times since the install.
PROBE = 'count(count_over_time({__name__="up"}[1h]))'


@contextlib.contextmanager
def under_load(release: Release, reader: str = "granary") -> Generator[None]:
    """Meanwhile no write is refused and no answer warns; afterwards no sample is missing.

    `reader` is the Service that answers the generator's queries.
    """
    began = time.time()
    generator = start(release, reader)
    is_over = threading.Event()
    warnings: list[str] = []
    try:
        wait("the load has begun", lambda: is_written(release, began), 0.5)
        asker = background(ask_in_turn, release, is_over, warnings)
        yield
        # Nodes that have just changed get writes, too.
        changed = time.time()
        wait("the load goes on", lambda: is_written(release, changed), 0.5)
    finally:
        is_over.set()
        generator.terminate()
        output, errors = generator.communicate(timeout=READ_SECONDS_MAX)
    asker.join()
    assert generator.returncode == 0, " ".join(f"{output}{errors}".split())
    for name, pod in release.pods().items():
        answer = release.ask(pod["status"]["podIP"], PROBE)
        warnings += [f"{name}, afterwards: {text}" for text in answer.get("warnings", [])]
    assert not warnings, f"{len(warnings)} warnings: {warnings[0]} ... {warnings[-1]}"
    print(f"   {summary(output)}")


def start(release: Release, reader: str) -> subprocess.Popen[str]:
    login = FOLDER / "bench-login.yml"
    token = release.credentials()["prometheus-token"]
    login.write_text(json.dumps({"authorization": {"credentials": token}}))
    flags = f"""--url=http://{release.address()}:19291/api/v1/receive --http.config.file={login}
        --verify=http://{release.address(reader)}:10902{release.prefix} --real-time --duration=1h
        --tenants={len(TENANTS)} --series={SERIES} --interval-ms={INTERVAL_MS} --output=json
        --concurrency={WORKERS} --samples-per-request={SERIES * len(TENANTS) // WORKERS}"""
    command = [release.program, "bench", "write", *flags.split()]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def is_written(release: Release, since: float) -> bool:
    """Whether each tenant has a sample after this time."""
    times = release.by_tenant(f"min by (tenant_id) (timestamp({METRIC}))")
    return all(times.get(tenant, 0) > since for tenant in TENANTS)


def ask_in_turn(release: Release, is_over: threading.Event, warnings: list[str]) -> None:
    """The generator's queries stay with one pod. These go to all ready ones."""
    for turn in itertools.count():
        if is_over.wait(ASK_PAUSE_SECONDS):
            return
        ready = [pod for pod in release.pods().values() if is_ready(pod)]
        pod = ready[turn % len(ready)]
        name = f"{pod['metadata']['name']} at {time.strftime('%T', time.gmtime())}"
        try:
            answer = release.ask(pod["status"]["podIP"], PROBE)
            warnings += [f"{name}: {text}" for text in answer.get("warnings", [])]
        except OSError as error:
            warnings.append(f"{name}: {error}")


def summary(output: str) -> str:
    report = json.loads(output)
    queries = report["verified"]["queries"]
    return (
        f"{report['acked_samples']} samples acknowledged and read back;"
        f" attempts by status: {report['attempts_by_status']};"
        f" slowest write {report['latency_ms']['max']:.0f} ms;"
        f" {queries['answered']} queries answered, {queries['unanswered']} not"
    )

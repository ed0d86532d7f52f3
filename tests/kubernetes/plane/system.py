"""Commands, background threads and waiting."""

import contextlib
import os
import pathlib
import subprocess
import threading
import time
import traceback
from collections.abc import Callable, Generator

REPOSITORY = pathlib.Path(__file__).resolve().parents[3]
# `cluster in` sets the variable.
FOLDER = pathlib.Path(os.environ.get("CLUSTER_DIR", "/nonexistent"))
LOGS = FOLDER / "logs"
COMMAND_SECONDS_MAX = 900
# A kubelet can take 90 seconds to deliver a changed Secret.
WAIT_SECONDS_MAX = 300

# What background threads died of. Any entry fails the test.
crashes: list[str] = []


def attempt(script: str, text: str | None = None) -> subprocess.CompletedProcess[str]:
    """Runs shell commands in the repository, with `text` as their input."""
    return subprocess.run(
        ["bash", "-euo", "pipefail", "-c", script],
        cwd=REPOSITORY,
        input=text or "",
        capture_output=True,
        text=True,
        timeout=COMMAND_SECONDS_MAX,
        check=False,
    )


def shell(script: str, text: str | None = None) -> str:
    """The output of commands that must succeed."""
    done = attempt(script, text)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


def background(work: Callable[..., object], *arguments: object) -> threading.Thread:
    def run() -> None:
        try:
            work(*arguments)
        except Exception:  # noqa: BLE001 - the main thread reports it
            crashes.append(traceback.format_exc())

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread


def wait[Result](
    what: str,
    probe: Callable[[], Result | None],
    pause_seconds: float = 0.2,
    seconds_max: float = WAIT_SECONDS_MAX,
) -> Result:
    """The first true result of `probe`. It may fail an assertion or a connection until then."""
    deadline = time.monotonic() + seconds_max
    reason = ""
    while time.monotonic() < deadline and not crashes:
        try:
            if result := probe():
                return result
        except (AssertionError, OSError) as error:
            reason = f": {error}"
        time.sleep(pause_seconds)
    raise AssertionError(f"waited in vain until {what}{reason}")


@contextlib.contextmanager
def running(command: str) -> Generator[None]:
    """Runs a program in the background meanwhile."""
    with (LOGS / "programs").open("a") as log:
        process = subprocess.Popen(["bash", "-c", f"exec {command}"], stdout=log, stderr=log)
    try:
        yield
    finally:
        process.kill()
        process.wait()

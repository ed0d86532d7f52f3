"""Programs, their ports and their files. All paths are relative to the folder of the run."""

import contextlib
import json
import os
import pathlib
import signal
import time
import traceback
from collections.abc import Callable, Generator

import hosts
import launch
from client import Client

from observations import Breakdown, save

WAIT_SECONDS_MAX = 240
PORTS: dict[str, int] = {}


def port(name: str) -> int:
    return PORTS.setdefault(name, 20000 + len(PORTS))


def address(name: str) -> str:
    return f"127.0.0.1:{port(name)}"


def node_ports(name: str) -> launch.Ports:
    return launch.Ports(port(name), port(f"{name}-grpc"), port(f"{name}-write"))


def write(path: str, content: object) -> str:
    """Replaces a file atomically. JSON is also YAML."""
    new = pathlib.Path(f"{path}.new")
    new.write_text(content if isinstance(content, str) else json.dumps(content, indent=1))
    return str(new.replace(path).resolve())


@contextlib.contextmanager
def surviving() -> Generator[None]:
    """An exception fails the run, but the remaining steps are still observed."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 - it is judged later
        traceback.print_exc()
        save(Breakdown(time.time(), repr(error)))


def repeat(seconds: float, work: Callable[[], object]) -> None:
    while True:
        with surviving():
            work()
        time.sleep(seconds)


class Process:
    def __init__(self, name: str, words: list[str], probe: str = "/-/ready") -> None:
        self.name = name
        self.words = words
        self.probe = probe
        self.start()

    def start(self) -> None:
        # Programs inherit no proxies and no cloud keys.
        environment = {"PATH": os.environ["PATH"], "HOME": os.getcwd()}
        self.child = launch.spawn(self.words, f"{self.name}.log", environment)

    def is_ready(self) -> bool:
        assert self.child.poll() is None, f"{self.name} has exited"
        return Client().request(address(self.name), self.probe).status == 200

    def wait_ready(self) -> None:
        assert hosts.wait(self.is_ready, WAIT_SECONDS_MAX), f"{self.name} is not ready"

    def reload(self) -> None:
        self.child.send_signal(signal.SIGHUP)

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        self.child.send_signal(how)
        if (status := self.child.wait(WAIT_SECONDS_MAX)) not in (0, -how):
            save(Breakdown(time.time(), f"{self.name} exited with status {status}"))

    def restart(self, pause: float) -> None:
        self.stop()
        time.sleep(pause)
        self.start()
        self.wait_ready()

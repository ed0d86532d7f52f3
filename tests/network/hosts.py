"""The hosts of a run: network namespaces on one bridge, with a firewall and disks in memory.

A run is the first process of its own network, mount and PID namespaces. However it ends, the
kernel removes its processes, mounts and links, and parallel runs can use the same addresses.
"""

import os
import pathlib
import subprocess
import threading
import time
import traceback
from collections.abc import Callable, Sequence

import launch

# The run dies with its parent, and all its processes die with it.
ISOLATE = ["setpriv", "--pdeathsig=KILL", "unshare", "--net", "--mount", "--pid", "--kill-child"]
ISOLATE += ["--mount-proc"]
FOLDER = pathlib.Path("/run/faults")
SUBNET = "10.77.0."
# The run's own network namespace.
CLIENT = SUBNET + "100"
HUB = "hub"
# Programs inherit no proxies and no cloud keys.
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": str(FOLDER)}
COMMAND_SECONDS_MAX = 120


def on_host(host: str | None) -> list[str]:
    return ["nsenter", f"--net=/run/netns/{host}"] if host else []


def shell(script: str, host: str | None = None, text: str = "") -> str:
    """The output of commands that must succeed. Without a host, they run on the client."""
    done = subprocess.run(
        [*on_host(host), "sh", "-ec", script],
        input=text,
        capture_output=True,
        text=True,
        env=ENVIRONMENT,
        timeout=COMMAND_SECONDS_MAX,
        check=False,
    )
    assert done.returncode == 0, f"{script}: {done.stderr}"
    return done.stdout


def background(work: Callable[..., object], *arguments: object) -> threading.Thread:
    def run() -> None:
        try:
            work(*arguments)
        except Exception:  # noqa: BLE001 - a run that has lost a thread must not pass
            traceback.print_exc()
            os._exit(1)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread


def wait(condition: Callable[[], object], seconds_max: float) -> bool:
    deadline = time.monotonic() + seconds_max
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.5)
    return True


def sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.time()))


def create_network() -> None:
    assert os.getpid() == 1, "a run needs namespaces of its own: start it with `faults`"
    assert not shell("ip route"), "a run must have no route out"
    resolver = pathlib.Path("/etc/resolv.conf").resolve()
    # `ip netns` keeps its names in /run, and libfaketime leaves files in /dev/shm.
    shell(f"mount -t tmpfs faults /run; mount -t tmpfs faults /dev/shm; mkdir {FOLDER}")
    if resolver.is_relative_to("/run"):
        resolver.parent.mkdir(parents=True, exist_ok=True)
        resolver.touch()
    (FOLDER / "resolv.conf").write_text(f"nameserver {CLIENT}\n")
    shell(f"mount --bind {FOLDER}/resolv.conf {resolver}; ip netns add {HUB}")
    shell("ip link add br0 type bridge; ip link set br0 up; nft add table bridge faults", HUB)
    shell("nft add chain bridge faults wire '{type filter hook forward priority 0;}'", HUB)
    plug_in("client", None, CLIENT)


def add_host(name: str, address: str) -> None:
    shell(f"ip netns add {name}")
    plug_in(name, name, address)


def plug_in(port: str, host: str | None, address: str) -> None:
    shell(f"ip link add eth0 type veth peer name {port} netns {HUB}", host)
    shell(f"ip link set {port} master br0 up", HUB)
    # Without segmentation offload, the firewall sees packets of the size that a wire carries.
    shell("ip link set lo up; ip link set eth0 gso_max_segs 1 up", host)
    shell(f"ip address add {address}/24 dev eth0", host)


def add_disk(name: str) -> pathlib.Path:
    disk = FOLDER / name
    shell(f"mkdir {disk}; mount -t tmpfs -o size=16g,mode=700 faults {disk}")
    return disk


def drop(*matches: str) -> None:
    """The bridge drops the packets that fit one of these expressions of nftables."""
    rules = "".join(f"add rule bridge faults wire {match} drop\n" for match in matches)
    shell("nft -f -", HUB, rules)


def drop_nothing() -> None:
    shell("nft flush chain bridge faults wire", HUB)


class Programs:
    """The programs that run in the background, with their logs in one folder."""

    def __init__(self, logs: pathlib.Path) -> None:
        self.logs = logs
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self, name: str, host: str | None, words: Sequence[str]) -> subprocess.Popen[bytes]:
        process = launch.spawn([*on_host(host), *words], self.logs / f"{name}.log", ENVIRONMENT)
        self.processes.append(process)
        return process

    def kill_all(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

"""The steps of a run."""

import contextlib
import dataclasses
import os
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Generator

import hosts

import queries
import shop
from installation import GRANARY, SERVERS, Installation
from observations import Outage, Phase, save
from processes import WAIT_SECONDS_MAX, address, surviving, write

CUT_SECONDS = 180


@dataclasses.dataclass(frozen=True)
class Step:
    name: str
    seconds: int
    short_seconds: int
    # Its second argument is for how many seconds a stopped program stays down.
    act: Callable[[Installation, float], None] = lambda _installation, _pause: None


def cut_senders(_installation: Installation, _pause: float) -> None:
    """The pair keeps its second server."""
    start = time.time()
    cuts = [write(f"cut-{sender}", "") for sender in ("prom0", "vmagent")]
    time.sleep(CUT_SECONDS)
    for tenant in "single", "agent":
        queries.query_now("absence", tenant, shop.ABSENCE)
        save(Outage(tenant, start, time.time(), is_cut=True))
    for path in cuts:
        os.remove(path)


def restart_nodes(installation: Installation, _pause: float) -> None:
    for node in installation.nodes:
        installation.processes[node].stop()
        installation.bring_back(node, 3)


def restart_prom0(installation: Installation, pause: float) -> None:
    start = time.time()
    installation.processes["prom0"].restart(pause)
    installation.shop.last_scraper_start = time.time()
    save(Outage("single", start, time.time(), is_cut=False))


def restart_prom1(installation: Installation, pause: float) -> None:
    installation.processes["prom1"].restart(pause)
    installation.shop.last_scraper_start = time.time()


def add_node(installation: Installation, _pause: float) -> None:
    installation.start_node("n3").wait_ready()
    installation.nodes.append("n3")
    installation.announce_nodes()


def drain_node(installation: Installation, pause: float) -> None:
    # A balancer with health checks would notice this by itself.
    installation.nodes.remove("n0")
    installation.announce_nodes()
    words = [GRANARY, "ring", "drain", "n0", f"--node=http://{address('n1')}"]
    subprocess.run(words, env={}, check=True, timeout=WAIT_SECONDS_MAX)
    time.sleep(pause)
    installation.processes["n0"].stop()


def reload_files(installation: Installation, _pause: float) -> None:
    installation.shop_groups[-1]["rules"].append({"alert": "ShopAdded", "expr": "shop_blip >= 0"})
    installation.write_files(series_max=100_000)
    for server in SERVERS:
        installation.processes[server].reload()


def kill_node(installation: Installation, pause: float) -> None:
    installation.processes["n1"].stop(signal.SIGKILL)
    installation.bring_back("n1", pause)


def replace_disk(installation: Installation, pause: float) -> None:
    installation.processes["n2"].stop(signal.SIGKILL)
    shutil.rmtree("n2")
    installation.bring_back("n2", pause / 2)


def restart_minio(installation: Installation, pause: float) -> None:
    installation.processes["minio"].restart(pause)


STEPS = [
    Step("quiet", 330, 150),
    Step("cut senders", 360, 270, cut_senders),
    Step("restart nodes", 180, 45, restart_nodes),
    Step("restart prom0", 180, 75, restart_prom0),
    Step("restart prom1", 180, 60, restart_prom1),
    Step("add a node", 120, 20, add_node),
    Step("drain a node", 180, 40, drain_node),
    Step("reload files", 120, 30, reload_files),
    Step("kill a node", 180, 45, kill_node),
    Step("replace a disk", 180, 45, replace_disk),
    Step("restart MinIO", 150, 60, restart_minio),
    Step("quiet again", 240, 60),
]


def begin(name: str) -> float:
    print(time.strftime("%T", time.gmtime()), name)
    save(phase := Phase(name, time.time()))
    return phase.start


def watch(dashboard: queries.Dashboard, pause: float, finished: threading.Event) -> None:
    while not finished.wait(pause):
        with surviving():
            dashboard.refresh()


@contextlib.contextmanager
def watching(dashboard: queries.Dashboard, pause: float) -> Generator[None]:
    finished = threading.Event()
    watcher = hosts.background(watch, dashboard, pause, finished)
    yield
    finished.set()
    watcher.join()


def play(installation: Installation, is_short: bool) -> None:
    begin("start")
    installation.start()
    dashboard = queries.Dashboard()
    with watching(dashboard, 3.7 if installation.is_light else 1):
        for step in STEPS:
            seconds = step.short_seconds if is_short else step.seconds
            end = begin(step.name) + seconds
            with surviving():
                step.act(installation, seconds / 3)
            hosts.sleep_until(end)
    begin("audit")
    queries.audit(installation, dashboard.start)
    begin("end")

"""The steps of a run with --failovers."""

import itertools
import os
import signal
import threading
import time
from collections.abc import Callable

import hosts

import queries
import shop
from observations import (
    PAIRS,
    REPLICA_LABEL,
    SCRAPE_SECONDS,
    STEP_SECONDS,
    TWINS,
    Failover,
    History,
    Plan,
    Restart,
    save,
)
from processes import surviving, write
from routine import begin, restart_nodes, watching
from twins import Twins, elected

FAULTS = 20
SHORT_FAULTS = 4
# The promise covers 30 seconds beyond a server's usual pause, which is Prometheus' batch deadline.
SILENT_SECONDS = 35
# Prometheus takes at least this long from its start to its first scrape.
DISCOVERY_SECONDS = 5
# Each kind of fault, with the time until the next one. By then, the silenced server has scraped
# all targets and sends again. After a cut, vmagent's sixth attempt succeeds, at 62 seconds.
KINDS = [("kill", 56), ("restart", 56), ("cut", 64)]
# When a pod and the version are replaced, from the start of each fault. At other times, it can
# happen that one server is down at the change, and the other one before it has sent stale markers.
DEPLOY_SECONDS = [-3, 2, 8, -1, 5]
# When the nodes begin to restart, by the number of the fault. The promise does not cover a restart
# during the switch, so no series ends then.
RESTART_SECONDS = {3: 0, 10: 32}
QUIET_SECONDS = 55
SCRAPED = 'job=~"app|shop|kube-state-metrics|checkout"'
PRESENT = list(itertools.product(TWINS, [*shop.COUNTS, *shop.JOINS]))


def at(moment: float, work: Callable[..., object], *arguments: object) -> threading.Thread:
    def run() -> None:
        hosts.sleep_until(moment)
        with surviving():
            work(*arguments)

    return hosts.background(run)


def silence(installation: Twins, server: str, kind: str) -> None:
    end = time.time() + SILENT_SECONDS
    if kind == "cut":
        path = write(f"cut-{server}", "")
        hosts.sleep_until(end)
        os.remove(path)
        return
    process = installation.processes[server]
    process.stop(signal.SIGKILL if kind == "kill" else signal.SIGTERM)
    hosts.sleep_until(end if server in TWINS["agents"] else end - DISCOVERY_SECONDS)
    process.start()
    process.wait_ready()


def has_sample_after(tenant: str, moment: float) -> bool:
    response = queries.get(tenant, "query", query=f"max(timestamp(up)) > {moment}")
    return bool(response.get("data", {}).get("result"))


def follow(tenant: str, server: str, start: float, end: float) -> None:
    # A server that is told to stop may still finish a scrape.
    is_visible = hosts.wait(lambda: has_sample_after(tenant, start + 1), end - time.time())
    visible = time.time() if is_visible else None
    hosts.sleep_until(end)
    save(Failover(tenant, start, server, elected(tenant) or "", visible))


def restart(installation: Twins) -> None:
    start = time.time()
    restart_nodes(installation, 0)
    save(Restart(start, time.time()))


def play_fault(installation: Twins, number: int, start: float) -> float:
    """Returns when the next fault may begin."""
    kind, seconds = KINDS[number % len(KINDS)]
    delay = DEPLOY_SECONDS[number % len(DEPLOY_SECONDS)]
    threads = []
    if RESTART_SECONDS.get(number) != 0:
        threads.append(at(start + delay, installation.shop.deploy))
    if number in RESTART_SECONDS:
        threads.append(at(start + RESTART_SECONDS[number], restart, installation))
    servers = {tenant: elected(tenant) or TWINS[tenant][0] for tenant in TWINS}
    for server in servers["twins1"], servers["agents"]:
        threads.append(at(start, silence, installation, server, kind))
    end = start + seconds + min(DEPLOY_SECONDS)
    threads += [at(start, follow, tenant, it, start, end) for tenant, it in servers.items()]
    hosts.sleep_until(start)
    begin(f"{kind} {number + 1}")
    for thread in threads:
        thread.join()
    return time.time() - min(DEPLOY_SECONDS)


def audit(installation: Twins, start: float) -> None:
    queries.audit_results(installation, shop.TWIN_DASHBOARD, start)
    now = int(time.time())
    selector = f'{SCRAPED}, __name__!~"{installation.results}"'
    # The first servers have started earlier.
    first = int(start) - 4 * SCRAPE_SECONDS
    whole = f"[{now - first}s]"
    for name in ["monitor", *PAIRS, *queries.servers_of(PAIRS)]:
        is_agent = name in TWINS["agents"]
        own = f', {REPLICA_LABEL}="{name}"' if is_agent else ""
        form = {"query": f"{{{selector}{own}}}{whole}", "time": now, "dedup": "false"}
        save(History("samples", name, queries.get("mirror" if is_agent else name, "query", **form)))
    for tenant in TWINS:
        merged = queries.get(tenant, "query", query=f"{{{selector}}}{whole}", time=now)
        save(History("merged", tenant, merged))
        form = {"query": f"{{{selector}}}", "start": first, "end": now, "step": STEP_SECONDS}
        save(History("presence", tenant, queries.get(tenant, "query_range", **form)))


def play(is_short: bool) -> None:
    save(plan := Plan(SHORT_FAULTS if is_short else FAULTS))
    begin("start")
    installation = Twins()
    installation.start()
    dashboard = queries.Dashboard(installation.oracles, shop.TWIN_DASHBOARD, PRESENT)
    with watching(dashboard, 3.7):
        start = begin("quiet") + QUIET_SECONDS
        for number in range(plan.faults):
            start = play_fault(installation, number, start)
        hosts.sleep_until(begin("quiet again") + QUIET_SECONDS)
    begin("audit")
    audit(installation, dashboard.start)
    begin("end")

"""Sends the same queries to granary and to Prometheus, and saves the responses."""

import itertools
import json
import time
import urllib.parse

from client import Client

import shop
from installation import KUBERNETES_TENANTS, SERVERS, Config, Installation, recording_rules
from observations import (
    EVALUATION_SECONDS,
    HA_TENANTS,
    ORACLES,
    STEP_SECONDS,
    Body,
    Comparison,
    History,
    save,
)
from processes import address

# Comparisons end this long ago. Prometheus writes the stale markers of a removed target one scrape
# interval after their timestamp, and remote write then has to deliver them.
SETTLED_SECONDS = 60
# Recording rules may wait for a minute more.
RECORDED_SECONDS = 120
# An alert that ends while its Prometheus restarts gets no stale marker.
ALERTS = "ALERTS and last_over_time(ALERTS[65s])"
PRESENT = [
    *itertools.product([*HA_TENANTS, "steady"], shop.COUNTS),
    *itertools.product(HA_TENANTS, shop.JOINS),
]
THROTTLED = 'granary_tenant_refusals_total{reason="ingestion_rate"} > 0'


def get(source: str, path: str, **form: object) -> Body:
    """The source is a tenant or a Prometheus."""
    tenant = {"tenant": source} if source in ORACLES else {}
    url = f"/api/v1/{path}?{urllib.parse.urlencode({**form, **tenant})}"
    response = Client(seconds_max=120).request(address("nginx" if tenant else source), url)
    if response.status == 200:
        return json.loads(response.text)
    return {"error": f"{response.status} {response.text}"}


def compare_graph(query: str, start: float) -> None:
    now = time.time()
    start -= start % STEP_SECONDS
    form = {"query": query, "start": start, "end": now - SETTLED_SECONDS, "step": STEP_SECONDS}
    expected = {server: get(server, "query_range", **form) for server in SERVERS}
    for tenant, servers in ORACLES.items():
        response = get(tenant, "query_range", **form)
        save(Comparison("graph", tenant, now, query, response, [expected[it] for it in servers]))


def compare_refresh(tenant: str, query: str, start: float) -> None:
    """A moment counts as quiet if the results before and after the refresh are equal."""
    form = {"query": query, "start": start - start % STEP_SECONDS, "step": STEP_SECONDS}
    form["end"] = now = time.time()
    before, response, after = (get(tenant, "query_range", nocache=it, **form) for it in (1, 0, 1))
    if before == after and not after.get("warnings"):
        save(Comparison("refresh", tenant, now, query, response, [after]))


def query_now(kind: str, tenant: str, query: str) -> None:
    save(Comparison(kind, tenant, time.time(), query, get(tenant, "query", query=query)))


class Dashboard:
    def __init__(self) -> None:
        self.start = time.time()
        self.panels = enumerate(itertools.cycle(shop.DASHBOARD))
        self.tenants = itertools.cycle(ORACLES)

    def refresh(self) -> None:
        """Mostly a graph of the last minutes, and sometimes one that needs the bucket."""
        if time.time() < self.start + SETTLED_SECONDS:
            return
        number, query = next(self.panels)
        start = time.time() - 240 if number % 7 else self.start
        compare_graph(query, start)
        compare_refresh(next(self.tenants), query, self.start)
        for tenant, query in PRESENT:
            query_now("present", tenant, query)


def compare_samples(tenant: str, server: str, results: str, times: range) -> None:
    for job in sorted(set(get(server, "label/job/values")["data"]) - {"granary"}):
        selector = f'{{job="{job}", __name__!~"{results}", prometheus_replica=~"{server}|"}}'
        form = {"query": f"{selector}[{len(times)}s]", "time": times.stop}
        response = get(tenant, "query", dedup="false", **form)
        expected = [get(server, "query", **form)]
        save(Comparison("samples", tenant, time.time(), job, response, expected))


def compare_record(kind: str, tenant: str, servers: list[str], rule: Config, times: range) -> None:
    """Prometheus evaluates the rule's expression at the times of granary's evaluations."""
    response = get(tenant, "query", query=f"{rule['record']}[{len(times)}s]", time=times.stop)
    recorded = response.get("data", {}).get("result")
    tick = recorded[0]["values"][0][0] if recorded else 0
    start = times.start + ((tick - times.start) % EVALUATION_SECONDS or EVALUATION_SECONDS)
    form = {"start": f"{start:.3f}", "end": times.stop, "step": EVALUATION_SECONDS}
    expected = [get(it, "query_range", query=rule["expr"], **form) for it in servers]
    save(Comparison(kind, tenant, time.time(), rule["expr"], response, expected))


def comparable_rules(groups: list[Config]) -> list[Config]:
    """A rule that reads other rules depends on their times, which differ in Prometheus."""
    rules = recording_rules(groups)
    names = [rule["record"] for rule in rules]
    return [
        rule
        for rule in rules
        if names.count(rule["record"]) == 1 and rule["record"] != shop.ABSENCE
        if "labels" not in rule and not any(name in rule["expr"] for name in names)
    ]


def audit_results(installation: Installation, start: float) -> range:
    """Compares alerts, graphs and records. Returns the times of the records."""
    now = int(time.time())
    for server, (kind, query) in itertools.product(
        SERVERS, [("alerts", ALERTS), ("throttled", THROTTLED)]
    ):
        form = {"query": query, "start": int(start), "end": now, "step": STEP_SECONDS}
        save(History(kind, server, get(server, "query_range", **form)))
    for query in shop.DASHBOARD:
        compare_graph(query, start)
    # A rule cannot wait for series that it has never seen.
    recorded = range(int(start) + RECORDED_SECONDS, now - RECORDED_SECONDS)
    for tenant, servers in ORACLES.items():
        for rule in comparable_rules(installation.shop_groups):
            compare_record("record", tenant, servers, rule, recorded)
    return recorded


def audit(installation: Installation, start: float) -> None:
    written = range(int(start), int(time.time()) - SETTLED_SECONDS)
    recorded = audit_results(installation, start)
    for tenant, servers in ORACLES.items():
        for server in servers:
            compare_samples(tenant, server, installation.results, written)
    for rule in comparable_rules(installation.other_groups):
        for tenant in KUBERNETES_TENANTS:
            compare_record("other record", tenant, ORACLES[tenant], rule, recorded)

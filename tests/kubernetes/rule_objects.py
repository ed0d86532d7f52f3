"""Rules from PrometheusRule objects, with those of kube-prometheus and a real Alertmanager."""

import itertools
import json
import os
import pathlib
import re
import time
import urllib.request

import yaml

import guide
from plane import cluster
from plane.api import Object, path
from plane.system import FOLDER, LOGS, attempt, shell, wait
from release import Release

ALERTMANAGER = f"{cluster.HOST}:9093"
INTERVAL_SECONDS = 10
OUTAGE_SECONDS = int(os.environ.get("API_OUTAGE_SECONDS", "60"))
MANY = 2000
IDLE_MINUTES = 2
REQUESTS_A_MINUTE_MAX = 10
VALUES = {
    "bucket": {"none": True},
    "minDomains": 0,
    "tenants": ["cluster", "team-a"],
    "resources": {"requests": {"cpu": "50m", "memory": "128Mi"}, "limits": {"memory": "1Gi"}},
    "persistence": {"size": "2Gi"},
    "extraArgs": ["--tsdb.wal-segment-size=4MiB"],
    "alertmanagers": {"urls": [f"http://{ALERTMANAGER}"]},
    "rules": {
        "objects": {
            "enabled": True,
            "namespaces": {"monitoring": "cluster", "team-*": "{namespace}"},
        },
    },
}
# Its samples show each evaluation, and its alert shows whether its timer has restarted.
WITNESS = [
    {"record": "witness", "expr": "vector(1)"},
    {"alert": "Witness", "expr": "vector(1)", "for": "1d"},
]


def stack() -> pathlib.Path:
    return pathlib.Path(os.environ["KUBE_PROMETHEUS_DIR"])


def manifest(namespace: str, name: str, rules: list[Object], interval: str = "10s") -> Object:
    return {
        "apiVersion": "monitoring.coreos.com/v1",
        "kind": "PrometheusRule",
        "metadata": {"namespace": namespace, "name": name},
        "spec": {"groups": [{"name": name, "interval": interval, "rules": rules}]},
    }


def groups(release: Release, tenant: str) -> list[Object]:
    return release.get(release.address(), f"/api/v1/rules?tenant={tenant}")["data"]["groups"]


def rules_of(release: Release, tenant: str, name: str) -> list[Object]:
    return [rule for it in groups(release, tenant) if it["name"] == name for rule in it["rules"]]


def listing(release: Release) -> str:
    login = "--http.config.file=/etc/granary/login.yml"
    return release.kubectl(f"exec granary-0 -- granary rules ls {login}")


def total(release: Release, metric: str) -> float:
    """The sum over all series and pods."""
    headers = {"Authorization": f"Bearer {release.credentials()['grafana-token']}"}
    values = []
    for pod in release.pods().values():
        request = urllib.request.Request(
            f"http://{pod['status']['podIP']}:10902/metrics", None, headers
        )
        with urllib.request.urlopen(request) as response:
            values += re.findall(rf"(?m)^{metric}\b.* (\S+)$", response.read().decode())
    return sum(map(float, values))


def install(release: Release) -> None:
    work = FOLDER / "control-plane/rules"
    work.mkdir()
    (work / "values.json").write_text(json.dumps(VALUES))
    (work / "am.yml").write_text("{route: {receiver: none}, receivers: [{name: none}]}")
    cluster.run(
        "start",
        f"prometheus-alertmanager --config.file={work}/am.yml --storage.path={work}/am"
        f" --web.listen-address={ALERTMANAGER} --cluster.listen-address=",
    )
    shell(f"kubectl create -f {stack()}/crds/0prometheusruleCustomResourceDefinition.yaml")
    for namespace in release.namespace, "monitoring", "team-a", "other":
        shell(f"kubectl create namespace {namespace}")
    release.values_file = str(work / "values.json")
    release.upgrade({})
    [commands] = guide.blocks("rules-from-kubernetes.md", "Evaluate PrometheusRule objects")
    shell(commands.replace("kubectl exec", f"kubectl exec -n {release.namespace}"))
    wait("the guide's group runs", lambda: "PrometheusRule:team-a/targets" in listing(release))


def kube_prometheus(release: Release) -> None:
    files = sorted(stack().glob("*Rule.yaml"))
    wanted = [it for file in files for it in yaml.safe_load(file.read_text())["spec"]["groups"]]
    began = time.monotonic()
    shell("kubectl apply " + " ".join(f"-f {file}" for file in files))

    def running() -> list[Object]:
        found = [it for it in groups(release, "cluster") if it["evaluator"]]
        assert sorted(it["name"] for it in found) == sorted(it["name"] for it in wanted)
        return found

    wait("all groups have a node", running)
    print(f"   {len(wanted)} groups had a node after {time.monotonic() - began:.0f} s")

    def evaluated() -> list[Object]:
        found = running()
        unwell = [rule for it in found for rule in it["rules"] if rule["health"] != "ok"]
        assert not unwell, unwell[0]
        return found

    found = wait("all rules are evaluated", evaluated, pause_seconds=1)
    print(f"   all rules were evaluated after {time.monotonic() - began:.0f} s")
    assert sum(len(it["rules"]) for it in found) == sum(len(it["rules"]) for it in wanted)
    assert len({it["evaluator"] for it in found}) > 1, "one node has all groups"
    check_evaluated_once(release, found + groups(release, "team-a"))

    def alerts() -> list[Object]:
        received = json.loads(shell(f"curl -sSf http://{ALERTMANAGER}/api/v2/alerts"))
        return [it["labels"] for it in received if it["labels"]["alertname"] == "Watchdog"]

    [labels] = wait("Alertmanager has the Watchdog", alerts)
    assert labels == {"alertname": "Watchdog", "severity": "none", "tenant_id": "cluster"}


def check_evaluated_once(release: Release, found: list[Object]) -> None:
    """A second evaluator would double the count."""
    began = time.monotonic()
    before = total(release, "granary_rule_evaluations_total")
    time.sleep(120)
    count = total(release, "granary_rule_evaluations_total") - before
    expected = sum((time.monotonic() - began) / it["interval"] for it in found)
    assert abs(count - expected) <= len(found) / 2, f"{count} evaluations, not {expected:.0f}"


def new_input(release: Release) -> None:
    recording = [{"record": "fresh", "expr": "vector(1)"}]
    alert = [{"alert": "NoFresh", "expr": "absent(fresh)"}]
    item = manifest("team-a", "fresh", recording, "1m")
    alerts = [{"name": f"alert-{it}", "interval": "10s", "rules": alert} for it in range(4)]
    item["spec"]["groups"] += alerts
    release.api.apply("prometheusrules", item)

    def evaluated() -> bool:
        rules = [rule for it in alerts for rule in rules_of(release, "team-a", str(it["name"]))]
        return [rule["health"] for rule in rules] == ["ok"] * len(alerts)

    wait("the alerts are evaluated", evaluated, pause_seconds=1)
    wait("their input is recorded", lambda: release.by_tenant("fresh"), pause_seconds=1)
    assert not release.by_tenant('count_over_time(ALERTS{alertname="NoFresh"}[10m])')
    shell("kubectl delete -n team-a prometheusrule fresh")
    wait("they are gone", lambda: [it["name"] for it in groups(release, "team-a")] == ["targets"])


def refusals(release: Release) -> None:
    api = release.api
    good = [{"record": "kept", "expr": "vector(1)", "labels": {"tenant_id": "cluster"}}]
    api.apply("prometheusrules", manifest("other", "ignored", good))
    api.apply("prometheusrules", manifest("team-a", "edited", good))
    wait("it records", lambda: release.by_tenant("kept") == {"team-a": 1})
    api.apply("prometheusrules", manifest("team-a", "edited", [{"record": "x", "expr": "sum("}]))
    spy = [{"record": "spied", "expr": 'count({__name__=~"ALERTS|kept"}) by (alertname)'}]
    api.apply("prometheusrules", manifest("team-a", "spy", spy))

    reason = "keeps its last valid version in tenant team-a: group"
    describe = "kubectl describe -n team-a prometheusrule edited"
    wait("the author sees why", lambda: reason in shell(describe), pause_seconds=1)
    wait("so does the operator", lambda: f"edited is refused, and {reason}" in listing(release))
    wait("the metric counts it", lambda: total(release, "granary_rule_objects_refused") == 1)
    assert [rule["name"] for rule in rules_of(release, "team-a", "edited")] == ["kept"]
    seen = release.get(release.address(), "/api/v1/rules", "tenant-cluster-token")
    assert "team-a" not in json.dumps(seen), "a tenant sees another's error"
    rows = wait("it records", lambda: release.ask(release.address(), "spied")["data"]["result"])
    assert [row["metric"] for row in rows] == [{"__name__": "spied", "tenant_id": "team-a"}]
    assert "ignored" not in listing(release)

    api.apply("prometheusrules", manifest("team-a", "edited", good))
    wait("the author sees the recovery", lambda: "Accepted" in shell(describe), pause_seconds=1)
    shell("kubectl delete -n team-a prometheusrule edited spy")
    wait("they are gone", lambda: [it["name"] for it in groups(release, "team-a")] == ["targets"])


def continuity(release: Release) -> None:
    def edit(number: int) -> None:
        """Of another rule in the same group, and of another object."""
        other = [{"record": "other", "expr": f"vector({number})"}]
        release.api.apply("prometheusrules", manifest("team-a", "witness", [*other, *WITNESS]))
        release.api.apply("prometheusrules", manifest("team-a", f"other-{number % 2}", WITNESS[1:]))
        wait("the edit has effect", lambda: release.by_tenant("other") == {"team-a": number})

    def active_at() -> list[str]:
        rules = rules_of(release, "team-a", "witness")
        return [alert["activeAt"] for rule in rules for alert in rule.get("alerts", [])]

    edit(1)
    since = wait("the alert is pending", active_at)
    edit(2)
    release.kubectl("rollout restart statefulset granary")
    edit(3)
    release.settle()
    lose_api_server(release)
    edit(4)
    assert wait("the alert is pending", active_at) == since, "the timer has restarted"
    [row] = release.ask(release.address(), "witness[1h]")["data"]["result"]
    times = [float(time) for time, _ in row["values"]]
    steps = {round(after - before, 3) for before, after in itertools.pairwise(times)}
    assert steps == {INTERVAL_SECONDS}, f"the evaluations are {steps} seconds apart"
    assert times[-1] - times[0] > OUTAGE_SECONDS
    print(f"   {len(times)} evaluations in a row, {OUTAGE_SECONDS} s without the API server")


def lose_api_server(release: Release) -> None:
    """Meanwhile a node restarts, and has only the cluster's copy of the rules."""
    pod = release.pods()["granary-1"]
    cluster.run("api", "off")
    try:
        cluster.signal(pod, "SIGKILL")
        time.sleep(OUTAGE_SECONDS)
        response = release.get(release.pods()["granary-0"]["status"]["podIP"], "/api/v1/rules")
        assert any("cannot reach the API server" in text for text in response["warnings"])
    finally:
        cluster.run("api", "on")
    release.settle()


def many(release: Release) -> None:
    namespaces = [f"team-{number}" for number in range(4)]
    for namespace in namespaces:
        shell(f"kubectl create namespace {namespace}")
    began = time.monotonic()
    for number, namespace in zip(range(MANY), itertools.cycle(namespaces)):
        rules = [{"alert": f"Down{number}", "expr": f'up{{job="{number}"}} == 0'}]
        item = manifest(namespace, f"object-{number}", rules, "5m")
        release.api.call("POST", path("prometheusrules", namespace), item)
    created = time.monotonic()
    wait(
        "all are stored",
        lambda: sum(len(groups(release, it)) for it in namespaces) == MANY,
        pause_seconds=2,
    )
    print(f"   created in {created - began:.0f} s, stored {time.monotonic() - created:.0f} s later")
    before = requests()
    time.sleep(60 * IDLE_MINUTES)
    count = requests() - before
    print(f"   {count} requests in {IDLE_MINUTES} idle minutes")
    assert 0 < count <= REQUESTS_A_MINUTE_MAX * IDLE_MINUTES


def requests() -> int:
    """Those of granary's pods that the API server has logged."""
    entries = map(json.loads, (LOGS / "audit").read_text().split("\n")[:-1])
    own = "system:serviceaccount:granary:granary"
    return len({it["auditID"] for it in entries if it["user"]["username"] == own})


def turn_off(release: Release) -> None:
    release.upgrade({"rules": {"objects": {"enabled": False}}})
    wait("the groups are gone", lambda: listing(release) == "no rules\n", pause_seconds=2)
    account = f"--as=system:serviceaccount:{release.namespace}:granary"
    assert attempt(f"kubectl auth can-i list prometheusrules -A {account}").stdout == "no\n"

"""Checks that change the example's release, most of them under load."""

import contextlib
import json
import re
import urllib.error
from collections.abc import Generator

from load import under_load
from plane import cluster
from plane.api import Object, path
from plane.system import shell, wait
from release import Release, is_ready

LARGE_LIMIT = 123_456_789_012


def replicas(number: int, hashring: str = "default") -> Object:
    return {"hashrings": {hashring: {"replicas": number}}}


def move_tenant(release: Release) -> None:
    """Also adds a tenant, a user and a limit. From here on the load goes to both hashrings."""
    before = release.credentials()
    uids = release.uids()
    with under_load(release):
        assert release.routes()["bench-1"] == "default"
        release.upgrade(
            {
                "tenants": ["cluster", "a", "b", "bench-0"],
                "hashrings": {"hashring-0": {"tenants": ["a", "b", "bench-[1-9]"]}},
                "users": {"ann": {"login": "password", "tenants": ["a"], "permissions": ["read"]}},
                "limits": {"write": {"tenants": {"a": {"head_series_limit": LARGE_LIMIT}}}},
            }
        )
        wait("bench-1 has moved", lambda: release.routes()["bench-1"] == "hashring-0", 1)
    after = release.credentials()
    assert [key for key in before if before[key] != after[key]] == ["web.yml"]
    query = 'count by (tenant_id) ({__name__=~".+"})'
    seen = wait("the new token works", lambda: release.by_tenant(query, "tenant-bench-0-token"))
    assert list(seen) == ["bench-0"], seen
    config = release.api.data("configmaps", release.namespace, "granary-config") or {}
    assert f'"head_series_limit": {LARGE_LIMIT}\n' in config["limits.yml"], config
    assert release.uids() == uids, "pods have restarted"


def move_back(release: Release) -> None:
    with under_load(release):
        release.upgrade({"hashrings": {"hashring-0": {"tenants": ["a", "b", "bench-0"]}}})
        wanted = {"bench-0": "hashring-0", "bench-1": "default"}
        wait("the tenants have swapped", lambda: wanted.items() <= release.routes().items(), 1)


def scale_by_helm(release: Release) -> None:
    for number in 7, 3:
        with under_load(release):
            release.upgrade(replicas(number))
        release.check_members()


def scale_by_kubectl(release: Release) -> None:
    for number in 5, 3:
        with under_load(release):
            release.kubectl(f"scale statefulset/granary --replicas={number}")
            release.settle()
        release.check_members()


def evict(release: Release) -> None:
    uids = release.uids()
    wait("the budget allows an eviction", lambda: try_eviction(release, "granary-1", "All"))
    with under_load(release):
        assert try_eviction(release, "granary-1")
        for other in "granary-2", "granary-hashring-0-0":
            assert not try_eviction(release, other), f"{other} is evicted, too"
        wait("the pod is replaced", lambda: release.uids() != uids)
        release.settle()
    release.check_members()


def lose_volume(release: Release) -> None:
    nodes = release.admin("status")["cluster"]["members"]
    with under_load(release):
        release.kubectl("delete pvc data-granary-1 --wait=false")
        release.kubectl("delete pod granary-1")
        release.settle()
    release.check_members()
    ids = {node["id"] for node in release.admin("status")["cluster"]["members"]}
    assert [node["name"] for node in nodes if node["id"] not in ids] == ["granary-1"]


def try_eviction(release: Release, pod: str, dry_run: str = "") -> bool:
    target = f"{path('pods', release.namespace, pod)}/eviction{dry_run and '?dryRun='}{dry_run}"
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    try:
        release.api.call("POST", target, eviction)
    except urllib.error.HTTPError as error:
        assert error.code == 429, error
        return False
    return True


def roll(release: Release, change: Object, flags: str = "") -> None:
    """An upgrade that must replace every pod."""
    old = set(release.uids().values())
    before = release.credentials()
    with under_load(release):
        release.upgrade(change, flags)
    assert not old & set(release.uids().values()), "a pod was not replaced"
    assert release.credentials() == before
    release.check_members()


def upgrade(release: Release) -> None:
    """The new pods also read their zone from their machine, as before Kubernetes 1.35."""
    cluster.run("tag", f"{cluster.IMAGE} granary:next")
    roll(release, {"image": {"tag": "next"}, "zones": {"fromNodes": True}})
    [container] = release.pods()["granary-0"]["spec"]["containers"]
    assert "GRANARY_NODE_ZONE" not in [variable["name"] for variable in container["env"]]
    rings = release.admin("ring")["hashrings"]
    assert {node["zone"] for ring in rings for node in ring["nodes"]} == {cluster.FIRST_ZONE}


def upgrade_and_scale(release: Release) -> None:
    # `kubectl scale` has made itself the owner of the number.
    release.upgrade(replicas(5), "--force-conflicts")
    roll(release, {**replicas(3), "retention": {"resolutionRaw": "90d"}})


def query_nodes(release: Release) -> None:
    with under_load(release):
        release.upgrade({"query": {"replicas": 3}})
    with under_load(release, "granary-query"):
        release.upgrade({"query": {"replicas": 1}})
    release.check_members()
    with under_load(release):
        notes = release.upgrade({"query": {"replicas": 0}})
        [command] = re.findall(r"kubectl .* ring remove .*", notes)
        # It is refused while the node still has its lease.
        wait("the last query node is removed", lambda: shell(command), pause_seconds=1)
    release.check_members()


def discovery(release: Release) -> None:
    """Three more pods find the cluster, each by another kind of DNS name."""
    service = f"_grpc._tcp.granary-headless.{release.namespace}.svc.cluster.local"
    seeds = {
        "a": "dns+granary-headless:10901",
        "srv": f"dnssrv+{service}",
        "noa": "dnssrvnoa+_grpc._tcp.absent,dnssrvnoa+_grpc._tcp.granary-headless",
    }
    spec = release.pods()["granary-0"]["spec"]
    [container] = spec["containers"]
    variables = [entry for entry in container["env"] if "BOOTSTRAP" not in entry["name"]]
    for name, seed in seeds.items():
        flags = ["--role=query", f"--cluster.seeds={seed}"]
        flags += ["--cluster.advertise-address=$(POD_IP):10901"]
        address = {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}
        own = {**container, "args": container["args"] + flags, "env": [*variables, address]}
        volumes = [volume for volume in spec["volumes"] if volume["name"] != "data"]
        volumes += [{"name": "data", "emptyDir": {}}]
        pod = {
            "metadata": {"name": name},
            "spec": {**spec, "hostname": name, "containers": [own], "volumes": volumes},
        }
        release.api.call("POST", path("pods", release.namespace), pod)
    for name in seeds:
        pod = wait(f"{name} is ready", lambda name=name: ready_pod(release, name))
        query = 'count(count by (tenant_id) (up{tenant_id=~"a|b|cluster"}))'
        answer = release.ask(pod["status"]["podIP"], query)
        assert "warnings" not in answer, answer
        assert answer["data"]["result"][0]["value"][1] == "3", answer


def ready_pod(release: Release, name: str) -> Object | None:
    pod = release.api.get("pods", release.namespace, name)
    return pod if pod and is_ready(pod) else None


def refusals(release: Release) -> None:
    cases: list[tuple[Object, str]] = [
        ({"persistence": {"size": "3Gi"}}, "kubectl patch pvc"),
        ({"persistence": {"storageClass": "fast"}}, 'Set it back to ""'),
        ({"persistence": {"enabled": False}}, "--cascade=orphan"),
        ({"hashrings": {"hashring-0": None}}, "ring drain granary-hashring-0-0 granary-hashring"),
        ({"replicationFactor": 3}, "ring set default --replication-factor=3"),
        ({"bucket": {"existingSecret": "", "none": True}}, "bucket forget"),
        ({"bucket": {"existingSecret": "absent"}}, "kubectl create secret generic"),
        ({"bucket": {"key": "thanos.yaml"}}, "Set bucket.key to one of: bucket.yml"),
        ({"alertmanagers": {"existingSecret": "minio"}}, "Set alertmanagers.key, or create it"),
        ({"credentials": {"existingSecret": "minio"}, "users": None}, "make-secret"),
        ({"fullnameOverride": "other"}, "Set fullnameOverride back"),
    ]
    for change, remedy in cases:
        error = release.refusal(change)
        assert remedy in error, f"{change}: {error}"


@contextlib.contextmanager
def unready(release: Release, pod: str) -> Generator[None]:
    """The liveness probe allows this for a minute."""
    cluster.signal(release.pods()[pod], "SIGSTOP")
    try:
        wait(f"{pod} is not ready", lambda: not is_ready(release.pods()[pod]))
        yield
    finally:
        cluster.signal(release.pods()[pod], "SIGCONT")
    release.settle()


def one_pod_down(release: Release) -> None:
    image = {"image": {"tag": "other"}}
    with unready(release, "granary-0"):
        for change in image, {"hashrings": {"hashring-0": image}}:
            error = release.refusal(change)
            assert "These pods are not ready: granary-0." in error, f"{change}: {error}"
        release.dry_run({**image, "verifyPodsReady": False})
        # None of these changes stops a pod.
        hashrings = {"default": {"replicas": 4}, "new": {"replicas": 3}}
        release.dry_run({"tenants": ["cluster", "a", "b", "c"], "hashrings": hashrings})
    # A wrong image stops a rollout at this pod, and Kubernetes replaces it first.
    with unready(release, "granary-2"):
        release.dry_run(image)


@contextlib.contextmanager
def full_machine(release: Release) -> Generator[None]:
    """It counts for the spread, but no pod can move there, as with a volume in another zone."""
    cluster.run("on", "2 full")
    try:
        # A machine does not count until Kubernetes has removed the taint not-ready.
        node = path("nodes", name="machine-2")
        wait("it has no taint", lambda: "taints" not in release.api.call("GET", node)["spec"])
        yield
    finally:
        cluster.remove_machine(release.api, 2)


def new_machine(release: Release) -> None:
    uid = release.uids()["granary-2"]

    def is_placed() -> bool:
        pod = release.pods().get("granary-2")
        return bool(pod and pod["metadata"]["uid"] != uid and "nodeName" in pod["spec"])

    with full_machine(release):
        release.kubectl("delete pod granary-2")
        wait("the restarted pod has a machine", is_placed, 0.5)
        release.settle()


def required_spread(release: Release) -> None:
    machines = {"minDomains": 1}
    zones = {"zones": {"required": True, "fromNodes": True}}
    release.dry_run({**machines, **zones})
    error = release.refusal({"minDomains": 3})
    assert "Set hashrings.default.minDomains=0" in error, error
    with full_machine(release):
        error = release.refusal(machines)
        assert "3 in machine-1, 0 in machine-2" in error, error
        error = release.refusal(zones)
        assert "3 in zone-1, 0 in zone-2" in error, error
        release.dry_run({**machines, "verifyPodsReady": False})
        # The scheduler ignores the machines that a pod may not use.
        selector = {"kubernetes.io/hostname": cluster.FIRST_MACHINE}
        release.dry_run({**machines, "nodeSelector": selector})
        shell("kubectl taint node machine-2 reserved:NoSchedule")
        release.dry_run(machines)
        release.refusal({**machines, "tolerations": [{"key": "reserved", "operator": "Exists"}]})


def follow_remedy(release: Release, change: Object) -> None:
    """Runs the commands in the error of an upgrade."""
    commands = re.findall(r"^  (kubectl .*)", release.refusal(change), re.MULTILINE)
    assert commands, f"the error for {change} has no commands"
    shell("\n".join(commands))


def more_copies(release: Release) -> None:
    change = {"hashrings": {"hashring-0": {"replicationFactor": 3}}}
    with under_load(release):
        follow_remedy(release, change)
        release.upgrade(change)
    copies = {
        ring["name"]: ring["replication_factor"] for ring in release.admin("ring")["hashrings"]
    }
    assert copies == {"default": 2, "hashring-0": 3}, copies


def empty_dir(release: Release) -> None:
    """First from claims to emptyDir, then a rollout on emptyDir."""
    change = {"persistence": {"enabled": False}}
    # The error names one StatefulSet at a time.
    follow_remedy(release, change)
    follow_remedy(release, change)
    roll(release, change)
    roll(release, {"podAnnotations": {"restart": "1"}})


def remove_hashring(release: Release) -> None:
    removal = {"hashrings": {"hashring-0": None}}
    with under_load(release):
        release.upgrade({"hashrings": {"hashring-0": {"tenants": []}}})
        wait("all tenants have moved", lambda: set(release.routes().values()) == {"default"}, 1)
        follow_remedy(release, removal)
        release.upgrade(removal)
    release.check_members()
    release.wait_for_samples(["a", "b"])


def reinstall(release: Release) -> None:
    before = release.credentials()
    query = 'sum by (tenant_id) (count_over_time(up{tenant_id="a"}[1h]))'
    samples = release.by_tenant(query)["a"]
    shell(f"helm uninstall granary -n {release.namespace}")
    wait("the pods are gone", lambda: not release.pods())
    release.upgrade({})
    assert release.credentials() == before
    assert wait("answers are complete", lambda: release.by_tenant(query))["a"] >= samples
    release.check_members()


def add_ons(release: Release) -> None:
    """The API server takes the other objects, and the notes' commands work."""
    notes = release.upgrade(
        {
            "web": {"externalPrefix": "/metrics-store"},
            "ingress": {"enabled": True, "host": "granary.example.org", "tlsSecret": "tls"},
            # The Ingress also has the write path of Cortex, which needs this flag.
            "extraEnv": [{"name": "GRANARY_WEB_MIMIR_COMPATIBILITY", "value": "true"}],
            "grafana": {"dashboards": {"enabled": True}, "dataSources": {"enabled": True}},
        }
    )
    release.prefix = "/metrics-store"
    shell("kubectl create namespace monitoring")
    commands = re.findall(
        r"^  (kubectl (?!port-forward).*(?:\n    kubectl.*)?)", notes, re.MULTILINE
    )
    assert release.credentials()["ops-password"] in shell("\n".join(commands))
    copied = wait(
        "it is copied", lambda: release.api.data("secrets", "monitoring", "granary-token")
    )
    assert copied == {"token": release.credentials()["tenant-cluster-token"]}
    sources = release.api.data("secrets", release.namespace, "granary-data-sources") or {}
    assert f"Bearer {release.credentials()['tenant-a-token']}" in sources["granary.yaml"]
    dashboards = json.loads(release.kubectl("get configmaps -l grafana_dashboard -o json"))
    assert dashboards["items"], "there are no dashboards"
    # preStop must work with a prefix.
    for number in 4, 3:
        with under_load(release):
            release.upgrade(replicas(number))
    release.check_members()
    [rule] = json.loads(release.kubectl("get ingress/granary -o json"))["spec"]["rules"]
    *writes, queries = [entry["path"] for entry in rule["http"]["paths"]]
    assert queries == release.prefix, queries
    # The write port knows each of these paths: an empty body is wrong, but not "not found".
    token = release.credentials()["tenant-a-token"]
    post = f"curl -so /dev/null -w '%{{http_code}}' -H 'Authorization: Bearer {token}' -d ''"
    for write in writes:
        status = shell(f"{post} http://{release.address()}:19291{write}")
        assert status in ("400", "415"), f"{write}: {status}"

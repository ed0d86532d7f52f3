"""Checks that run the commands of the guide for KIND."""

import json
import os
import re
import time
import urllib.request

import guide
from plane import cluster, prometheus_operator
from plane.policies import allows
from plane.system import REPOSITORY, attempt, background, running, shell, wait
from release import EXAMPLE, Release, is_ready

TENANTS = ["a", "b", "cluster"]
# The size that the guide asks for, less what KIND's own pods request.
CPU_MILLICORES_MAX = 1050
MEMORY_MIB_MAX = 3500


def block(heading: str, language: str = "sh") -> str:
    """The one block of code in a section of the guide."""
    [code] = guide.blocks("try-on-kind.md", heading, language)
    return code


def install(release: Release) -> None:
    shell('kubectl create -f "$KUBE_PROMETHEUS_DIR/crds"')
    # kubectl fails at once for a definition that has no conditions yet.
    established = "kubectl wait crd --all --for=condition=Established"
    wait("the CRDs are established", lambda: shell(established))
    background(prometheus_operator.run, release.api)
    shell(block("Start MinIO"))
    if chart := os.environ.get("RELEASED_CHART"):
        shell(block("Install granary").replace("deploy/helm/granary", chart))
        # The test's own image has the same name, but not this file.
        release.kubectl("exec granary-0 -- ls /usr/share/doc/granary/DEPENDENCIES.txt")
    else:
        shell(block("Install granary"))
    shell(block("Start a Prometheus for each tenant"))
    with running(block("Forward the port")):
        check_table()
    assert release.routes() == {"a": "hashring-0", "b": "hashring-0", "cluster": "default"}
    rings = release.admin("ring")["hashrings"]
    shapes = {ring["name"]: (len(ring["nodes"]), ring["replication_factor"]) for ring in rings}
    assert shapes == {"default": (3, 2), "hashring-0": (3, 2)}, shapes
    assert {node["zone"] for ring in rings for node in ring["nodes"]} == {cluster.FIRST_ZONE}
    assert release.admin("bucket")["bucket"]["error"] is None
    assert release.by_tenant("min by (tenant_id) (up)") == dict.fromkeys(TENANTS, 1)
    assert release.by_tenant("count by (tenant_id) (up)", "tenant-a-token") == {"": 1}
    check_alerts(release)
    check_requests(release)


def check_table() -> None:
    def is_printed() -> bool:
        done = attempt(block("Query the cluster"))
        assert done.stdout == block("Query the cluster", "text"), done.stdout + done.stderr
        return True

    wait("the guide's query prints its table", is_printed, pause_seconds=1)


def check_alerts(release: Release) -> None:
    [pod] = release.api.all("pods", "tenant-cluster")
    with urllib.request.urlopen(f"http://{pod['status']['podIP']}:9090/api/v1/rules") as response:
        groups = json.load(response)["data"]["groups"]
    loaded = [rule["name"] for group in groups for rule in group["rules"]]
    source = (REPOSITORY / "deploy/alerts/granary.yaml").read_text()
    assert sorted(loaded) == sorted(re.findall(r"- (?:alert|record): (\S+)", source)), loaded


def check_requests(release: Release) -> None:
    pods = release.api.all("pods")
    requests = [pod["spec"]["containers"][0]["resources"]["requests"] for pod in pods]
    cpu = sum(int(request["cpu"].removesuffix("m")) for request in requests)
    memory = sum(int(request["memory"].removesuffix("Mi")) for request in requests)
    assert cpu <= CPU_MILLICORES_MAX and memory <= MEMORY_MIB_MAX, f"{cpu}m and {memory}Mi"


def policies(release: Release) -> None:
    api = release.api
    node = release.pods()["granary-hashring-0-0"]
    [team] = [pod for pod in api.all("pods", "tenant-a") if "prometheus" in pod["metadata"]["name"]]
    [minio] = [pod for pod in api.all("pods", "granary") if pod["metadata"]["name"] == "minio-0"]
    peer = release.pods()["granary-0"]
    for source, expected in (team, [19291]), (minio, []), (peer, [10901]):
        ports = [port for port in (10901, 10902, 19291) if allows(api, source, node, port)]
        assert ports == expected, f"{source['metadata']['name']} reaches {ports}"
    for name in TENANTS:
        release.check_writers(f"tenant-{name}")
    account = "--as=system:serviceaccount:granary:granary -n granary"
    for request in "get secrets", "get statefulsets/minio --subresource=scale":
        assert attempt(f"kubectl auth can-i {account} {request}").stdout == "no\n", request


def commands(release: Release) -> None:
    """The runbooks run all commands in this way, also those that call no node."""
    login = "GRANARY_HTTP_CONFIG_FILE=/etc/granary/login.yml"
    granary = f"kubectl exec -i -n {release.namespace} granary-0 -- env {login} granary"
    assert "granary-hashring-0-2" in shell(f"{granary} ring show")
    shell(f"{granary} config check")
    bucket = release.api.data("secrets", release.namespace, "granary-bucket") or {}
    shell(f"{granary} bucket verify --objstore.config-file=/dev/stdin", bucket["bucket.yml"])
    shell(f"{granary} rules check /dev/stdin", "groups: []")
    shell(f"{granary} bucket check")
    patch = json.dumps({"stringData": {"bucket.yml": bucket["bucket.yml"] + "\n# New keys.\n"}})
    shell(
        f"kubectl patch -n {release.namespace} secret granary-bucket --patch-file=/dev/stdin", patch
    )

    def has_read_again() -> bool:
        # A change of the pod makes the kubelet update its volumes at once.
        release.kubectl(f"annotate --overwrite pod granary-0 test/time={time.time()}")
        # A node looks at the file only when it uses the bucket.
        shell(f"{granary} snapshot")
        return "the credentials were read again" in release.kubectl("logs granary-0")

    wait("the node reads the changed Secret", has_read_again, pause_seconds=1)


def nginx(release: Release) -> None:
    old = {pod["metadata"]["uid"] for pod in release.api.all("pods")}
    [image] = re.findall(r"image: (\S+)", (REPOSITORY / EXAMPLE / "nginx.yaml").read_text())
    cluster.run("pack", f"{image} nginx")
    shell(block("Variant: an nginx for each tenant"))

    def are_replaced() -> bool:
        pods = [pod for name in TENANTS for pod in release.api.all("pods", f"tenant-{name}")]
        new = [pod for pod in pods if pod["metadata"]["uid"] not in old and is_ready(pod)]
        return len(new) == 2 * len(TENANTS)

    wait("each tenant has an nginx and a new Prometheus", are_replaced)
    for name in TENANTS:
        pods = release.api.all("pods", f"tenant-{name}")
        assert all(allows(release.api, one, other, 8080) for one in pods for other in pods), name
    release.wait_for_samples(TENANTS)
    counts = release.by_tenant("count by (tenant_id) (count by (tenant_id, pod) (up))")
    assert counts == {"a": 1, "b": 1, "cluster": 7}, counts

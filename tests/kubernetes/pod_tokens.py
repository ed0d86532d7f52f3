"""A Prometheus that logs in with the token of its pod."""

import json
import urllib.error
import urllib.request

from plane import prometheus_operator
from plane.api import Object
from plane.system import shell, wait
from release import Release

NAMESPACE = "shop"
TOKEN_FOLDER = "/var/run/secrets/granary"


def objects(url: str) -> Object:
    config = {
        "global": {"scrape_interval": "1s"},
        "scrape_configs": [
            {"job_name": "own", "static_configs": [{"targets": ["127.0.0.1:9090"]}]}
        ],
        "remote_write": [
            {"url": url, "authorization": {"credentials_file": f"{TOKEN_FOLDER}/token"}}
        ],
    }
    token = {"serviceAccountToken": {"audience": "granary", "path": "token"}}
    mounts = {"config": "/etc/prometheus", "token": TOKEN_FOLDER, "data": "/data"}
    container = {
        "name": "prometheus",
        "image": prometheus_operator.IMAGE,
        "args": ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/data"],
        "securityContext": {"readOnlyRootFilesystem": True},
        "volumeMounts": [{"name": name, "mountPath": at} for name, at in mounts.items()],
    }
    volumes = [
        {"name": "config", "configMap": {"name": "prometheus"}},
        {"name": "token", "projected": {"sources": [token]}},
        {"name": "data", "emptyDir": {}},
    ]
    common = {"apiVersion": "v1", "metadata": {"name": "prometheus", "namespace": NAMESPACE}}
    spec = {
        "serviceAccountName": "prometheus",
        "securityContext": {"runAsUser": 1000},
        "containers": [container],
        "volumes": volumes,
    }
    items = [
        {**common, "kind": "ServiceAccount"},
        {**common, "kind": "ConfigMap", "data": {"prometheus.yml": json.dumps(config)}},
        {**common, "kind": "Pod", "spec": spec},
    ]
    return {"apiVersion": "v1", "kind": "List", "items": items}


def status_of(url: str, token: str, tenant: str, body: bytes | None = b"\0") -> int:
    """The default body is a write without series."""
    headers = {
        "Authorization": f"Bearer {token.strip()}",
        "Content-Encoding": "snappy",
        "Content-Type": "application/x-protobuf",
        "THANOS-TENANT": tenant,
    }
    try:
        with urllib.request.urlopen(urllib.request.Request(url, body, headers)) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code


def final_status_of(url: str, token: str, tenant: str) -> int | None:
    status = status_of(url, token, tenant)
    return None if status == 503 else status


def own_tenant(release: Release) -> None:
    uids = release.uids()
    release.upgrade({"podTokens": {"enabled": True}})
    url = f"http://{release.address()}:19291/api/v1/receive"
    shell(f"kubectl create namespace {NAMESPACE}")
    shell(f"kubectl label namespace {NAMESPACE} granary/write=true")
    shell("kubectl create -f -", json.dumps(objects(url)))
    release.wait_for_samples([NAMESPACE])
    release.check_writers(NAMESPACE)
    assert release.by_tenant('count by (tenant_id) (up{job="own"})') == {NAMESPACE: 1}
    assert release.uids() == uids, "pods have restarted"

    create = f"kubectl create token prometheus -n {NAMESPACE}"
    token = shell(f"{create} --audience=granary")
    for pod in release.pods().values():
        own = f"http://{pod['status']['podIP']}:19291/api/v1/receive"
        wait("the node has the new file", lambda at=own: status_of(at, token, NAMESPACE) == 204)
        # It refuses with 503 until it has heard that all other nodes have that file too.
        status = wait("the node refuses for good", lambda at=own: final_status_of(at, token, "a"))
        assert status == 403, status
    assert [status_of(url, token, other) for other in ("a", "cluster", "granary")] == [403] * 3
    assert status_of(url, shell(create), NAMESPACE) == 401, "it is for the API server"
    labels = f"http://{release.address()}:10902/api/v1/labels"
    assert status_of(labels, token, NAMESPACE, None) == 403, "it may only write"
    shell(f"kubectl delete pod prometheus -n {NAMESPACE}")

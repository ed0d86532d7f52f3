"""Stands for Prometheus' operator: makes a configuration and a StatefulSet of each `Prometheus`.

Debian's Prometheus cannot discover pods, so the targets come as files.
"""

import base64
import contextlib
import hashlib
import json
import time
import urllib.error
from collections.abc import Iterator

from .api import Api, Object, path, port_number, selects
from .policies import allows

IMAGE = "prometheus:3"
MOUNT = "/etc/prometheus"
KINDS = {
    "serviceMonitor": "servicemonitors",
    "podMonitor": "podmonitors",
    "rule": "prometheusrules",
}
# The last four have defaults in the resource definition.
PLAYED = {
    *(f"{kind}{end}" for kind in KINDS for end in ("Selector", "NamespaceSelector")),
    *("serviceAccountName", "remoteWrite", "resources", "securityContext"),
    *("scrapeInterval", "evaluationInterval", "portName", "shards"),
}
PAUSE_SECONDS = 0.5


def run(api: Api) -> None:
    applied: dict[str, dict[str, str]] = {}
    while True:
        for resource in api.all("prometheuses"):
            prometheus = Prometheus(api, resource)
            files = prometheus.files()
            if applied.get(resource["metadata"]["uid"]) != files:
                api.apply("secrets", prometheus.secret(files))
                api.apply("statefulsets", prometheus.stateful_set(files))
                applied[resource["metadata"]["uid"]] = files
            else:
                prometheus.refresh_pod(files)
        time.sleep(PAUSE_SECONDS)


class Prometheus:
    def __init__(self, api: Api, resource: Object) -> None:
        self.api = api
        self.spec = resource["spec"]
        self.name = resource["metadata"]["name"]
        self.namespace = resource["metadata"]["namespace"]
        self.metadata = {"name": f"prometheus-{self.name}", "namespace": self.namespace}
        self.pod = f"prometheus-{self.name}-0"
        assert self.spec.keys() <= PLAYED, f"{self.spec.keys() - PLAYED} are not played"

    def selected(self, kind: str) -> Iterator[Object]:
        """Without a selector none are taken; without one for namespaces, those of its own."""
        selector = self.spec.get(f"{kind}Selector")
        spaces = self.spec.get(f"{kind}NamespaceSelector")
        for space in self.api.all("namespaces"):
            name = space["metadata"]["name"]
            is_watched = name == self.namespace if spaces is None else selects(spaces, space)
            if selector is not None and is_watched:
                items = self.api.all(KINDS[kind], name)
                yield from (item for item in items if selects(selector, item))

    def files(self) -> dict[str, str]:
        files: dict[str, object] = {}
        jobs = []
        for kind, key in ("serviceMonitor", "endpoints"), ("podMonitor", "podMetricsEndpoints"):
            for monitor in self.selected(kind):
                namespace = monitor["metadata"]["namespace"]
                [endpoint] = monitor["spec"][key]
                job = f"{kind}.{namespace}.{monitor['metadata']['name']}"
                find = self.service_targets if kind == "serviceMonitor" else self.pod_targets
                files[f"{job}.json"] = list(find(monitor, endpoint["port"]))
                jobs.append(
                    {
                        "job_name": job,
                        "scrape_interval": endpoint.get("interval", self.spec["scrapeInterval"]),
                        "file_sd_configs": [{"files": [f"{MOUNT}/{job}.json"]}],
                        **self.login(namespace, endpoint),
                    }
                )
        groups = [group for rule in self.selected("rule") for group in rule["spec"]["groups"]]
        labels = {"prometheus": f"{self.namespace}/{self.name}", "prometheus_replica": self.pod}
        files["rules.yml"] = {"groups": groups}
        files["prometheus.yml"] = {
            "global": {"external_labels": labels},
            "rule_files": [f"{MOUNT}/rules.yml"],
            "scrape_configs": jobs,
            "remote_write": [
                {"url": target["url"], **self.login(self.namespace, target)}
                for target in self.spec["remoteWrite"]
            ],
        }
        return {name: json.dumps(content) for name, content in files.items()}

    def login(self, namespace: str, endpoint: Object) -> Object:
        if "authorization" not in endpoint:
            return {}
        reference = endpoint["authorization"]["credentials"]
        data = self.api.data("secrets", namespace, reference["name"]) or {}
        return {"authorization": {"credentials": data.get(reference["key"], "missing")}}

    def service_targets(self, monitor: Object, port: str) -> Iterator[Object]:
        namespace = monitor["metadata"]["namespace"]
        if not self.may_watch(namespace, ["services", "endpoints", "pods"]):
            return
        for service in self.api.all("services", namespace):
            for entry in service["spec"]["ports"]:
                if entry["name"] == port and selects(monitor["spec"]["selector"], service):
                    selector = {"matchLabels": service["spec"]["selector"]}
                    job = service["metadata"]["name"]
                    yield from self.targets(namespace, selector, entry["targetPort"], job)

    def pod_targets(self, monitor: Object, port: str) -> Iterator[Object]:
        namespace = monitor["metadata"]["namespace"]
        if self.may_watch(namespace, ["pods"]):
            job = f"{namespace}/{monitor['metadata']['name']}"
            yield from self.targets(namespace, monitor["spec"]["selector"], port, job)

    def targets(self, namespace: str, selector: Object, port: str, job: str) -> Iterator[Object]:
        own = self.api.get("pods", self.namespace, self.pod)
        for pod in self.api.all("pods", namespace):
            address = pod["status"].get("podIP")
            number = port_number(pod, port)
            is_target = selects(selector, pod) and address
            if is_target and own and number and allows(self.api, own, pod, number):
                # The real operator reloads Prometheus, but here it restarts with a new address.
                # With the address as `instance`, its old series would count for five more minutes.
                name = pod["metadata"]["name"]
                labels = {"job": job, "namespace": namespace, "pod": name, "instance": name}
                yield {"targets": [f"{address}:{number}"], "labels": labels}

    def may_watch(self, namespace: str, kinds: list[str]) -> bool:
        user = f"system:serviceaccount:{self.namespace}:{self.spec['serviceAccountName']}"
        return all(is_allowed(self.api, user, namespace, kind) for kind in kinds)

    def refresh_pod(self, files: dict[str, str]) -> None:
        """A kubelet updates a pod's files at once if the pod changes, and else within a minute."""
        pod = self.api.get("pods", self.namespace, self.pod)
        checksum = hashlib.sha256(json.dumps(files).encode()).hexdigest()
        if pod and pod["metadata"]["annotations"].get("files") != checksum:
            change = {"metadata": {"annotations": {"files": checksum}}}
            # The pod may be gone.
            with contextlib.suppress(urllib.error.HTTPError):
                self.api.call("PATCH", path("pods", self.namespace, self.pod), change)

    def secret(self, files: dict[str, str]) -> Object:
        data = {name: base64.b64encode(text.encode()).decode() for name, text in files.items()}
        return {"apiVersion": "v1", "kind": "Secret", "metadata": self.metadata, "data": data}

    def stateful_set(self, files: dict[str, str]) -> Object:
        labels = {"app.kubernetes.io/name": "prometheus", "prometheus": self.name}
        # The operator reloads a changed configuration. Here the pod restarts.
        checksum = hashlib.sha256((files["prometheus.yml"] + files["rules.yml"]).encode())
        container = {
            "name": "prometheus",
            "image": IMAGE,
            "args": [
                f"--config.file={MOUNT}/prometheus.yml",
                "--storage.tsdb.path=/prometheus",
                # While granary is down, the default would outlast the pod's grace period.
                "--storage.remote.flush-deadline=5s",
            ],
            "ports": [{"name": self.spec["portName"], "containerPort": 9090}],
            "readinessProbe": {"httpGet": {"path": "/-/ready", "port": 9090}, "periodSeconds": 1},
            "resources": self.spec["resources"],
            "securityContext": {
                "allowPrivilegeEscalation": False,
                "readOnlyRootFilesystem": True,
                "capabilities": {"drop": ["ALL"]},
            },
            "volumeMounts": [
                {"name": "config", "mountPath": MOUNT},
                {"name": "data", "mountPath": "/prometheus"},
            ],
        }
        template = {
            "metadata": {"labels": labels, "annotations": {"checksum": checksum.hexdigest()}},
            "spec": {
                "serviceAccountName": self.spec["serviceAccountName"],
                "securityContext": self.spec["securityContext"],
                "containers": [container],
                "volumes": [
                    {"name": "config", "secret": {"secretName": self.metadata["name"]}},
                    {"name": "data", "emptyDir": {}},
                ],
            },
        }
        spec = {
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": labels},
            "template": template,
        }
        kind = {"apiVersion": "apps/v1", "kind": "StatefulSet"}
        return {**kind, "metadata": self.metadata, "spec": spec}


# No check takes a permission away, so the API server is asked only until it has said yes.
granted: set[tuple[str, str, str]] = set()


def is_allowed(api: Api, user: str, namespace: str, kind: str) -> bool:
    if (user, namespace, kind) in granted:
        return True
    for verb in "list", "watch":
        attributes = {"namespace": namespace, "resource": kind, "verb": verb}
        review = {"spec": {"user": user, "resourceAttributes": attributes}}
        if not api.call("POST", path("subjectaccessreviews"), review)["status"]["allowed"]:
            return False
    granted.add((user, namespace, kind))
    return True

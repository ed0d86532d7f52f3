"""An installed granary, as its operator handles it."""

import itertools
import json
import time
import urllib.parse
import urllib.request
from typing import Any

from plane.api import Api, Object
from plane.policies import allows
from plane.system import attempt, shell, wait

CHART = "deploy/helm/granary"
EXAMPLE = "deploy/examples/kind"
REQUEST_SECONDS_MAX = 30
ROLLOUT_SECONDS_MAX = 900


class Release:
    """A release with the name granary. `values` are those beyond its file of values."""

    def __init__(self, api: Api, program: str, namespace: str) -> None:
        self.api = api
        self.program = program
        self.namespace = namespace
        self.values_file = f"{EXAMPLE}/values.yaml"
        self.values: Object = {}
        self.prefix = ""

    def kubectl(self, arguments: str) -> str:
        verb, rest = arguments.split(" ", 1)
        return shell(f"kubectl {verb} -n {self.namespace} {rest}")

    def helm(self, flags: str = "") -> str:
        files = f"-f {self.values_file} -f -"
        return f"helm upgrade --install granary {CHART} -n {self.namespace} {files} {flags}"

    def upgrade(self, change: Object, flags: str = "") -> str:
        """Changes values for good, waits for the pods, and returns the notes."""
        self.values = merged(self.values, change)
        notes = shell(self.helm(flags), json.dumps(self.values))
        self.settle()
        return notes

    def refusal(self, change: Object) -> str:
        """The error of an upgrade that must fail."""
        done = attempt(self.helm(), json.dumps(merged(self.values, change)))
        assert done.returncode != 0, f"helm takes {change}"
        return done.stderr

    def dry_run(self, change: Object) -> None:
        """An upgrade that must pass the chart's checks. It changes nothing."""
        shell(self.helm("--dry-run=server"), json.dumps(merged(self.values, change)))

    def settle(self) -> None:
        wait("all pods are new and ready", self.is_settled, 0.5, ROLLOUT_SECONDS_MAX)

    def is_settled(self) -> bool:
        # The copy of watched objects may not have the last change yet.
        listed = self.api.call("GET", f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets")
        wanted = {}
        for item in filter(is_granary, listed["items"]):
            name = item["metadata"]["name"]
            assert item["status"].get("observedGeneration") == item["metadata"]["generation"], name
            for ordinal in range(item["spec"]["replicas"]):
                wanted[f"{name}-{ordinal}"] = item["status"]["updateRevision"]
        pods = self.pods()
        found = {
            name: pod["metadata"]["labels"].get("controller-revision-hash")
            for name, pod in pods.items()
        }
        assert found == wanted, f"{found} instead of {wanted}"
        unready = [name for name, pod in pods.items() if not is_ready(pod)]
        assert not unready, f"{unready} are not ready"
        return True

    def pods(self) -> dict[str, Object]:
        pods = filter(is_granary, self.api.all("pods", self.namespace))
        return {pod["metadata"]["name"]: pod for pod in pods}

    def uids(self) -> dict[str, str]:
        return {name: pod["metadata"]["uid"] for name, pod in self.pods().items()}

    def credentials(self) -> dict[str, str]:
        return wait(
            "the Secret exists", lambda: self.api.data("secrets", self.namespace, "granary-cluster")
        )

    def service(self, name: str = "granary") -> Object:
        return wait(f"{name} exists", lambda: self.api.get("services", self.namespace, name))

    def address(self, service: str = "granary") -> str:
        return self.service(service)["spec"]["clusterIP"]

    def get(self, address: str, path: str, token: str = "grafana-token") -> Any:  # noqa: ANN401
        headers = {"Authorization": f"Bearer {self.credentials()[token]}"}
        request = urllib.request.Request(
            f"http://{address}:10902{self.prefix}{path}", None, headers
        )
        with urllib.request.urlopen(request, timeout=REQUEST_SECONDS_MAX) as response:
            return json.load(response)

    def admin(self, route: str) -> Any:  # noqa: ANN401
        return self.get(self.address(), f"/api/v1/granary/{route}")

    def ask(self, address: str, promql: str, token: str = "grafana-token") -> Object:
        return self.get(
            address, f"/api/v1/query?{urllib.parse.urlencode({'query': promql})}", token
        )

    def by_tenant(self, promql: str, token: str = "grafana-token") -> dict[str, float]:
        answer = self.ask(self.address(), promql, token)
        assert "warnings" not in answer, answer["warnings"]
        rows = answer["data"]["result"]
        return {row["metric"].get("tenant_id", ""): float(row["value"][1]) for row in rows}

    def routes(self) -> dict[str, str]:
        return {entry["tenant"]: entry["hashring"] for entry in self.admin("tenants")}

    def check_members(self) -> None:
        """The cluster has the pods as its members, and no others."""

        def agree() -> bool:
            members = self.admin("status")["cluster"]["members"]
            names = sorted(member["name"] for member in members)
            assert names == sorted(self.pods()), f"the members are {members}"
            return True

        wait("the members are the pods", agree, pause_seconds=1)

    def check_writers(self, namespace: str) -> None:
        """The network policy lets the pods of a namespace write."""
        writers = self.api.all("pods", namespace)
        assert writers, f"{namespace} has no pods"
        for writer, node in itertools.product(writers, self.pods().values()):
            assert allows(self.api, writer, node, 19291), f"{namespace} may not write"

    def wait_for_samples(self, tenants: list[str]) -> None:
        """Until each of these tenants has a sample of `up` that was scraped after this call."""
        began = time.time()

        def arrived() -> bool:
            times = self.by_tenant("max by (tenant_id) (timestamp(up))")
            return all(times.get(tenant, 0) > began for tenant in tenants)

        wait(f"new samples of {tenants} arrive", arrived, pause_seconds=1)


def merged(values: Object, change: Object) -> Object:
    result = dict(values)
    for key, value in change.items():
        both = isinstance(value, dict) and isinstance(values.get(key), dict)
        result[key] = merged(values[key], value) if both else value
    return result


def is_granary(item: Object) -> bool:
    name = item["metadata"].get("labels", {}).get("app.kubernetes.io/name")
    return name in ("granary", "granary-query")


def is_ready(pod: Object) -> bool:
    conditions = {entry["type"]: entry["status"] for entry in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]

"""A client of the API server, with a copy of the objects that it watches."""

import base64
import contextlib
import json
import ssl
import threading
import time
import urllib.request
from collections.abc import Callable
from http.client import HTTPException, HTTPResponse
from typing import Any

from .system import background

Object = dict[str, Any]

WATCH_PAUSE_SECONDS = 0.2
GROUPS = {
    "networkpolicies": "networking.k8s.io/v1",
    "podmonitors": "monitoring.coreos.com/v1",
    "prometheuses": "monitoring.coreos.com/v1",
    "prometheusrules": "monitoring.coreos.com/v1",
    "servicemonitors": "monitoring.coreos.com/v1",
    "statefulsets": "apps/v1",
    "subjectaccessreviews": "authorization.k8s.io/v1",
}


def path(kind: str, namespace: str = "", name: str = "") -> str:
    group = f"/apis/{GROUPS[kind]}" if kind in GROUPS else "/api/v1"
    return "/".join(filter(None, [group, namespace and f"namespaces/{namespace}", kind, name]))


def selects(selector: Object, item: Object) -> bool:
    labels = item["metadata"].get("labels", {})
    for term in selector.get("matchExpressions", []):
        assert term["operator"] == "In", f"{term} is not played"
        if labels.get(term["key"]) not in term["values"]:
            return False
    return selector.get("matchLabels", {}).items() <= labels.items()


def port_number(pod: Object, port: str | int) -> int | None:
    """A pod's port, given by its name or its number."""
    ports = pod["spec"]["containers"][0].get("ports", [])
    numbers = {entry["name"]: entry["containerPort"] for entry in ports}
    return port if isinstance(port, int) else numbers.get(port)


class Api:
    def __init__(self, url: str, ca_file: str, token: str) -> None:
        self.url = url
        self.tls = ssl.create_default_context(cafile=ca_file)
        self.token = token
        self.lock = threading.Lock()
        self.watched: dict[str, dict[tuple[str, str], Object]] = {}
        self.listeners: dict[str, Callable[[Object], None]] = {}

    def open(self, method: str, target: str, body: Object | None = None) -> HTTPResponse:
        kind = "application/json"
        if method == "PATCH":
            is_apply = "fieldManager=" in target
            kind = "application/apply-patch+yaml" if is_apply else "application/merge-patch+json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + target, data, headers, method=method)
        return urllib.request.urlopen(request, context=self.tls)

    def call(self, method: str, target: str, body: Object | None = None) -> Object:
        with self.open(method, target, body) as response:
            return json.load(response)

    def apply(self, kind: str, item: Object) -> None:
        target = path(kind, item["metadata"].get("namespace", ""), item["metadata"]["name"])
        self.call("PATCH", f"{target}?fieldManager=test&force=true", item)

    def all(self, kind: str, namespace: str = "") -> list[Object]:
        """The objects of a kind, by name. They may lag behind the API server for a moment."""
        items = sorted(self.copy_of(kind).items())
        return [item for (space, _), item in items if namespace in ("", space)]

    def get(self, kind: str, namespace: str, name: str) -> Object | None:
        return self.copy_of(kind).get((namespace, name))

    def data(self, kind: str, namespace: str, name: str) -> dict[str, str] | None:
        """The content of a Secret or a ConfigMap."""
        if not (item := self.get(kind, namespace, name)):
            return None
        data = item.get("data", {})
        if kind == "configmaps":
            return data
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def listen(self, kind: str, listener: Callable[[Object], None]) -> None:
        """Calls `listener` with each new version of an object, including its last one."""
        self.listeners[kind] = listener
        self.copy_of(kind)

    def copy_of(self, kind: str) -> dict[tuple[str, str], Object]:
        with self.lock:
            if kind not in self.watched:
                background(self.watch, kind, self.fetch(kind))
            return self.watched[kind]

    def fetch(self, kind: str) -> str:
        """Copies all objects of a kind, and returns their version."""
        listed = self.call("GET", path(kind))
        self.watched[kind] = {key_of(item): item for item in listed["items"]}
        return listed["metadata"]["resourceVersion"]

    def watch(self, kind: str, version: str) -> None:
        # The API server ends a watch now and then, finds its version too old, or is down.
        while True:
            with contextlib.suppress(OSError, HTTPException):
                self.follow(kind, version)
            time.sleep(WATCH_PAUSE_SECONDS)
            with contextlib.suppress(OSError, HTTPException):
                version = self.fetch(kind)

    def follow(self, kind: str, version: str) -> None:
        with self.open("GET", f"{path(kind)}?watch=true&resourceVersion={version}") as lines:
            for event in map(json.loads, lines):
                if event["type"] == "ERROR":
                    return
                item = event["object"]
                # Readers keep the dictionary that they got, so it must not change.
                items = {**self.watched[kind], key_of(item): item}
                if event["type"] == "DELETED":
                    del items[key_of(item)]
                self.watched[kind] = items
                if listener := self.listeners.get(kind):
                    listener(item)


def key_of(item: Object) -> tuple[str, str]:
    return item["metadata"].get("namespace", ""), item["metadata"]["name"]

"""Runs the pods that the scheduler has placed, and provides their volumes."""

import contextlib
import itertools
import shutil
import signal
import subprocess
import time
import urllib.error
import urllib.request

from . import network
from .api import Api, Object, path, port_number
from .container import CLAIMS, Container, Missing
from .system import FOLDER, background

TICK_SECONDS = 0.2
RESTART_PAUSE_SECONDS = 2


class Kubelet:
    def __init__(self, api: Api, programs: dict[str, str]) -> None:
        """`programs` has a program for each image, by its name with or without the tag."""
        self.api = api
        self.programs = programs
        # What `kubectl describe` would show as a warning: crashes, failed hooks and probes.
        self.warnings: list[str] = []

    def run(self) -> None:
        known = set()
        numbers = itertools.count()
        while True:
            for claim in self.api.all("persistentvolumeclaims"):
                if claim["metadata"]["uid"] not in known:
                    known.add(claim["metadata"]["uid"])
                    self.provide(claim)
            for pod in self.api.all("pods"):
                if "nodeName" in pod["spec"] and pod["metadata"]["uid"] not in known:
                    known.add(pod["metadata"]["uid"])
                    background(self.run_pod, pod, next(numbers))
            claims = [claim["metadata"]["uid"] for claim in self.api.all("persistentvolumeclaims")]
            for folder in CLAIMS.glob("*"):
                if folder.name not in claims:
                    shutil.rmtree(folder)
            time.sleep(TICK_SECONDS)

    def provide(self, claim: Object) -> None:
        uid = claim["metadata"]["uid"]
        spec = {
            "accessModes": claim["spec"]["accessModes"],
            "capacity": claim["spec"]["resources"]["requests"],
            "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
            "hostPath": {"path": str(CLAIMS / uid)},
        }
        self.api.call("POST", path("persistentvolumes"), {"metadata": {"name": uid}, "spec": spec})

    def run_pod(self, pod: Object, number: int) -> None:
        folder = FOLDER / "pods" / pod["metadata"]["uid"]
        folder.mkdir(parents=True)
        address = network.connect(f"{folder}/net", number)
        Pod(self, Container(self.api, pod, address, folder)).run()
        network.disconnect(f"{folder}/net", number)
        shutil.rmtree(folder)


class Probe:
    def __init__(self, container: Container, kind: str) -> None:
        self.container = container
        self.spec = container.spec.get(kind)
        self.due = 0.0
        self.failures = 0
        self.has_passed = self.spec is None

    def ask(self) -> None:
        if self.spec is None or time.monotonic() < self.due:
            return
        self.due = time.monotonic() + self.spec["periodSeconds"]
        request = self.spec["httpGet"]
        port = port_number(self.container.pod, request["port"])
        url = f"http://{self.container.address}:{port}{request['path']}"
        try:
            urllib.request.urlopen(url, timeout=self.spec["timeoutSeconds"]).close()
            self.failures = 0
            self.has_passed = True
        except OSError:
            self.failures += 1

    def has_failed(self) -> bool:
        return self.spec is not None and self.failures >= self.spec["failureThreshold"]


class Pod:
    def __init__(self, kubelet: Kubelet, container: Container) -> None:
        self.kubelet = kubelet
        self.api = kubelet.api
        self.container = container
        self.uid = container.pod["metadata"]["uid"]
        self.path = path("pods", container.namespace, container.name)
        self.reported: tuple[str, bool] | None = None

    def run(self) -> None:
        image = self.container.spec["image"]
        programs = self.kubelet.programs
        program = programs.get(image) or programs[image.partition(":")[0]]
        while self.grace_seconds() is None:
            try:
                self.container.write_files()
                self.supervise(self.container.start(program))
            except (Missing, urllib.error.HTTPError):
                self.report("Pending", is_ready=False)
                time.sleep(TICK_SECONDS)
        # It may be gone already.
        with contextlib.suppress(urllib.error.HTTPError):
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
            self.api.call("DELETE", self.path, options)

    def grace_seconds(self) -> int | None:
        """None until the pod is deleted."""
        pod = self.api.get("pods", self.container.namespace, self.container.name)
        if not pod or pod["metadata"]["uid"] != self.uid:
            return 0
        return pod["metadata"].get("deletionGracePeriodSeconds")

    def supervise(self, process: subprocess.Popen[bytes]) -> None:
        readiness = Probe(self.container, "readinessProbe")
        liveness = Probe(self.container, "livenessProbe")
        stopper = None
        while process.poll() is None:
            if not stopper and (grace_seconds := self.grace_seconds()) is not None:
                stopper = background(self.stop, process, grace_seconds)
            # A running pod keeps its files when their source is deleted.
            with contextlib.suppress(Missing):
                self.container.write_files()
            readiness.ask()
            self.report("Running", readiness.has_passed and not readiness.has_failed())
            liveness.ask()
            if liveness.has_failed() and not stopper:
                self.warn("failed its liveness probe")
                process.kill()
            time.sleep(TICK_SECONDS)
        # A program that has only just started has no handler for the signal yet.
        if process.returncode not in (0, -signal.SIGTERM) or not stopper:
            self.warn(f"ended with status {process.returncode}")
        if stopper:
            stopper.join()
        else:
            self.report("Running", is_ready=False)
            time.sleep(RESTART_PAUSE_SECONDS)

    def stop(self, process: subprocess.Popen[bytes], grace_seconds: int) -> None:
        """preStop, then SIGTERM, and SIGKILL when the grace period is over."""
        deadline = time.monotonic() + grace_seconds
        hook = self.container.spec.get("lifecycle", {}).get("preStop", {})
        try:
            time.sleep(hook.get("sleep", {}).get("seconds", 0))
            if "exec" in hook:
                status = self.container.execute(hook["exec"]["command"]).wait(grace_seconds)
                if status != 0:
                    self.warn(f"has a preStop that ended with status {status}")
            process.terminate()
            process.wait(deadline - time.monotonic())
        except subprocess.TimeoutExpired:
            process.kill()

    def warn(self, text: str) -> None:
        self.kubelet.warnings.append(f"{self.container.log.name} {text}")

    def report(self, phase: str, is_ready: bool) -> None:
        if self.reported == (phase, is_ready):
            return
        now = time.strftime("%FT%TZ", time.gmtime())
        status: Object = {
            "phase": phase,
            "podIP": self.container.address,
            "podIPs": [{"ip": self.container.address}],
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}],
        }
        if phase == "Running":
            name = self.container.spec["name"]
            status["containerStatuses"] = [
                {"name": name, "ready": is_ready, "state": {"running": {}}}
            ]
        # The pod may be gone. With the uid, the change cannot hit its successor.
        with contextlib.suppress(urllib.error.HTTPError):
            change = {"metadata": {"uid": self.uid}, "status": status}
            self.api.call("PATCH", f"{self.path}/status", change)
            self.reported = phase, is_ready

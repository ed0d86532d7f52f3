"""Notices crashed containers and failed hooks, and keeps the logs of deleted pods."""

import contextlib
import signal
import time

from .api import Api, Object
from .system import FOLDER, LOGS, background

# A program that has only just started has no handler for the signal yet.
CLEAN_EXIT_CODES = (0, 128 + signal.SIGTERM)
PAUSE_SECONDS = 0.5


class Observer:
    def __init__(self, api: Api) -> None:
        self.warnings: list[str] = []
        self.seen: set[str] = set()
        api.listen("pods", self.on_pod)
        api.listen("events", self.on_event)
        background(keep_logs)

    def on_pod(self, pod: Object) -> None:
        metadata = pod["metadata"]
        for status in pod["status"].get("containerStatuses", []):
            for state in status["state"], status.get("lastState", {}):
                end = state.get("terminated", {})
                # Without an ID, the kubelet reports a container that it has already removed.
                if "containerID" in end and not is_expected(pod, end):
                    text = f"ended with status {end['exitCode']} ({end.get('reason')})"
                    self.warn(end["containerID"], metadata, text)

    def on_event(self, event: Object) -> None:
        message = event.get("message", "")
        if event.get("reason") == "FailedPreStopHook":
            self.warn(event["metadata"]["uid"], event["involvedObject"], "has a failed preStop")
        elif "failed liveness probe" in message:
            self.warn(
                event["metadata"]["uid"], event["involvedObject"], "failed its liveness probe"
            )

    def warn(self, key: str, pod: Object, text: str) -> None:
        if key not in self.seen:
            self.seen.add(key)
            self.warnings.append(f"{pod['namespace']}/{pod['name']} {text}")


def is_expected(pod: Object, end: Object) -> bool:
    may_end = "deletionTimestamp" in pod["metadata"] or pod["spec"]["restartPolicy"] == "Never"
    return may_end and end["exitCode"] in CLEAN_EXIT_CODES


def keep_logs() -> None:
    """A kubelet deletes a pod's logs with the pod, but a hard link stays."""
    (LOGS / "pods").mkdir(exist_ok=True)
    while True:
        with contextlib.suppress(FileNotFoundError):
            for log in FOLDER.glob("machine-?/log/pods/*/*/*.log"):
                with contextlib.suppress(FileExistsError):
                    (LOGS / "pods" / f"{log.parents[1].name}_{log.name}").hardlink_to(log)
        time.sleep(PAUSE_SECONDS)


def log_of(pod: Object) -> str:
    """The output of all containers that a pod has had, even after its deletion."""
    logs = sorted(LOGS.glob(f"pods/*_{pod['metadata']['uid']}_*"))
    return "".join(log.read_text(errors="replace") for log in logs)

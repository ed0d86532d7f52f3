"""Mistakes and failures in the first example of the guide for Kubernetes."""

import json
import re
import time

from plane import cluster
from plane.api import Object
from plane.observer import log_of
from plane.system import FOLDER, shell, wait
from production import LOGIN, TENANTS, follow, maintenance
from release import Release, is_ready
from strict import under_strict_load

# Even after an early cut they take about 130 MiB of each head, which may use half of the limit.
LARGE_SERIES = 900_000
LOW_MEMORY_LIMIT = "192Mi"
# Longer than a pod that looks healthy needs to become available.
WATCH_SECONDS = 90
# The liveness probe's minute and its grace period, and far less than the pod's 15 minutes.
RESTART_SECONDS_MAX = 240


def memory_limit(limit: str) -> Object:
    return {"hashrings": {"default": {"resources": {"limits": {"memory": limit}}}}}


def fill_head(release: Release) -> None:
    login = FOLDER / "bench-login.yml"
    token = release.credentials()["prometheus-token"]
    login.write_text(json.dumps({"authorization": {"credentials": token}}))
    shell(
        f"{release.program} bench write --url=http://{release.address()}:19291/api/v1/receive"
        f" --http.config.file={login} --series={LARGE_SERIES} --interval-ms=3600000"
        " --concurrency=2 --duration=10m"
    )


def low_memory(release: Release) -> None:
    fill_head(release)
    others = release.uids()
    old = others.pop("granary-2")
    with under_strict_load(release, TENANTS):
        shell(release.helm(), json.dumps(release.values | memory_limit(LOW_MEMORY_LIMIT)))
        wait("the first pod is replaced", lambda: release.uids().get("granary-2", old) != old)
        time.sleep(WATCH_SECONDS)
        assert others.items() <= release.uids().items(), "the rollout has stopped a second pod"
        pod = release.pods()["granary-2"]
        assert not is_ready(pod), "the head fits the limit"
        cause = wait(
            "the log names the cause",
            lambda: re.search(r"level=(warn|error).*memory.*", log_of(pod)),
        )
        print(f"   granary-2: {cause[0]}")
        release.upgrade({})
    release.check_members()


def hung_node(release: Release) -> None:
    def restarts() -> int:
        return release.pods()["granary-1"]["status"]["containerStatuses"][0]["restartCount"]

    before = restarts()
    began = time.monotonic()
    cluster.signal(release.pods()["granary-1"], "SIGSTOP")
    wait("the node is restarted", lambda: restarts() > before, 1, RESTART_SECONDS_MAX)
    print(f"   restarted after {time.monotonic() - began:.0f} s")
    release.settle()
    release.check_members()


def skipped_drain(release: Release) -> None:
    """Without its RoleBinding, a pod cannot tell a scale-down from a restart."""
    release.upgrade({"hashrings": {"default": {"replicas": 4}}})
    pod = release.pods()["granary-3"]
    release.kubectl("delete rolebinding granary")
    release.kubectl("scale statefulset/granary --replicas=3")
    release.settle()
    cause = re.search(r"(no|without a) drain.*", log_of(pod))
    # The guide's remedy: scaling up brings the pod back, and then it can drain.
    release.upgrade({}, "--force-conflicts")
    release.upgrade({"hashrings": {"default": {"replicas": 3}}})
    release.check_members()
    assert cause, f"the log does not explain it: {log_of(pod)[-1000:]}"
    print(f"   granary-3: {cause[0]}")


def lost_volumes(release: Release) -> None:
    members = release.admin("status")["cluster"]["members"]
    ids = {member["name"]: member["id"] for member in members}
    stop, recover, start, remove = maintenance("Recover from the loss of most volumes")
    follow(stop + recover)
    listing = follow(start)
    for number in 1, 2:
        lost = ids[f"granary-{number}"]
        assert lost in listing, f"{lost} is not in {listing}"
        remove = remove.replace(f"ID-{number}", lost)
    follow(f"login={LOGIN}\n{remove}")
    release.settle()
    release.check_members()
    members = release.admin("status")["cluster"]["members"]
    assert ids["granary-0"] in [member["id"] for member in members], members
    wait("responses are complete", lambda: release.by_tenant("count by (tenant_id) (one)"), 1)
    with under_strict_load(release, TENANTS):
        pass

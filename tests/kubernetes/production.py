"""Routine work on the first example of the guide for Kubernetes, under strict load."""

import json
import os
import re
import secrets
import time

import guide
from plane import cluster
from plane.system import FOLDER, REPOSITORY, background, shell, wait
from release import Release
from strict import under_strict_load

TENANTS = ["team-a", "team-b"]
LOGIN = "--http.config.file=/etc/granary/login.yml"
# Longer than a DNS cache keeps the address of the evicted pod.
MAINTENANCE_SECONDS = 35
ROLLOUTS = int(os.environ.get("ROLLOUTS", "2"))
WORK = FOLDER / "control-plane/work"
# Smaller pods, because all machines share the test's machine, and a rule to backfill.
MORE_VALUES = """
resources: {requests: {cpu: 50m, memory: 128Mi}, limits: {memory: 1Gi}}
persistence: {size: 2Gi}
extraArgs: [--tsdb.wal-segment-size=4MiB]
rules: {tenants: {team-a: {one: {groups: [{name: one, rules: [{record: one, expr: vector(1)}]}]}}}}
"""


def maintenance(heading: str) -> list[str]:
    return guide.blocks("maintain-on-kubernetes.md", heading)


def follow(commands: str) -> str:
    return shell(f"cd {WORK}\n{commands}")


def install(release: Release) -> None:
    WORK.mkdir()
    (WORK / "deploy").symlink_to(REPOSITORY / "deploy")
    start_bucket()
    [commands] = guide.blocks("run-on-kubernetes.md", "Run on Kubernetes")
    [image] = re.findall(r"docker push (\S+)", commands)
    cluster.run("tag", f"{cluster.IMAGE} {image}")
    commands = re.sub(r"(?m)^docker .*\n", "", commands)
    follow(commands.replace("\nEND\n", f"{MORE_VALUES}END\n"))
    release.values_file = str(WORK / "values.yaml")
    release.settle()
    release.check_members()


def start_bucket() -> None:
    """Outside the machines, as a cloud's object storage is. It ends with the cluster."""
    password = secrets.token_hex()
    (WORK / "minio/granary").mkdir(parents=True)
    address = f"{cluster.HOST}:9000"
    config = {"bucket": "granary", "endpoint": address, "insecure": True}
    config |= {"access_key": "granary", "secret_key": password}
    (WORK / "bucket.yml").write_text(json.dumps({"type": "S3", "config": config}))
    variables = f"MINIO_ROOT_USER=granary MINIO_ROOT_PASSWORD={password} HOME={WORK}"
    variables += " MINIO_UPDATE=off MINIO_BROWSER=off"
    cluster.run("start", f"env {variables} minio server --address={address} {WORK}/minio")
    wait("MinIO is ready", lambda: shell(f"curl -sSfi http://{address}/minio/health/cluster"))


def restart(release: Release) -> None:
    old = set(release.uids().values())
    release.kubectl("rollout restart statefulset")
    release.settle()
    assert not old & set(release.uids().values()), "a pod was not replaced"


def rollouts(release: Release) -> None:
    """With a second hashring, so that two pods restart at once, as in an upgrade."""
    release.upgrade({"hashrings": {"hashring-0": {"replicas": 3, "tenants": ["team-b"]}}})
    with under_strict_load(release, TENANTS):
        for number in range(1, ROLLOUTS + 1):
            began = time.monotonic()
            restart(release)
            print(f"   rollout {number} of {ROLLOUTS} took {time.monotonic() - began:.0f} s")
    release.check_members()


def drain(release: Release) -> None:
    [commands] = maintenance("Drain a machine")
    assert "# Do the maintenance." in commands
    commands = commands.replace("# Do the maintenance.", f"sleep {MAINTENANCE_SECONDS}")
    old = set(release.uids().values())
    with under_strict_load(release, TENANTS):
        for machine in release.api.all("nodes"):
            follow(commands.replace(cluster.FIRST_MACHINE, machine["metadata"]["name"]))
        release.settle()
    assert not old & set(release.uids().values()), "a pod was not evicted"
    release.check_members()


def rotate_secret(release: Release) -> None:
    """Open connections would hide a wrong step, so the pods keep restarting meanwhile."""
    [commands] = maintenance("Rotate the cluster secret")
    old = release.credentials()["secret"]
    with under_strict_load(release, TENANTS):
        rotation = background(follow, commands)
        while rotation.is_alive():
            restart(release)
    new = release.credentials()["secret"]
    assert len(new.split()) == 1 and old.strip() not in new, "the old secret is still valid"
    release.upgrade({})
    assert release.credentials()["secret"] == new, "an upgrade has changed the secret"
    release.check_members()
    check_lost_secret(release, new)


def check_lost_secret(release: Release, secret: str) -> None:
    """A token is rotated by deleting its key. For the secret, that must be refused."""
    patch = f"kubectl patch -n {release.namespace} secret/granary-cluster --patch-file=/dev/stdin"
    shell(patch, json.dumps({"data": {"secret": None}}))
    try:
        assert "rotate it in three steps" in release.refusal({})
    finally:
        shell(patch, json.dumps({"stringData": {"secret": secret}}))


def bucket_commands(release: Release) -> None:
    """They need the pod's bucket, and temporary files despite its read-only root."""
    [list_blocks] = maintenance("Run a command in a pod")
    granary = "kubectl exec -i granary-0 -- granary"
    start = int(time.time()) - 6 * 3600
    follow(f"echo 'imported 1 {start}' | {granary} import --tenant=team-b -")
    assert "team-b" in follow(list_blocks)
    backfill = f"{granary} rules backfill --tenant=team-a --start={start} --end={start + 600}"
    # The command knows a group only after its first evaluation.
    wait("the rule is filled", lambda: follow(f"{backfill} {LOGIN}"), pause_seconds=2)
    assert "team-a" in follow(list_blocks)
    query = 'count by (tenant_id) (last_over_time({__name__=~"imported|one"}[2h] offset 5h))'
    expected = dict.fromkeys(TENANTS, 1)
    wait("queries find both", lambda: release.by_tenant(query) == expected, pause_seconds=2)

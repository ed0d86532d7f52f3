"""The check of the plain manifest: it updates the one of the last release."""

import json
import os

import yaml

from load import under_load
from plane import cluster
from plane.system import shell, wait
from release import Release

RELEASE = "a5d9c77"
IMAGE_BEFORE = "granary:before"
MANIFEST = "deploy/kubernetes/granary.yaml"
# The guide says to look at these. The test has one small machine.
SMALL = "s/cpu: 500m/cpu: 50m/; s/memory: 4Gi/memory: 512Mi/; s/minDomains: 3/minDomains: 1/"
SEGMENTS = "s/args: .*/args: [node, --tsdb.wal-segment-size=4MiB]/"


def update(example: Release) -> None:
    release = Release(example.api, example.program, "plain")
    shell(
        f"""kubectl create namespace plain
        kubectl label namespace plain pod-security.kubernetes.io/enforce=restricted
        git show {RELEASE}:deploy/kubernetes/make-secret | bash | kubectl create -n plain -f -"""
    )
    add_bucket(release)
    before = os.path.realpath(os.environ.get("RELEASED_GRANARY", release.program))
    cluster.run("build", f"{IMAGE_BEFORE} {before}")
    old = shell(f"git show {RELEASE}:{MANIFEST}").replace("granary:0.1.0", IMAGE_BEFORE)
    apply(release, old)
    uids = set(release.uids().values())
    with under_load(release):
        apply(release, shell(f"cat {MANIFEST}"))
    assert not uids & set(release.uids().values()), "a pod was not replaced"
    for number in 4, 3:
        with under_load(release):
            release.kubectl(f"scale statefulset/granary --replicas={number}")
            release.settle()
    release.check_members()
    hand_over(release)
    new_credentials(release)


def new_credentials(release: Release) -> None:
    """Today's make-secret has a password for the page. The nodes' secret must stay."""
    made = yaml.safe_load(shell("deploy/kubernetes/make-secret a"))["stringData"]
    change = json.dumps({"stringData": {**made, "secret": release.credentials()["secret"]}})
    shell("kubectl patch -n plain secret/granary-cluster --patch-file=/dev/stdin", change)
    page = f"curl -sSf -u ops:{made['ops-password']} http://{release.address()}:10902/graph"
    wait("the page opens", lambda: "<html" in shell(page), pause_seconds=1)


def add_bucket(release: Release) -> None:
    """The example's bucket, under a prefix of its own."""
    password = (release.api.data("secrets", "granary", "minio") or {})["password"]
    config = {"bucket": "granary", "endpoint": "minio.granary:9000", "insecure": True}
    config |= {"access_key": "granary", "secret_key": password}
    shell(
        f"kubectl create secret generic -n {release.namespace} granary-bucket"
        " --from-file=bucket.yml=/dev/stdin",
        json.dumps({"type": "S3", "config": config, "prefix": release.namespace}),
    )


def apply(release: Release, manifest: str) -> None:
    shell(f"sed '{SMALL}; {SEGMENTS}' | kubectl apply -n plain -f -", manifest)
    release.settle()


def hand_over(release: Release) -> None:
    release.values = {"persistence": {"size": "50Gi"}, "hashrings": {"hashring-0": None}}
    assert "Set credentials.existingSecret=granary-cluster" in release.refusal({})
    before = release.credentials()
    with under_load(release):
        change = {"credentials": {"existingSecret": "granary-cluster"}}
        release.upgrade(change, "--take-ownership --force-conflicts")
    assert release.credentials() == before
    shell(
        "deploy/kubernetes/make-secret | sed s/granary-cluster/new/ | kubectl create -n plain -f -"
    )
    assert "Copy the key secret" in release.refusal({"credentials": {"existingSecret": "new"}})

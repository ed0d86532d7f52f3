"""What happens to the pods, and what must hold. `pods` starts this in namespaces of its own."""

import contextlib
import pathlib
import shutil
import sys
import time

import client
import load
import network
from manifest import Manifest

MANIFEST = pathlib.Path(__file__).parents[2] / "deploy/kubernetes/granary.yaml"
DIRECTORY = pathlib.Path("/media")
# Stands for preStop: a pod that is deleted gets no new writes, and ends when the old ones are done.
LEAVE_SECONDS = 1
TARGETS = {"cluster": 3, "a": 1, "b": 1}
# Pods beyond those of the manifest.
ADDED = 2


def founding(nodes):
    for node in nodes:
        node.start()
    for node in nodes:
        node.wait_ready()


def tenants(nodes):
    now_ms = time.time_ns() // 1_000_000
    for tenant, targets in TARGETS.items():
        up = [{"__name__": "up", "instance": str(target)} for target in range(targets)]
        nodes[0].write(tenant, up, now_ms, 1)
    check_counts(nodes[-1])


def check_counts(node):
    answer = node.query("count (up) by (tenant_id)")
    counts = {series["metric"]["tenant_id"]: int(series["value"][1]) for series in answer}
    assert counts == TARGETS, f"{node.name} counts {counts} instead of {TARGETS}"


def rolling_update(nodes):
    with under_load(nodes) as writes:
        for node in reversed(nodes):
            leave(node, writes)
            node.start()
            node.wait_ready()
            writes.add(node)


def lost_volume(nodes):
    with under_load(nodes) as writes:
        leave(nodes[0], writes)
        shutil.rmtree(nodes[0].volume)
        nodes[0].start()
        nodes[0].wait_ready()


def scaling(nodes):
    added = [nodes[0].sibling(len(nodes) + number) for number in range(ADDED)]
    with under_load(nodes) as writes:
        for node in added:
            node.start()
        for node in added:
            node.wait_ready()
            writes.add(node)
        time.sleep(LEAVE_SECONDS)
        # Kubernetes removes the pods with the highest numbers.
        for node in reversed(added):
            writes.remove(node)
            nodes[0].drain(node.name)
            node.stop()


def discovery(nodes):
    service = nodes[0].manifest.headless_service
    seeds = [
        f"dns+{service}:{nodes[0].manifest.container_port('grpc')}",
        f"dnssrv+_grpc._tcp.{service}.{network.NAMESPACE}",
        f"dnssrvnoa+_grpc._tcp.absent,dnssrvnoa+_grpc._tcp.{service}",
    ]
    tenants(nodes)
    for ordinal, seed in enumerate(seeds, len(nodes) + ADDED):
        node = nodes[0].sibling(ordinal)
        nodes.append(node)
        node.start(seed)
        node.wait_ready()
        check_counts(node)
    assert "seed dnssrvnoa+_grpc._tcp.absent names no node" in nodes[-1].log.read_text()


def leave(node, writes):
    writes.remove(node)
    time.sleep(LEAVE_SECONDS)
    node.stop()


@contextlib.contextmanager
def under_load(nodes):
    """Meanwhile no write is refused, and in the end no acknowledged sample is missing."""
    writes = load.Load(nodes)
    yield writes
    time.sleep(LEAVE_SECONDS)
    writes.finish()
    samples = sum(map(len, writes.acknowledged.values()))
    print(f"   {samples} writes acknowledged, {len(writes.refused)} refused")
    assert not writes.refused, f"refused: {writes.refused[:3]}"
    for node in nodes:
        missing = writes.missing_on(node)
        assert not missing, f"{node.name} lacks {len(missing)} of {samples}: {missing[:3]}"


CHECKS = {
    "three pods found a cluster": founding,
    "another pod counts what three tenants wrote": tenants,
    "a rolling update with new addresses refuses no write": rolling_update,
    "an empty volume takes the place of a lost one": lost_volume,
    "two pods are added, drained and removed": scaling,
    "pods join by dns+, dnssrv+ and dnssrvnoa+": discovery,
}


def main():
    network.run(f"mount -t tmpfs tmpfs {DIRECTORY}")
    manifest = Manifest(MANIFEST)
    cluster = network.Network(DIRECTORY, manifest)
    nodes = [
        network.Pod(cluster, manifest, ordinal, sys.argv[1])
        for ordinal in range(manifest.replicas)
    ]
    for passed, (name, check) in enumerate(CHECKS.items()):
        began = time.monotonic()
        try:
            check(nodes)
        except (AssertionError, OSError, client.Refused) as error:
            for node in nodes:
                node.show_log()
            print(f"FAILED: {name}: {error}", file=sys.stderr)
            # The checks after it build on this one.
            print(f"{passed} passed, 1 failed")
            sys.exit(1)
        print(f"ok {name} ({time.monotonic() - began:.1f} s)", flush=True)
    print(f"{len(CHECKS)} passed, 0 failed")


main()

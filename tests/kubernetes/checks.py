"""The checks in their order."""

from collections.abc import Callable
from typing import NamedTuple

import accidents
import changes
import example
import manifest
import pod_tokens
import production
import released
import rule_objects
from release import Release

# Each form includes the shorter ones.
SHORT, NIGHTLY, LONG = range(3)


class Check(NamedTuple):
    claim: str
    run: Callable[[Release], None]
    form: int = SHORT
    # Parts of the observer's warnings that this check provokes. Any other warning fails it.
    warnings: tuple[str, ...] = ()


class Suite(NamedTuple):
    """It has a cluster of its own. The first check installs, and each one starts from the last."""

    machines: int
    checks: list[Check]


KIND = [
    Check("the example installs, and prints its three tenants", example.install),
    Check("pods reach only the ports and the objects that they need", example.policies),
    Check("commands in a pod log in through the environment", example.commands),
    Check("upgrades that cannot work fail with their remedy", changes.refusals),
    Check("an upgrade stops no pod while another one is down", changes.one_pod_down, NIGHTLY),
    Check("a pod restarts after a machine is added", changes.new_machine, NIGHTLY),
    Check(
        "an upgrade stops no pod that a required spread would strand",
        changes.required_spread,
        NIGHTLY,
    ),
    Check("tenants write through an nginx each", example.nginx, LONG),
    Check("the values move a tenant, and restart no pod", changes.move_tenant, NIGHTLY),
    Check(
        "a pod's token writes to the tenant of its namespace only", pod_tokens.own_tenant, NIGHTLY
    ),
    Check("an upgrade replaces all pods", changes.upgrade, NIGHTLY),
    Check("3 -> 7 -> 3 by helm upgrade", changes.scale_by_helm, LONG),
    Check("3 -> 5 -> 3 by kubectl scale", changes.scale_by_kubectl, NIGHTLY),
    Check("one pod at a time is evicted", changes.evict, NIGHTLY),
    Check("an empty volume takes the place of a lost one", changes.lose_volume, LONG),
    Check("an upgrade scales down at the same time", changes.upgrade_and_scale, LONG),
    Check("query nodes come and go", changes.query_nodes, LONG),
    Check("two tenants swap their hashrings", changes.move_back, LONG),
    # Without its Role, a preStop cannot call the API server, and says so.
    Check(
        "credentials and samples outlast helm uninstall",
        changes.reinstall,
        LONG,
        warnings=("preStop",),
    ),
    Check("a rollout on emptyDir", changes.empty_dir, LONG),
    Check("a hashring gets more copies as the error says", changes.more_copies, LONG),
    Check("a hashring is removed as the error says", changes.remove_hashring, LONG),
    Check("a prefix, an Ingress, Grafana's objects and the notes", changes.add_ons, LONG),
    Check("the plain manifest updates that of the last release", manifest.update, LONG),
    Check("pods join by dns+, dnssrv+ and dnssrvnoa+", changes.discovery, NIGHTLY),
    Check("a release of an earlier chart upgrades", released.upgrade, LONG),
]

PRODUCTION = [
    Check("the guide's first example installs on three machines", production.install, NIGHTLY),
    Check("a drain of each machine fails no request", production.drain, NIGHTLY),
    Check("a rotation of the secret fails no request", production.rotate_secret, NIGHTLY),
    Check("import, backfill and bucket ls work in a pod", production.bucket_commands, NIGHTLY),
    Check(
        "a hung node is restarted", accidents.hung_node, NIGHTLY, warnings=("granary/granary-1 ",)
    ),
    Check(
        "the log explains a skipped drain",
        accidents.skipped_drain,
        NIGHTLY,
        warnings=("granary-3 has a failed preStop",),
    ),
    Check("the recipe recovers from the loss of most volumes", accidents.lost_volumes, NIGHTLY),
    Check(
        "a memory limit that is too low stops one pod",
        accidents.low_memory,
        NIGHTLY,
        warnings=("granary/granary-2 ",),
    ),
    Check("rollouts fail no request", production.rollouts, NIGHTLY),
]

RULES = [
    Check("the values load the guide's PrometheusRule", rule_objects.install, NIGHTLY),
    Check("the objects of kube-prometheus run unchanged", rule_objects.kube_prometheus, NIGHTLY),
    Check("an alert on absence waits for its new input", rule_objects.new_input, NIGHTLY),
    Check("an invalid object keeps its rules, and says why", rule_objects.refusals, NIGHTLY),
    Check(
        "objects lose no evaluation to edits, restarts and the API server",
        rule_objects.continuity,
        NIGHTLY,
        warnings=("granary/granary-1 ended with status 137",),
    ),
    Check("2,000 idle objects cost few requests", rule_objects.many, NIGHTLY),
    Check("the groups of objects go with the value", rule_objects.turn_off, NIGHTLY),
]

SUITES = {"kind": Suite(1, KIND), "production": Suite(3, PRODUCTION), "rules": Suite(1, RULES)}

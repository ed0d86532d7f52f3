"""Checks that a release of the chart of 0.3 upgrades once its values choose a spread."""

import json

from load import under_load
from manifest import add_bucket
from plane import cluster
from plane.api import Object
from plane.system import FOLDER, attempt, shell, wait
from release import CHART, Release

RELEASE = "0f7d066"
# Its chart's default. Only the chart is old, not the program.
IMAGE = "granary:0.1.0"


def upgrade(example: Release) -> None:
    release = Release(example.api, example.program, "released")
    release.values = {
        "hashrings": {"hashring-0": None},
        "resources": {"requests": {"cpu": "10m"}},
        "podMonitor": {"enabled": False},
    }
    shell("kubectl create namespace released")
    add_bucket(release)
    cluster.run("tag", f"{cluster.IMAGE} {IMAGE}")
    (FOLDER / RELEASE).mkdir()
    shell(f"git archive {RELEASE} {CHART} | tar -x -C {FOLDER / RELEASE}")
    old_chart = str(FOLDER / RELEASE / CHART)
    old_values = str(FOLDER / RELEASE / "values.yaml")
    shell(f"sed /^minDomains:/d {release.values_file} >{old_values}")
    install = release.helm().replace(CHART, old_chart).replace(release.values_file, old_values)
    shell(install, json.dumps(release.values))
    release.settle()
    # These values lack the keys that the chart has gained since.
    reuse = f"helm upgrade granary {CHART} -n released --reuse-values --dry-run=server"
    assert "minDomains is not set" in attempt(reuse).stderr
    shell(f"{reuse} --set minDomains=0")
    uids = set(release.uids().values())
    with under_load(release):
        notes = release.upgrade({})
    assert not uids & set(release.uids().values()), "a pod was not replaced"
    assert "Set minDomains=3" in notes, notes
    release.check_members()
    spread(release)


def spread(release: Release) -> None:
    """The cluster has one machine, so with minDomains only one pod of a hashring may run."""
    release.values["hashrings"]["spread"] = {"replicas": 3, "minDomains": 3}
    shell(release.helm(), json.dumps(release.values))

    def held_back() -> list[str]:
        return [name for name, pod in release.pods().items() if waits_for_a_machine(pod)]

    wait("two pods wait for other machines", lambda: len(held_back()) == 2)
    assert all(name.startswith("granary-spread-") for name in held_back()), held_back()


def waits_for_a_machine(pod: Object) -> bool:
    conditions = pod["status"].get("conditions", [])
    return any("topology spread" in entry.get("message", "") for entry in conditions)

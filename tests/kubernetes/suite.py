"""Runs checks in a cluster that is up: `cluster in DIR python3 suite.py GRANARY WORDS...`.

Each of the further arguments selects the first check that has it in its name.
"""

import subprocess
import sys
import time
import traceback

from checks import SUITES, Check
from plane import cluster
from plane.observer import Observer, log_of
from plane.system import attempt, crashes, wait
from release import Release

LOG_LINES_SHOWN = 8
RECOVERY_SECONDS_MAX = 60


def find(words: str) -> Check:
    return next(c for suite in SUITES.values() for c in suite.checks if words in c.claim)


def show_state(release: Release) -> None:
    for pod in release.api.all("pods"):
        lines = log_of(pod).splitlines()[-LOG_LINES_SHOWN:]
        print(f"-- the last lines of {pod['metadata']['name']}", *lines, sep="\n", file=sys.stderr)
    events = "kubectl get events -A --field-selector=type=Warning --sort-by=lastTimestamp"
    state = attempt(f"kubectl get pods -A -o wide; {events} | tail")
    print(state.stdout, *crashes, sep="\n", file=sys.stderr)


def passes(check: Check, release: Release, observer: Observer) -> bool:
    began = time.monotonic()
    observer.warnings.clear()
    try:
        check.run(release)
        others = [text for text in observer.warnings if not any(w in text for w in check.warnings)]
        assert not others, "pods have warnings"
        assert not crashes, "a part of the test has crashed"
    except (AssertionError, OSError, subprocess.TimeoutExpired):
        show_state(release)
        print(f"FAILED: {check.claim}", traceback.format_exc(), *observer.warnings, sep="\n")
        return False
    print(f"ok {check.claim} ({time.monotonic() - began:.1f} s)")
    return True


def can_go_on(release: Release) -> bool:
    try:
        wait("the pods have recovered", release.is_settled, 0.5, RECOVERY_SECONDS_MAX)
    except AssertionError:
        return False
    return bool(release.pods())


def play(checks: list[Check], release: Release) -> int:
    observer = Observer(release.api)
    outcomes = []
    for check in checks:
        outcomes.append(passes(check, release, observer))
        if not outcomes[-1] and (check is checks[-1] or not can_go_on(release)):
            break
    passed = outcomes.count(True)
    print(f"{passed} passed, {len(outcomes) - passed} failed, {len(checks) - len(outcomes)} left")
    return 0 if all(outcomes) else 1


if __name__ == "__main__":
    program, *names = sys.argv[1:]
    sys.exit(play([find(name) for name in names], Release(cluster.connect(), program, "granary")))

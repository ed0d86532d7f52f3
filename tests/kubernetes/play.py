"""Selects checks, and runs each of their suites in a new cluster."""

import argparse
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time

from checks import LONG, NIGHTLY, SHORT, SUITES, Suite

HERE = pathlib.Path(__file__).resolve().parent
LONG_SIZES = {"ROLLOUTS": "10", "API_OUTAGE_SECONDS": "600"}


def select(suite: Suite, options: argparse.Namespace) -> list[str]:
    """The claims of the wanted checks, after that of the install."""
    if options.words:
        wanted = [check for check in suite.checks if any(w in check.claim for w in options.words)]
    else:
        wanted = [check for check in suite.checks if check.form <= options.form]
    if wanted and wanted[0] != suite.checks[0]:
        wanted.insert(0, suite.checks[0])
    return [check.claim for check in wanted]


def passes(name: str, claims: list[str], options: argparse.Namespace) -> bool:
    began = time.monotonic()
    folder = tempfile.mkdtemp(prefix="granary-pods-")
    cluster = str(HERE / "cluster")
    try:
        up = [cluster, "up", folder, options.granary, str(SUITES[name].machines)]
        if subprocess.call(up) != 0:
            return False
        if options.release:
            [image] = options.release.glob("*-image-*.tar")
            [chart] = options.release.glob("*.tgz")
            subprocess.check_call([cluster, "load", folder, image])
            os.environ["RELEASED_CHART"] = str(chart.resolve())
        print(f"the cluster for {name} is ready ({time.monotonic() - began:.1f} s)")
        suite = [sys.executable, "-Bu", str(HERE / "suite.py"), options.granary, *claims]
        return subprocess.call([cluster, "in", folder, *suite]) == 0
    finally:
        subprocess.check_call([cluster, "down", folder])
        if options.logs:
            shutil.copytree(f"{folder}/logs", f"{options.logs}/{name}", dirs_exist_ok=True)
        shutil.rmtree(folder)


def main() -> int:
    parser = argparse.ArgumentParser(prog="pods")
    parser.set_defaults(form=SHORT)
    parser.add_argument("--nightly", dest="form", action="store_const", const=NIGHTLY)
    parser.add_argument("--long", dest="form", action="store_const", const=LONG)
    parser.add_argument("--logs", metavar="FOLDER", help="keep the logs of all programs there")
    parser.add_argument("--release", type=pathlib.Path, help="install its image and chart")
    parser.add_argument("granary", type=os.path.realpath)
    parser.add_argument("words", nargs="*", help="run the checks with one of these in their name")
    options = parser.parse_args()
    if options.form == LONG:
        os.environ.update(LONG_SIZES | dict(os.environ))
    selected = {name: select(suite, options) for name, suite in SUITES.items()}
    if not any(selected.values()):
        parser.error("no check has one of these words in its name")
    # The cluster must be stopped then, too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    outcomes = [passes(name, claims, options) for name, claims in selected.items() if claims]
    return 0 if all(outcomes) else 1


if __name__ == "__main__":
    sys.exit(main())

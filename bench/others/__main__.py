"""Runs the parts that are asked for, and prints one table."""

import argparse
import shutil
from pathlib import Path

from harness import GRANARY, running

from . import cold, endpoints, packed, reads, refresh, typical, writes
from .rivals import Programs
from .table import Table

PARTS = {
    "refresh-days": refresh.days,
    "refresh-month": refresh.month,
    "typical-hour": typical.part(typical.HOUR),
    "typical-days": typical.part(typical.DAYS),
    "typical-month": typical.part(typical.MONTH),
    "blocks": typical.blocks,
    "packed": packed.days,
    "weeks": reads.weeks,
    "weeks-wide": reads.weeks_wide,
    "hour": reads.hour,
    "cold": cold.month,
    "endpoints": endpoints.hour,
    "writes": writes.floats,
    "device": writes.device,
    "protocols": writes.protocols,
}
NEEDED_BY = {
    "victoria-metrics": PARTS.keys() - {"cold", "endpoints", "device", "protocols"},
    "prometheus": {"weeks", "weeks-wide", "hour", "endpoints", "protocols"},
    "thanos": {"cold", "endpoints"},
}


def main() -> None:
    """See the top."""
    parser = argparse.ArgumentParser(
        prog="bench/against-others",
        epilog="GRANARY and MINIO name these programs. REALDATA_DIR has the values of the typical load. "
               "PORT is the first of 300 ports.")
    parser.add_argument("directory", type=Path, help="for data and logs; later runs read the same data")
    for rival in NEEDED_BY:
        parser.add_argument(f"--{rival}", metavar="PROGRAM", default=rival, dest=rival)
    parser.add_argument("--victoria-metrics-cluster", metavar="DIRECTORY", default="",
                        help="with vmstorage, vminsert and vmselect, for the typical load")
    parser.add_argument("--before", metavar="PROGRAM", default="", help="another build of granary, for that load")
    parser.add_argument("--part", choices=PARTS, action="append", help="only this part; may be repeated")
    arguments = parser.parse_args()
    rivals = {rival: vars(arguments)[rival] for rival in NEEDED_BY}
    programs = Programs(rivals["victoria-metrics"], rivals["prometheus"], rivals["thanos"],
                        arguments.victoria_metrics_cluster, arguments.before)
    needed = (rivals[rival] for rival, parts in NEEDED_BY.items() if parts & set(arguments.part or PARTS))
    for program in (GRANARY, programs.before or GRANARY, *needed):
        if not shutil.which(program):
            parser.error(f"{program} is not a program")
    table = Table()
    for name in arguments.part or PARTS:
        directory = arguments.directory.absolute() / name
        directory.mkdir(parents=True, exist_ok=True)
        with running:
            PARTS[name](directory, programs, table)
    print(table)


main()

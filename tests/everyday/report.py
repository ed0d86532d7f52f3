"""The counts and failures of a run, and what went on at each time."""

import collections
import statistics
import time

from observations import Observations

# All other phases are planned work.
ACCIDENTS = {"kill a node", "replace a disk", "restart MinIO"}


class Report:
    def __init__(self, seen: Observations) -> None:
        self.seen = seen
        # By what was counted, and tenant.
        self.counts: collections.Counter[tuple[str, str]] = collections.Counter()
        # Measurements, of which the report shows the range and the median.
        self.figures: dict[tuple[str, str], list[float]] = collections.defaultdict(list)
        # The cases of each kind.
        self.failures: dict[str, list[str]] = {}

    def phase_at(self, moment: float) -> str:
        return next((it.name for it in reversed(self.seen.phases) if it.start <= moment), "start")

    def is_planned(self, moment: float) -> bool:
        return self.phase_at(moment) not in ACCIDENTS

    def is_interrupted(self, tenant: str, moment: float, recovery_seconds: float) -> bool:
        outages = (it for it in self.seen.outages if it.tenant == tenant)
        return any(it.start <= moment <= it.end + recovery_seconds for it in outages)

    def fail(self, kind: str, moment: float, text: str) -> None:
        when = f"{time.strftime('%T', time.gmtime(moment))} ({self.phase_at(moment)})"
        self.failures.setdefault(kind, []).append(f"{when} {text}")

    def text(self, examples_max: int | None) -> str:
        rows = collections.defaultdict(list)
        for (name, tenant), count in sorted(self.counts.items()):
            rows[name].append(f"{tenant} {count:,}")
        for (name, tenant), figures in sorted(self.figures.items()):
            spread = (min(figures), statistics.median(figures), max(figures))
            rows[name].append(f"{tenant} {'/'.join(f'{it:.3g}' for it in spread)}")
        lines = [f"{name:30}{', '.join(cells)}" for name, cells in rows.items()]
        for kind, cases in sorted(self.failures.items()):
            distinct = sorted(set(cases))
            lines.append(f"FAIL {kind}: {len(distinct)}")
            lines += [f"  {case[:400]}" for case in distinct[:examples_max]]
        return "\n".join([*lines, "the run failed" if self.failures else "the run passed", ""])

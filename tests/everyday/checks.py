"""Decides from the observations of a run whether it has passed. It does no I/O."""

import datetime
import re

import alerts
import values
from observations import HA_TENANTS, ORACLES, Observations
from report import Report

# For each tenant. A light run has at least twice as many.
COUNTS_PER_MINUTE_MIN = {
    "graph points": 200,
    "refreshes": 0.5,
    "samples points": 250,
    "record points": 4,
    "record points of the cut": 1,
    "joins": 0.5,
    "notifications": 0.3,
    "moments of firing": 0.3,
}
PAIR_COUNTS_PER_MINUTE_MIN = {"series counts": 20, "joins": 5}
OFF_SHARE_MAX = {"graph points": 0.02, "other record points": 0.05}


def judge(seen: Observations) -> Report:
    report = Report(seen)
    starts = {phase.name: phase.start for phase in seen.phases}
    last = max(starts.values(), default=0)
    for breakdown in seen.breakdowns:
        report.fail("failed step", breakdown.time, breakdown.text)
    for comparison in seen.comparisons:
        values.check(report, comparison)
    check_logs(report)
    if "end" not in starts:
        report.fail("compared too little", last, "the run did not reach its end")
        return report
    alerts.check(report, starts["quiet"], starts["audit"])
    check_histories(report, last)
    for tenant in ORACLES:
        check_counts(report, tenant, (starts["audit"] - starts["quiet"]) / 60, last)
    return report


def check_logs(report: Report) -> None:
    for node, line in report.seen.logs:
        if found := re.match(r"ts=(\S+) level=(\w+) (.*)", line):
            moment = datetime.datetime.fromisoformat(found[1]).timestamp()
            report.counts[f"log lines, {found[2]}", node] += 1
            if found[2] == "error" and report.is_planned(moment):
                report.fail("error during planned work", moment, f"{node}: {found[3]}")
        else:
            # A panic, or a format in which errors would go unnoticed.
            report.fail("unexpected output", 0, f"{node}: {line}")


def check_histories(report: Report, end: float) -> None:
    for history in report.seen.histories:
        if error := history.response.get("error") or history.response.get("warnings"):
            report.fail("compared too little", end, f"{history.server}: {error}")
        elif history.kind == "throttled":
            for series in values.results_of(history.response):
                text = f"{series['metric']}: {series['values'][-1][1]} requests"
                report.fail("false rate limit", series["values"][0][0], text)


def check_counts(report: Report, tenant: str, minutes: float, end: float) -> None:
    rates = COUNTS_PER_MINUTE_MIN
    if tenant in HA_TENANTS:
        rates = rates | PAIR_COUNTS_PER_MINUTE_MIN
    for name, rate in rates.items():
        if (count := report.counts[name, tenant]) < rate * minutes:
            text = f"{tenant}: {count} {name}, fewer than {rate * minutes:.0f}"
            report.fail("compared too little", end, text)
    for name, share in OFF_SHARE_MAX.items():
        if (off := report.counts[f"{name} off", tenant]) > share * report.counts[name, tenant]:
            text = f"{tenant}: {off} {name} are off, more than {share:.0%}"
            report.fail("too many differences", end, text)

"""Judges what a run with --failovers has stored, by the samples that each server has scraped."""

import collections
import datetime
import itertools
from collections.abc import Iterator

import alerts
from observations import PAIRS, REPLICA_LABEL, SCRAPE_SECONDS, TWINS, Body, Failover, Plan
from report import Report
from values import Key, Points, is_same, key_of, points_of, results_of

# A switch skips a sample that follows the last one within a third of an interval.
INTERVALS_MAX = 1.5
# A silenced server takes its last batch with it, and its successor's first samples may be skipped.
HANDOVER_SECONDS = 8
# A series ends this long after its last sample at the latest: the standby has to notice too.
MARKER_SECONDS = 2 * SCRAPE_SECONDS
# Prometheus writes the stale markers of a removed target two intervals late.
SETTLED_SECONDS = 60
# A node keeps a standby's samples for this long at most.
KEPT_SECONDS = 90
# The `for` of the alert about the shards, and the time to find and scrape its cause.
NOT_TWINS_SECONDS = 15 * 60 + 240
# vmagent 1.79 sends no stale marker for this series.
UNMARKED = ("agents", "scrape_timeout_seconds")
HISTOGRAM = "shop_checkout_seconds"
COUNTERS = ("_total", "_bucket", "_count", "_sum", HISTOGRAM)

Series = dict[Key, Points]


def history_of(report: Report, kind: str, name: str) -> Iterator[Body]:
    for history in report.seen.histories:
        if (history.kind, history.server) == (kind, name):
            yield from results_of(history.response)


def samples_of(report: Report, name: str, kind: str = "samples") -> Series:
    """With and without a replica label."""
    found: Series = collections.defaultdict(dict)
    for series in history_of(report, kind, name):
        found[key_of(series["metric"])].update(points_of(series))
    return dict(found)


def within(points: Points, start: float, end: float) -> Points:
    return {at: value for at, value in points.items() if start <= at / 1000 <= end}


def is_restarting(report: Report, start: float, end: float) -> bool:
    return any(it.start <= end and start <= it.end for it in report.seen.restarts)


def is_promised(report: Report, failover: Failover) -> bool:
    return not is_restarting(report, failover.start, failover.visible or failover.start)


def check(report: Report, plan: Plan, start: float, end: float) -> None:
    oracle = samples_of(report, "monitor")
    for tenant in TWINS:
        failovers = [it for it in report.seen.failovers if it.tenant == tenant]
        stored = samples_of(report, tenant)
        if len(failovers) < plan.faults or not report.seen.restarts:
            report.fail("compared too little", end, f"{tenant}: a fault or a restart is missing")
        if not any(history_of(report, "merged", tenant)):
            report.fail("compared too little", end, f"{tenant} has no samples")
        if (failed := report.counts["errors of a switch", tenant]) > plan.faults / 2:
            report.fail("failed query", end, f"{tenant}: {failed} queries did not wait")
        check_switches(report, failovers)
        check_terms(report, failovers, stored, start, end)
        # Queries choose between a sample with a replica label and one without.
        merged = samples_of(report, tenant, "merged")
        check_distances(report, tenant, failovers, merged)
        check_resets(report, tenant, merged, oracle)
        check_markers(report, tenant, stored, end - SETTLED_SECONDS)
        check_labels(report, tenant)
    check_shards(report, start, end)
    check_requests(report)


def check_switches(report: Report, failovers: list[Failover]) -> None:
    for it in failovers:
        report.counts["failovers", it.tenant] += 1
        if it.visible is None or it.successor in (it.server, ""):
            report.fail("no switch", it.start, f"{it.tenant}: from {it.server}")
        else:
            name = "seconds until visible" if is_promised(report, it) else "the same in a restart"
            report.figures[name, it.tenant].append(it.visible - it.start)


def check_terms(
    report: Report, failovers: list[Failover], stored: Series, start: float, end: float
) -> None:
    """Between two faults, granary has all samples of one server, and no others."""
    if not failovers:
        return
    tenant = failovers[0].tenant
    own = {server: samples_of(report, server) for server in TWINS[tenant]}
    terms = [(failovers[0].server, start)]
    for it in failovers:
        promised = it.start + HANDOVER_SECONDS
        terms.append((it.successor, promised if is_promised(report, it) else it.visible or end))
    ends = [it.start - HANDOVER_SECONDS for it in failovers] + [end - HANDOVER_SECONDS]
    for (server, first), last in zip(terms, ends, strict=True):
        scraped = own.get(server, {})
        for key in {*scraped, *stored}:
            expected = within(scraped.get(key, {}), first, last)
            found = within(stored.get(key, {}), first, last)
            report.counts["elected samples", tenant] += len(expected)
            if ("__name__", HISTOGRAM) in key:
                report.counts["elected native histograms", tenant] += len(expected)
            check_stored(report, f"{tenant}: {server}", key, expected, found)
            # The successor's samples follow the last one that was delivered.
            for at in within(found, first, last - SCRAPE_SECONDS).keys() - expected.keys():
                # Without a marker to end it, a series takes a later scrape of the next server.
                is_unmarked = (tenant, dict(key)["__name__"]) == UNMARKED
                is_excused = is_restarting(report, at / 1000, at / 1000 + KEPT_SECONDS)
                if not is_unmarked and not is_excused:
                    report.fail("sample of the standby", at / 1000, f"{tenant}: {dict(key)}")


def check_stored(report: Report, sender: str, key: Key, expected: Points, found: Points) -> None:
    for at, value in expected.items():
        if not is_same(found.get(at), value):
            text = f"{sender}: {dict(key)} is {found.get(at)}, not {value}"
            report.fail("lost sample", at / 1000, text)


def check_distances(report: Report, tenant: str, failovers: list[Failover], stored: Series) -> None:
    excused = [it.start * 1000 for it in failovers if not is_promised(report, it)]
    slack_ms = HANDOVER_SECONDS * 1000
    report.counts["missed scrapes", tenant] += 0
    for key, points in stored.items():
        for before, after in itertools.pairwise(sorted(points)):
            intervals = (after - before) / 1000 / SCRAPE_SECONDS
            is_excused = any(before - slack_ms <= at <= after + slack_ms for at in excused)
            where = " in a restart" if is_excused else ""
            report.figures[f"intervals apart{where}", tenant].append(intervals)
            if intervals > INTERVALS_MAX:
                report.counts[f"missed scrapes{where}", tenant] += 1
                if not is_excused:
                    text = f"{tenant}: {dict(key)}: {intervals:.2f} intervals"
                    report.fail("missed scrape", before / 1000, text)


def falls_of(points: Points) -> list[tuple[int, int]]:
    return [(a, b) for a, b in itertools.pairwise(sorted(points)) if points[b] < points[a]]


def check_resets(report: Report, tenant: str, stored: Series, oracle: Series) -> None:
    for key, points in stored.items():
        if not dict(key)["__name__"].endswith(COUNTERS):
            continue
        known = oracle.get(key, {})
        for before, after in falls_of(points):
            report.counts["counter resets", tenant] += 1
            # The oracle cannot see a reset before its first scrape of a pod, or after its last.
            is_covered = not known or min(known) <= before and after <= max(known)
            if is_covered and not any(a <= after and before <= b for a, b in falls_of(known)):
                text = f"{tenant}: {dict(key)} falls from {points[before]} to {points[after]}"
                report.fail("false reset", after / 1000, text)


def check_markers(report: Report, tenant: str, stored: Series, settled: float) -> None:
    """No query returns stale markers, but a series without one stays in graphs for five minutes."""
    shown = samples_of(report, tenant, "presence")
    for key, points in stored.items():
        if (last := max(points) / 1000) < settled and (tenant, dict(key)["__name__"]) != UNMARKED:
            report.counts["ended series", tenant] += 1
            if max(shown.get(key, [0])) / 1000 > last + MARKER_SECONDS:
                report.fail("no stale marker", last, f"{tenant}: {dict(key)}")


def check_labels(report: Report, tenant: str) -> None:
    """Only a node that stops may have to store a twin with its label."""
    name = "series with replica label"
    report.counts[name, tenant] += 0
    for series in history_of(report, "samples", tenant):
        if REPLICA_LABEL in series["metric"]:
            report.counts[name, tenant] += 1
            times = (at / 1000 for at in points_of(series))
            unexcused = [at for at in times if not is_restarting(report, at, at + KEPT_SECONDS)]
            if unexcused:
                report.fail("twin stored twice", unexcused[0], f"{tenant}: {series['metric']}")


def check_shards(report: Report, start: float, end: float) -> None:
    stored = samples_of(report, "shards")
    for server in PAIRS["shards"]:
        for key, points in samples_of(report, server).items():
            expected = within(points, 0, end - HANDOVER_SECONDS)
            report.counts["samples of shards", server] += len(expected)
            check_stored(report, server, key, expected, stored.get(key, {}))
        if not report.counts["samples of shards", server]:
            report.fail("compared too little", end, f"{server} has no samples")
    states = ["firing"] if end - start > NOT_TWINS_SECONDS else ["pending", "firing"]
    raised = {key for key in alerts.times_of(report, "monitor", *states) if is_not_twins(key)}
    if not any(("tenant", "shards") in key for key in raised):
        report.fail("missed alert", end, f"{alerts.NOT_TWINS} is not {states[0]}")


def is_not_twins(key: Key) -> bool:
    return alerts.name_of(key) == alerts.NOT_TWINS


def check_requests(report: Report) -> None:
    for line in report.seen.requests:
        when, status, tenant, sender, *_ = line.split()
        # nginx logs 444 for a cut, and 499 for a sender that was killed.
        if tenant not in PAIRS or status in ("444", "499"):
            continue
        report.counts["requests", tenant] += 1
        report.counts["retries", tenant] += not status.startswith("2")
        moment = datetime.datetime.fromisoformat(when).timestamp()
        is_excused = status.startswith("5") and is_restarting(report, moment, moment + 1)
        if not status.startswith("2") and not is_excused:
            report.fail("failed write", moment, f"{tenant}: {sender} got {status}")

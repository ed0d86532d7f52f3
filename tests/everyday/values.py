"""Judges the responses to queries."""

import math
from collections.abc import Sequence

import shop
from observations import EVALUATION_SECONDS, HA_TENANTS, STEP_SECONDS, Body, Comparison
from report import Report

ADDED_LABELS = {"tenant_id", "prometheus", "prometheus_replica"}
# vmagent retries only once a minute.
BACKLOG_SECONDS = 90
# The servers of a pair scrape at different moments.
PAIR_TOLERANCE = 0.05
# A rule, also one of Prometheus, may run before it can know that a pod has come or gone.
TURNOVER_TOLERANCE = 1.2 / shop.PODS
WRONG = {"graph": "wrong graph", "samples": "wrong sample", "record": "wrong recorded value"}

Key = tuple[tuple[str, str], ...]
# By time in milliseconds.
Points = dict[int, float]


def key_of(labels: dict[str, str], *without: str) -> Key:
    return tuple(sorted(it for it in labels.items() if it[0] not in {*ADDED_LABELS, *without}))


def results_of(body: Body) -> list[Body]:
    return body.get("data", {}).get("result", [])


def points_of(series: Body) -> Points:
    """A native histogram is represented by its count."""
    counts = [(at, it["count"]) for at, it in series.get("histograms", [])]
    points = counts or series.get("values") or [series["value"]]
    return {round(at * 1000): float(it) for at, it in points}


def series_of(body: Body, *without: str) -> dict[Key, Points]:
    return {key_of(it["metric"], *without): points_of(it) for it in results_of(body)}


def is_same(one: float | None, other: float | None) -> bool:
    if one is None or other is None:
        return one is other
    return math.isclose(one, other, abs_tol=1e-12) or (math.isnan(one) and math.isnan(other))


def is_near(value: float | None, around: Sequence[float | None], tolerance: float) -> bool:
    known = [it for it in around if it is not None]
    if value is None or not known or not tolerance:
        return False
    low = min(known)
    high = max(known)
    return low - abs(low) * tolerance <= value <= high + abs(high) * tolerance


def tolerance_of(comparison: Comparison) -> float:
    if comparison.kind.endswith("record") and "shop_" not in comparison.query:
        return TURNOVER_TOLERANCE
    return PAIR_TOLERANCE if len(comparison.expected) > 1 else 0


def check(report: Report, comparison: Comparison) -> None:
    if not check_status(report, comparison):
        return
    if comparison.kind == "refresh":
        check_refresh(report, comparison)
        return
    # A lone server that restarts misses stale markers, and then shows too many series itself.
    if comparison.query in shop.COUNTS and comparison.tenant in (*HA_TENANTS, "steady"):
        check_count(report, comparison)
    if comparison.kind == "absence" and not results_of(comparison.response):
        report.fail("absence not reported in time", comparison.time, comparison.tenant)
    is_behind = report.is_interrupted(comparison.tenant, comparison.time, BACKLOG_SECONDS)
    if comparison.expected and not is_behind and all("data" in it for it in comparison.expected):
        check_points(report, comparison)


def check_status(report: Report, comparison: Comparison) -> bool:
    """Returns whether the response claims to be complete."""
    tenant = comparison.tenant
    is_join = "group_left" in comparison.query and "record" not in comparison.kind
    report.counts["joins" if is_join else "other queries", tenant] += 1
    error = comparison.response.get("error", "")
    trouble = error or comparison.response.get("warnings")
    if not trouble:
        return True
    report.counts["errors" if error else "warnings", tenant] += 1
    text = f"{tenant}: {comparison.query}: {trouble}"
    if is_join and error.startswith("422"):
        if tenant in HA_TENANTS or all("data" in it for it in comparison.expected):
            report.fail("failed join", comparison.time, text)
    elif report.is_planned(comparison.time):
        report.fail("failed query" if error else "needless warning", comparison.time, text)
    return False


def check_refresh(report: Report, comparison: Comparison) -> None:
    """The result cache must give the result of `nocache=1`."""
    if "data" not in comparison.expected[0]:
        return
    cached = series_of(comparison.response)
    fresh = series_of(comparison.expected[0])
    report.counts["refreshes", comparison.tenant] += 1
    for key in cached.keys() | fresh.keys():
        own = cached.get(key, {})
        right = fresh.get(key, {})
        for at in own.keys() | right.keys():
            if not is_same(own.get(at), right.get(at)):
                text = f"{comparison.query} {dict(key)} is {own.get(at)}, not {right.get(at)}"
                report.fail("stale graph", at / 1000, f"{comparison.tenant}: {text}")


def check_count(report: Report, comparison: Comparison) -> None:
    right = shop.COUNTS[comparison.query]
    nothing = {round(comparison.time * 1000): 0.0} if comparison.kind == "present" else {}
    for at, value in series_of(comparison.response, "__name__").get((), nothing).items():
        report.counts["series counts", comparison.tenant] += 1
        if value != right:
            text = f"{comparison.tenant}: {comparison.kind} {comparison.query} is {value:g}"
            report.fail("doubled series" if value > right else "hidden series", at / 1000, text)


def check_points(report: Report, comparison: Comparison) -> None:
    kind = comparison.kind
    tenant = comparison.tenant
    without = ["__name__"] if kind.endswith("record") else []
    step_ms = 1000 * (EVALUATION_SECONDS if kind.endswith("record") else STEP_SECONDS)
    tolerance = tolerance_of(comparison)
    # For the others no single value is the right one, so only their share is judged.
    is_strict = kind == "record" or not tolerance
    ours = series_of(comparison.response, *without)
    if len(ours) < len(results_of(comparison.response)):
        report.fail("doubled series", comparison.time, f"{tenant}: {comparison.query}")
    theirs = [series_of(body, *without) for body in comparison.expected]
    for key in set(ours).union(*theirs):
        own = ours.get(key, {})
        oracles = [series.get(key, {}) for series in theirs]
        for at in sorted(set(own).union(*oracles)):
            report.counts[f"{kind} points", tenant] += 1
            if kind == "record" and report.phase_at(at / 1000) == "cut senders":
                report.counts["record points of the cut", tenant] += 1
            expected = [points.get(at) for points in oracles]
            if tenant in HA_TENANTS and comparison.query in shop.COUNTS:
                # After restarts, both servers can lack a stale marker that the other one has.
                expected.append(shop.COUNTS[comparison.query])
            if any(is_same(own.get(at), value) for value in expected):
                continue
            around = [it.get(at + shift) for it in oracles for shift in (-step_ms, 0, step_ms)]
            outcome = "near" if is_near(own.get(at), around, tolerance) else "off"
            report.counts[f"{kind} points {outcome}", tenant] += 1
            if outcome == "off" and is_strict:
                text = f"{tenant}: {comparison.query} {dict(key)} is {own.get(at)}, not {expected}"
                report.fail(WRONG[kind], at / 1000, text)

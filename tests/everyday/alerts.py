"""Judges what Alertmanager got from granary, and the alerts about granary itself."""

import collections
from collections.abc import Sequence

from observations import ORACLES, STEP_SECONDS, Notification
from report import Report
from values import Key, key_of, results_of

# The two systems evaluate at different moments, and a group may wait or move to another node.
SKEW_SECONDS = 90
# After an outage the backlog has to arrive, and `for` timers have to run again.
RECOVERY_SECONDS = 180

# The times at which each alert was in some state.
Times = dict[Key, set[int]]


def times_of(report: Report, server: str, *states: str) -> Times:
    times: Times = collections.defaultdict(set)
    for history in report.seen.histories:
        if (history.kind, history.server) != ("alerts", server):
            continue
        for series in results_of(history.response):
            if series["metric"]["alertstate"] in states:
                key = key_of(series["metric"], "__name__", "alertstate")
                times[key].update(at for at, _ in series["values"])
    return times


def name_of(key: Key) -> str:
    return dict(key)["alertname"]


def count_near(times: set[int], moment: float, seconds: float = SKEW_SECONDS) -> int:
    return sum(abs(at - moment) <= seconds for at in times)


def is_throughout(times: set[int], moment: float, seconds: float) -> bool:
    return count_near(times, moment, seconds) >= 2 * seconds / STEP_SECONDS


def check(report: Report, start: float, end: float) -> None:
    for tenant, servers in ORACLES.items():
        sent = [it for it in report.seen.notifications if it.labels.get("tenant_id") == tenant]
        each = [times_of(report, server, "firing") for server in servers]
        firing = {key: each[0][key] & each[-1][key] for key in each[0]}
        # The nodes start before the senders, and rightly report their absence.
        comparable = [it for it in sent if start + SKEW_SECONDS < it.time < end - SKEW_SECONDS]
        # A restart of Prometheus restarts its `for` timers, so a pending alert counts too.
        active = [times_of(report, server, "pending", "firing") for server in servers]
        check_sent(report, tenant, comparable, firing, active)
        check_missed(report, tenant, sent, firing)
        silent = [it.time for it in sent if it.labels["alertname"] == "ShopSilent" and it.is_firing]
        for cut in (it for it in report.seen.outages if it.is_cut and it.tenant == tenant):
            if not any(cut.start <= at <= cut.end for at in silent):
                report.fail("absence not reported in time", cut.end, f"{tenant}: ShopSilent")
    check_own(report)
    check_cuts_noticed(report)


def check_sent(
    report: Report, tenant: str, sent: Sequence[Notification], firing: Times, active: list[Times]
) -> None:
    for notification in sent:
        report.counts["notifications", tenant] += 1
        key = key_of(notification.labels)
        at = notification.time
        if notification.is_firing and name_of(key).startswith("ShopNever"):
            is_right = count_near(firing.get(key, set()), at) > 0
        elif report.is_interrupted(tenant, at, RECOVERY_SECONDS):
            # Alerts stay on time, so they go by the samples that have arrived.
            continue
        elif notification.is_firing:
            is_right = any(count_near(times[key], at) for times in active)
        else:
            is_right = not is_throughout(firing.get(key, set()), at, SKEW_SECONDS)
        if not is_right:
            kind = "false alert" if notification.is_firing else "alert resolved too early"
            report.fail(kind, at, f"{tenant}: {dict(key)}")


def fires_near(sent: Sequence[Notification], moment: float) -> bool:
    last_before = [it for it in sent if it.time < moment - SKEW_SECONDS][-1:]
    near = [it for it in sent if abs(it.time - moment) <= SKEW_SECONDS]
    return any(it.is_firing for it in last_before + near)


def check_missed(report: Report, tenant: str, sent: Sequence[Notification], firing: Times) -> None:
    for key, times in firing.items():
        if name_of(key).startswith(("Granary", "ShopNever")):
            continue
        own = [it for it in sent if key_of(it.labels) == key]
        # A shorter alert can fall between granary's evaluations.
        for at in sorted(at for at in times if count_near(times, at, 2 * STEP_SECONDS) == 5):
            if report.is_interrupted(tenant, at + SKEW_SECONDS, RECOVERY_SECONDS + SKEW_SECONDS):
                continue
            report.counts["moments of firing", tenant] += 1
            if not fires_near(own, at):
                report.fail("missed alert", at, f"{tenant}: {dict(key)}")


def has_cause(report: Report, key: Key, start: float) -> bool:
    match name_of(key):
        # The rule that records absence does not wait for the sender.
        case "GranarySenderLate" | "GranaryRecordedIncomplete":
            return report.is_interrupted(dict(key).get("tenant", ""), start, RECOVERY_SECONDS)
        case "GranaryAnswersIncomplete":
            return not all(report.is_planned(start - ago) for ago in (0, SKEW_SECONDS))
        case _:
            return False


def check_cuts_noticed(report: Report) -> None:
    firing = times_of(report, "monitor", "firing")
    for cut in (it for it in report.seen.outages if it.is_cut):
        labels = {("alertname", "GranarySenderLate"), ("tenant", cut.tenant)}
        if not any(count_near(firing[key], cut.end) for key in firing if labels <= set(key)):
            report.fail("missed alert", cut.end, f"{cut.tenant}: GranarySenderLate")


def check_own(report: Report) -> None:
    for key, times in times_of(report, "monitor", "firing").items():
        for start in (at for at in times if at - STEP_SECONDS not in times):
            if name_of(key).startswith("Granary") and not has_cause(report, key, start):
                report.fail("false alert", start, str(dict(key)))
    # A `for` could outlast a run, and at first nothing happens but pod turnover.
    for key, times in times_of(report, "monitor", "pending").items():
        undisturbed = ["quiet", "cut senders"] if ("tenant", "steady") in key else ["quiet"]
        if name_of(key) == "GranarySenderLate" and report.phase_at(min(times)) in undisturbed:
            report.fail("false alert", min(times), f"pending: {dict(key)}")

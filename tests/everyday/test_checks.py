"""Each way to fail is found in an otherwise flawless run, and each excuse holds only where due."""

import dataclasses
import unittest
from collections.abc import Iterable, Sequence
from unittest import mock

import checks
import shop
from observations import (
    ORACLES,
    Body,
    Breakdown,
    Comparison,
    History,
    Notification,
    Observations,
    Outage,
    Phase,
)

STARTS = {"quiet": 0, "cut senders": 300, "restart nodes": 700, "kill a node": 900, "audit": 1200}
PHASES = [Phase(name, start) for name, start in (STARTS | {"end": 1210}).items()]
COUNT = "count(shop_build_info)"
INCREASE = "increase(shop_orders_total[5m])"
DUPLICATE = {"error": "422 found duplicate series"}
NOTHING = {"data": {"result": []}}


def body(value: float, times: Iterable[int] = (400,), /, **labels: str) -> Body:
    return {"data": {"result": [{"metric": labels, "values": [[at, str(value)] for at in times]}]}}


def alert(server: str, name: str, state: str, start: int, **labels: str) -> History:
    times = range(start, start + 300, 15)
    return History("alerts", server, body(1, times, alertname=name, alertstate=state, **labels))


def sent(tenant: str, name: str, at: float, is_firing: bool = True) -> Notification:
    return Notification(at, is_firing, {"alertname": name, "tenant_id": tenant})


def flawless() -> Observations:
    many = body(1, range(300, 400))
    kinds = ["graph", "samples", "record"]
    comparisons = [Comparison(kind, it, 0, COUNT, many, [many]) for it in ORACLES for kind in kinds]
    comparisons += [Comparison("graph", it, 0, shop.VERSION_JOIN, body(1)) for it in ORACLES] * 6
    comparisons += [Comparison("refresh", it, 0, "up", body(1), [body(1)]) for it in ORACLES] * 6
    notifications = [sent(tenant, "ShopAlways", 100) for tenant in ORACLES] * 6
    always = [alert(it, "ShopAlways", "firing", 0) for own in ORACLES.values() for it in own]
    return Observations(
        phases=PHASES,
        outages=[Outage("single", 300, 480, is_cut=True)],
        comparisons=comparisons,
        histories=[*always, alert("monitor", "GranarySenderLate", "firing", 450, tenant="single")],
        notifications=[*notifications, sent("single", "ShopSilent", 420)],
    )


# Lower minimums keep the flawless run small.
@mock.patch.dict(checks.COUNTS_PER_MINUTE_MIN, dict.fromkeys(checks.COUNTS_PER_MINUTE_MIN, 0.3))
@mock.patch.dict(checks.PAIR_COUNTS_PER_MINUTE_MIN, {"joins": 0.3, "series counts": 0.3})
class Judgment(unittest.TestCase):
    def expect(self, failure: str | None, **added: Sequence[object]) -> None:
        seen = flawless()
        fields = {name: [*getattr(seen, name), *more] for name, more in added.items()}
        failures = checks.judge(dataclasses.replace(seen, **fields)).failures
        self.assertEqual(list(failures), [failure] if failure else [], (added, failures))

    def test_values_must_be_those_of_prometheus(self) -> None:
        join = shop.VERSION_JOIN
        for failure, kind, tenant, query, response, expected in [
            ("failed join", "graph", "pair", join, DUPLICATE, [DUPLICATE, body(1)]),
            ("failed join", "graph", "single", join, DUPLICATE, [body(1)]),
            (None, "graph", "single", join, DUPLICATE, [DUPLICATE]),
            ("doubled series", "present", "pair", COUNT, body(2), []),
            ("hidden series", "present", "pair", COUNT, NOTHING, []),
            (None, "graph", "single", COUNT, body(2), [body(2)]),
            (None, "record", "pair", COUNT, body(1), [body(2)] * 2),
            ("wrong graph", "graph", "single", "up", body(1.01), [body(1)]),
            ("stale graph", "refresh", "pair", "up", body(1.01), [body(1)]),
            ("stale graph", "refresh", "pair", "up", NOTHING, [body(1)]),
            ("wrong sample", "samples", "pair", "app", NOTHING, [body(1)]),
            ("wrong recorded value", "record", "single", INCREASE, body(2990), [body(3000)]),
            ("wrong recorded value", "record", "single", INCREASE, NOTHING, [body(3000)]),
            (None, "record", "pair", INCREASE, body(2990), [body(3000)] * 2),
            ("wrong recorded value", "record", "pair", INCREASE, body(2814), [body(3000)] * 2),
            (None, "record", "single", "sum(app_workers)", body(52), [body(48)]),
            ("wrong recorded value", "record", "single", "sum(app_workers)", body(56), [body(48)]),
            ("too many differences", "graph", "pair", "up", body(1, range(200)), [NOTHING] * 2),
            ("absence not reported in time", "absence", "single", shop.ABSENCE, NOTHING, []),
            ("failed query", "graph", "agent", "up", {"error": "503"}, []),
            ("needless warning", "graph", "agent", "up", {"warnings": ["incomplete"]}, []),
        ]:
            self.expect(
                failure, comparisons=[Comparison(kind, tenant, 800, query, response, expected)]
            )

    def test_only_a_tenant_that_is_cut_off_may_lack_samples(self) -> None:
        for failure, tenant in (None, "single"), ("wrong graph", "steady"):
            self.expect(
                failure, comparisons=[Comparison("graph", tenant, 470, "up", NOTHING, [body(1)])]
            )

    def test_notifications_must_match_the_alerts_of_prometheus(self) -> None:
        pending = [alert("prom0", name, "pending", 750) for name in ("Long", "ShopNeverBlip")]
        for failure, notification in [
            (None, sent("pair", "ShopSilent", 10)),
            (None, sent("pair", "Long", 800)),
            ("false alert", sent("pair", "Long", 400)),
            (None, sent("single", "Long", 400)),
            ("false alert", sent("single", "ShopNeverFewOrders", 400)),
            ("false alert", sent("single", "ShopNeverBlip", 800)),
            ("alert resolved too early", sent("pair", "ShopAlways", 180, is_firing=False)),
            (None, sent("pair", "ShopAlways", 300, is_firing=False)),
        ]:
            self.expect(failure, notifications=[notification], histories=pending)
        self.expect("missed alert", histories=[alert("mirror", "Long", "firing", 750)])

    def test_a_cut_must_fire_alerts_in_time(self) -> None:
        cut = [Outage("agent", 300, 480, is_cut=True)]
        late = [alert("monitor", "GranarySenderLate", "firing", 450, tenant="agent")]
        for failure, histories, at in [
            (None, late, 420),
            ("missed alert", [], 420),
            ("absence not reported in time", late, 500),
        ]:
            silent = [sent("agent", "ShopSilent", at)]
            self.expect(failure, outages=cut, histories=histories, notifications=silent)

    def test_an_alert_about_granary_needs_a_cause(self) -> None:
        for failure, name, state, start, tenant in [
            (None, "GranarySenderLate", "firing", 450, "single"),
            ("false alert", "GranarySenderLate", "firing", 450, "pair"),
            ("false alert", "GranarySenderLate", "pending", 150, "steady"),
            ("false alert", "GranaryAnswersIncomplete", "firing", 750, ""),
            (None, "GranaryAnswersIncomplete", "firing", 930, ""),
            (None, "GranaryDown", "pending", 750, ""),
        ]:
            self.expect(failure, histories=[alert("monitor", name, state, start, tenant=tenant)])

    def test_planned_work_must_go_smoothly(self) -> None:
        for failure, line in [
            ("error during planned work", "ts=1970-01-01T00:12:00.000Z level=error msg=a"),
            (None, "ts=1970-01-01T00:12:00.000Z level=warn msg=a"),
            (None, "ts=1970-01-01T00:16:00.000Z level=error msg=a"),
            ("unexpected output", "thread 'main' panicked"),
        ]:
            self.expect(failure, logs=[("n0", line)])
        self.expect("failed step", breakdowns=[Breakdown(800, "n0 is not ready")])
        self.expect("false rate limit", histories=[History("throttled", "monitor", body(1))])

    def test_a_run_that_compared_too_little_fails(self) -> None:
        seen = flawless()
        without_agent = [it for it in seen.comparisons if it.tenant != "agent"]
        no_oracle = [dataclasses.replace(it, expected=[{"error": "0"}]) for it in seen.comparisons]
        for less in [
            Observations(),
            dataclasses.replace(seen, phases=PHASES[:-1]),
            dataclasses.replace(seen, comparisons=without_agent),
            dataclasses.replace(seen, comparisons=no_oracle),
            dataclasses.replace(seen, histories=[], notifications=[], outages=[]),
        ]:
            self.assertEqual(list(checks.judge(less).failures), ["compared too little"])

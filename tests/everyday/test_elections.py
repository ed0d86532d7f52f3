"""Each way to fail a run with --failovers is found, and each excuse holds only where due."""

import dataclasses
import unittest
from collections.abc import Iterable
from unittest import mock

import alerts
import checks
from observations import (
    PAIRS,
    REPLICA_LABEL,
    TWINS,
    Body,
    Comparison,
    Failover,
    History,
    Observations,
    Phase,
    Plan,
    Restart,
)
from test_checks import INCREASE, alert, body, sent

END = 600
# The first server scrapes at 0, 15, ... and is silenced at 200. The second is 7 seconds later.
FIRST = list(range(0, 200, 15))
SECOND = list(range(7, END, 15))
STORED = [*FIRST, *(at for at in SECOND if at > 200)]
IN_SWITCH = [Restart(205, 225)]


def series(times: Iterable[int], reset: int = END, name: str = "a_total", **labels: str) -> Body:
    values = [[at, str(at if at < reset else at - reset)] for at in times]
    return {"metric": {"__name__": name, **labels}, "values": values}


def flawless() -> dict[tuple[str, str], list[Body]]:
    results = {("samples", "monitor"): [series(range(3, END, 15))]}
    for tenant, (first, second) in TWINS.items():
        results["samples", first] = [series(FIRST)]
        results["samples", second] = [series(SECOND)]
        results["samples", tenant] = [series(STORED)]
        results["presence", tenant] = [series(range(0, END, 15))]
    results["samples", "shard0"] = [series(FIRST)]
    results["samples", "shard1"] = [series(SECOND, name="b")]
    labeled = series(SECOND, name="b", prometheus_replica="shard1")
    return results | {("samples", "shards"): [series(FIRST), labeled]}


def run(**changed: list[Body]) -> Observations:
    """The arguments are results, named by their kind and source, as in `samples_agents`."""
    results = {f"{kind}_{name}": it for (kind, name), it in flawless().items()} | changed
    results |= {f"merged_{tenant}": results[f"samples_{tenant}"] for tenant in TWINS}
    histories = [
        History(*name.split("_"), {"data": {"result": it}}) for name, it in results.items()
    ]
    return Observations(
        phases=[Phase("quiet", 0), Phase("audit", END), Phase("end", END)],
        histories=[*histories, alert("monitor", alerts.NOT_TWINS, "pending", 90, tenant="shards")],
        plan=Plan(1),
        failovers=[Failover(tenant, 200, *servers, 220) for tenant, servers in TWINS.items()],
        restarts=[Restart(500, 520)],
    )


def without(*times: int) -> list[int]:
    return [at for at in STORED if at not in times]


@mock.patch.dict(checks.TWIN_COUNTS_PER_MINUTE_MIN, {"elected samples": 1}, clear=True)
@mock.patch.dict(checks.HISTOGRAMS_PER_MINUTE_MIN, clear=True)
class Judgment(unittest.TestCase):
    def expect(self, failures: list[str], seen: Observations, **changed: object) -> None:
        found = checks.judge(dataclasses.replace(seen, **changed)).failures
        self.assertEqual(sorted(found), failures, found)

    def test_a_flawless_run_passes_and_has_its_figures(self) -> None:
        report = checks.judge(run())
        self.assertEqual(report.failures, {})
        self.assertEqual(report.figures["seconds until visible", "agents"], [20])
        self.assertIn("agents 0.467/1/1", report.text(examples_max=None))

    def test_a_switch_misses_no_scrape_unless_a_node_restarts(self) -> None:
        seen = run(samples_agents=[series(without(195, 202))])
        self.expect(["missed scrape"], seen)
        self.expect([], seen, restarts=IN_SWITCH)
        self.expect([], run(samples_agents=[series(without(202))]))

    def test_no_restart_excuses_a_lost_sample_of_the_elected_server(self) -> None:
        for at in 30, 232, 502:
            seen = run(samples_agents=[series(without(at))])
            self.expect(["lost sample", "missed scrape"], seen)
            self.expect(["lost sample", "missed scrape"], seen, restarts=IN_SWITCH)

    def test_only_a_stopping_node_may_store_the_standby(self) -> None:
        self.expect(["sample of the standby"], run(samples_agents=[series([7, *STORED])]))
        for failures, at in ([], 487), (["twin stored twice"], 307):
            labeled = series([at])
            labeled["metric"][REPLICA_LABEL] = "agent1"
            self.expect(failures, run(samples_agents=[series(STORED), labeled]))

    def test_a_counter_falls_only_where_it_does_in_the_oracle(self) -> None:
        falling = [series(STORED, reset=201)]
        own = {"samples_agents": falling, "samples_agent1": [series(SECOND, reset=201)]}
        self.expect(["false reset"], run(**own))
        self.expect([], run(**own, samples_monitor=[series(range(3, END, 15), reset=201)]))
        self.expect(["false reset"], run(**own, samples_monitor=[series(SECOND, reset=300)]))

    def test_a_series_that_has_ended_leaves_the_graph(self) -> None:
        stored = [series(STORED), series([195], name="b")]
        for failures, shown_until in ([], 225), (["no stale marker"], 495):
            shown = [series(range(195, shown_until + 1, 15), name="b")]
            self.expect(failures, run(samples_agents=stored, presence_agents=shown))

    def test_each_fault_must_cause_a_switch(self) -> None:
        seen = run()
        first, *others = seen.failovers
        unseen = dataclasses.replace(first, visible=None)
        self.expect(["no switch"], seen, failovers=[unseen, *others])
        self.expect(["compared too little"], seen, plan=Plan(2))
        self.expect(["compared too little"], seen, restarts=[])

    def test_an_incomplete_response_proves_nothing(self) -> None:
        seen = run()
        partial = History("presence", "agents", {"warnings": ["incomplete"]})
        self.expect(["compared too little"], seen, histories=[*seen.histories, partial])

    def test_shards_lose_nothing_and_raise_their_alert(self) -> None:
        self.expect(["lost sample"], run(samples_shards=[series(FIRST)]))
        self.expect(["compared too little"], run(samples_shard1=[]))
        seen = run()
        self.expect(["missed alert"], seen, histories=seen.histories[:-1])
        with mock.patch("elections.NOT_TWINS_SECONDS", END - 1):
            self.expect(["missed alert"], seen)
            for tenant in PAIRS:
                firing = alert("monitor", alerts.NOT_TWINS, "firing", 390, tenant=tenant)
                failures = [] if tenant == "shards" else ["false alert", "missed alert"]
                self.expect(failures, seen, histories=[*seen.histories, firing])

    def test_the_alerts_of_twins_must_be_those_of_the_oracle(self) -> None:
        self.expect(["false alert"], run(), notifications=[sent("twins2", "ShopSilent", 230)])

    def test_records_of_twins_may_differ_as_another_scrape_time_explains(self) -> None:
        expected = [body(3000, range(300, 420, 30))]
        for failures, recorded in [
            ([], body(2990, range(330, 420, 30))),
            (["wrong recorded value"], body(2814, range(300, 420, 30))),
            (["wrong recorded value"], body(3000, [300, 360, 390])),
        ]:
            comparison = Comparison("record", "agents", END, INCREASE, recorded, expected)
            self.expect(failures, run(), comparisons=[comparison])

    def test_only_a_restart_explains_a_retry(self) -> None:
        for failures, time, status in [
            ([], "04:00", 204),
            ([], "04:00", 444),
            (["failed write"], "04:00", 503),
            ([], "08:30", 503),
            (["failed write"], "08:30", 409),
        ]:
            line = f"1970-01-01T00:{time}+00:00 {status} twins1 prom0 /api/v1/receive 0.1 {status}"
            self.expect(failures, run(), requests=[line])

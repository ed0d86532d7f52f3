"""Tables of observations and the judgments that they must get."""

import dataclasses
import unittest
from typing import Any

import catalog
from judgment import Observations, count_gaps, judge, longest_pause

UNNAMED = "no status names the cause"


def status(*warnings: str, down: str = "", bucket: str = "7 blocks, listed 5 s ago") -> str:
    lines = [
        "node          n2 (5d1f), granary 0.1.0",
        "state         ready",
        "blocks        2 local, 1 not in the bucket yet",
        f"bucket        {bucket}",
        *(f"warning       {warning}" for warning in warnings),
        "",
        "NODE  NAME  ADDRESS  HASHRING  STATE  LIVE  USERS",
    ]
    for name in ["n1", "n2", "n3"]:
        live = "no" if name == down else "yes"
        lines.append(f"5d1f  {name}    a:1                voter  {live:4}  none")
    return "\n".join(lines)


def failures(**changes: Any) -> list[str]:  # noqa: ANN401 - the fields have various types
    return judge(dataclasses.replace(Observations(victims=["n1"]), **changes))


class Judgment(unittest.TestCase):
    def test_a_run_at_the_limits_passes(self) -> None:
        self.assertEqual(failures(pause=15, alert_delays=[2, 45], recovery=59), [])

    def test_each_defect_fails_a_run_with_one_reason(self) -> None:
        table: list[tuple[dict[str, Any], str]] = [
            ({"missing": ["n2: 9 of 10 samples"]}, "acknowledged samples"),
            ({"wrong_responses": ["9 of 10 samples"]}, "without a warning"),
            ({"rejected_writes": ["400 too far ahead"]}, "4xx"),
            ({"wrong_records": ["177 instead of 200"]}, "wrong recorded"),
            ({"record_gaps": 1}, "missing from the records"),
            ({"false_alerts": ["False0"]}, "false alerts"),
            ({"recovery": None}, "did not recover"),
            ({"have_rules_recovered": False}, "did not catch up"),
            ({"pause": 15.1}, "paused"),
            ({"alert_delays": [3, 45.1]}, "1 of 2 alerts fired more than 45 s late"),
            ({"alert_delays": [3, None]}, "1 of 2 alerts never fired"),
        ]
        for changes, reason in table:
            with self.subTest(changes):
                [failure] = failures(**changes)
                self.assertIn(reason, failure)

    def test_an_outage_excuses_delays_but_no_losses(self) -> None:
        self.assertEqual(failures(keeps_quorum=False, pause=30, alert_delays=[60]), [])
        self.assertTrue(failures(keeps_quorum=False, alert_delays=[None]))
        self.assertTrue(failures(keeps_quorum=False, rejected_writes=["400"]))

    def test_a_status_must_name_the_cause_and_the_victim(self) -> None:
        table = [
            ("none", status(), True),
            ("no-calls-out", status(), False),
            ("no-calls-out", status("n1 cannot reach n2 and n3"), True),
            ("no-calls-out", status("n2 cannot reach n1"), False),
            ("no-calls-out", status(down="n1"), False),
            ("no-calls-in", status("n2 and n3 cannot reach n1"), True),
            ("partial", status("n2 cannot reach n3, n1"), True),
            ("partial", status("n11 cannot reach n2"), False),
            ("power-cut", status(down="n1"), True),
            ("power-cut", status("n1 is down"), True),
            ("power-cut", status(down="n3"), False),
            ("power-cut", "no status", False),
            ("clock", status("The clock of n1 is 300 s ahead"), True),
            ("clock", status("the clock of n2 is 300 s behind"), False),
            ("disk-full", status("the disk of n1 is full"), True),
            ("files", status("n1 has too many open files"), True),
            ("bucket-drop", status(), False),
            ("bucket-drop", status("the bucket does not respond"), True),
            ("bucket-drop", status(bucket="not listed yet: timed out"), True),
        ]
        for fault, text, is_named in table:
            with self.subTest(fault=fault, text=text):
                found = failures(cause=catalog.FAULTS[fault].cause, statuses=[("n2", text)])
                self.assertEqual(UNNAMED not in found, is_named)

    def test_a_healthy_node_must_not_blame_only_healthy_nodes(self) -> None:
        table = [
            ("n2", status("n2 cannot reach n1"), True),
            ("n2", status("n2 cannot reach n3"), False),
            ("n2", status("the clock of n2 is ahead"), False),
            ("n2", status("the disk of n1 is full", "n3 is down"), False),
            ("n2", status(down="n3"), False),
            ("n2", status("n1 is down, so n2 and n3 have all copies"), True),
            ("n1", status(down="n3"), True),
        ]
        for node, text, passes in table:
            with self.subTest(node=node, text=text):
                self.assertEqual(not failures(statuses=[(node, text)]), passes)

    def test_the_other_end_of_a_broken_link_may_be_blamed(self) -> None:
        self.assertEqual(failures(suspects=["n3"], statuses=[("n2", status(down="n3"))]), [])

    def test_a_pause_counts_from_the_start_to_the_end_of_the_fault(self) -> None:
        self.assertEqual(longest_pause([], 10, 60), 50)
        self.assertEqual(longest_pause([1, 30, 45, 59], 10, 60), 20)
        self.assertEqual(longest_pause([11, 12, 99], 10, 60), 48)

    def test_each_missing_evaluation_is_a_gap(self) -> None:
        self.assertEqual(count_gaps([0, 5.001, 10], 5), 0)
        self.assertEqual(count_gaps([0, 15, 20], 5), 2)

    def test_only_known_faults_and_arguments_are_accepted(self) -> None:
        for variant in catalog.all_variants():
            self.assertEqual(catalog.parse(str(variant)), variant)
        self.assertEqual(str(catalog.parse("flap")), "flap:4")
        self.assertEqual(str(catalog.parse("clock:-60")), "clock:-60")
        for text in ["nothing", "none:1", "loss:-1", "flap:0", "disk-full:1", "clock:all"]:
            with self.subTest(text), self.assertRaises(ValueError):
                catalog.parse(text)

"""One run in namespaces of its own: a cluster under load, a fault, and the report."""

import collections
import concurrent.futures
import dataclasses
import json
import os
import pathlib
import re
import statistics
import sys
import time

import catalog
import hosts
import judgment
import load
from client import Client, encode_labels, encode_series
from cluster import STATUS_SECONDS_MAX, Cluster, Node
from judgment import RECOVERY_SECONDS_MAX
from nemesis import Scene

# When the status is read, in seconds before the fault ends. A flapping link needs several looks.
STATUS_LEADS = [STATUS_SECONDS_MAX + 10, STATUS_SECONDS_MAX + 5, STATUS_SECONDS_MAX - 2]


@dataclasses.dataclass(frozen=True)
class Plan:
    binary: str
    fault: str
    # "leader", "follower", or empty for a fault without a victim.
    role: str
    hold_seconds: int
    flags: list[str]
    out: str


class Run:
    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.variant = catalog.parse(plan.fault)
        self.out = pathlib.Path(plan.out)
        self.report: dict[str, object] = {"fault": plan.fault, "on": plan.role}
        self.statuses: list[tuple[str, str]] = []
        self.new_tenant: list[load.Request] = []
        self.cluster, self.load = start(plan, self.variant)
        self.before = self.cluster.nodes[0].status()["cluster"]
        self.scene = self.choose_victims()
        self.began = self.alarm = self.healed = time.time()

    @property
    def witness(self) -> Node:
        """A node that the fault spares, if there is one."""
        return min(self.cluster.nodes, key=lambda node: node in self.scene.victims)

    def choose_victims(self) -> Scene:
        names = {member["id"]: member["name"] for member in self.before["members"]}
        self.report["leader"] = leader = names[self.before["leader"]]
        nodes = sorted(self.cluster.nodes, key=lambda node: node.name != leader)
        # Of three nodes, each has a zone to itself.
        zones = list(dict.fromkeys(node.zone for node in nodes))
        zone = {"leader": zones[0], "follower": zones[1]}.get(self.plan.role)
        victims = [node for node in nodes if node.zone == zone]
        others = [node for node in nodes if node.zone != zone]
        return Scene(self.cluster, self.variant.argument, victims, others)

    def hold_fault(self) -> None:
        fault = catalog.FAULTS[self.variant.name].inject(self.scene)
        next(fault)
        self.alarm = self.load.raise_alarm()
        end = self.alarm + self.plan.hold_seconds
        hosts.sleep_until(end - STATUS_LEADS[0])
        hosts.background(self.write_as_new_tenant)
        for lead in STATUS_LEADS:
            if lead < self.plan.hold_seconds or lead == STATUS_LEADS[-1]:
                hosts.sleep_until(end - lead)
                self.statuses += self.read_statuses("during the fault")
        self.report["shipped_alerts_during"] = self.cluster.shipped_alerts()
        hosts.sleep_until(end)
        next(fault, None)
        self.healed = time.time()

    def write_as_new_tenant(self) -> None:
        """Unlike other writes, the first one of a tenant needs the leader."""
        began = time.time()
        message = encode_series([encode_labels("first")], [(int(began * 1000), 1)])
        response = Client(seconds_max=12).write(self.witness.remote_write, message, "newcomer")
        outcome = str(response.status)
        self.new_tenant.append(load.Request(began, time.time(), outcome, response.text))

    def read_statuses(self, when: str) -> list[tuple[str, str]]:
        names = [node.name for node in self.cluster.nodes]
        heading = f"{when}, {time.time() - self.began:.0f} s after it began"
        with concurrent.futures.ThreadPoolExecutor() as pool:
            texts = pool.map(self.cluster.status_text, self.cluster.nodes)
            statuses = list(zip(names, texts, strict=True))
        with (self.out / "status.txt").open("a") as file:
            file.writelines(f"==== {name} {heading}\n{text}\n" for name, text in statuses)
        return statuses

    def wait_for_recovery(self) -> float | None:
        has_recovered = hosts.wait(
            lambda: self.load.has_caught_up(self.healed) and self.cluster.is_ready(),
            RECOVERY_SECONDS_MAX,
        )
        return round(time.time() - self.healed, 1) if has_recovered else None

    def observe(self) -> judgment.Observations:
        recovery = self.wait_for_recovery()
        deadline = self.healed + RECOVERY_SECONDS_MAX
        have_rules_recovered = hosts.wait(
            lambda: self.load.has_records_after(self.witness, self.healed), deadline - time.time()
        )
        arrivals = self.cluster.alert_arrivals
        hosts.wait(lambda: arrivals.keys() >= set(load.DUE_ALERTS), deadline - time.time())
        self.read_statuses("after the fault")
        records = self.load.records(self.witness)
        self.load.stopped.set()
        arrivals = dict(arrivals)
        due = [arrivals.get(name) for name in load.DUE_ALERTS]
        acks = [request.ended for request in self.load.balanced.requests if request.is_ok]
        requests = self.requests()
        return judgment.Observations(
            victims=[node.name for node in self.scene.victims],
            suspects=[node.name for node in self.scene.suspects],
            keeps_quorum=self.variant.keeps_quorum,
            cause=catalog.FAULTS[self.variant.name].cause,
            statuses=self.statuses,
            missing=self.count_all_samples(),
            wrong_responses=[each.text for each in requests if each.outcome == "wrong"],
            rejected_writes=[
                f"{each.outcome} {each.text}" for each in requests if each.outcome.startswith("4")
            ],
            wrong_records=self.wrong_records(records),
            record_gaps=sum(
                judgment.count_gaps([at for at, _ in points], load.RULE_SECONDS)
                for points in records.values()
            ),
            false_alerts=[
                name
                for name, at in arrivals.items()
                if name not in load.DUE_ALERTS or at < self.alarm
            ],
            recovery=recovery,
            have_rules_recovered=have_rules_recovered,
            pause=round(judgment.longest_pause(acks, self.began, self.healed), 1),
            alert_delays=[None if at is None else round(at - self.alarm, 1) for at in due],
        )

    def requests(self) -> list[load.Request]:
        logs = [sender.requests for sender in self.load.senders] + [*self.load.queries.values()]
        return [request for log in [*logs, self.new_tenant] for request in log]

    def count_all_samples(self) -> list[str]:
        """The queries for all acknowledged samples that fail, on the nodes that are ready."""
        nodes = [node for node in self.cluster.nodes if node.is_ready()]
        pairs = [(node, sender) for node in nodes for sender in self.load.senders]
        with concurrent.futures.ThreadPoolExecutor(len(self.load.senders)) as pool:
            counts = [
                (node, pool.submit(self.load.count, Client(), node, [sender], 100_000))
                for node, sender in pairs
            ]
        return [f"{node.name}: {c.result().text}" for node, c in counts if not c.result().is_ok]

    def wrong_records(self, records: dict[str, list[tuple[float, float]]]) -> list[str]:
        return [
            f"group {group} at {at - self.began:+.1f} s: {value:.0f} instead of {right}"
            for group, points in records.items()
            for at, value in points
            if at > self.began and value != (right := load.SERIES * self.load.tick_at(at))
        ]

    def figures(self, log: list[load.Request]) -> dict[str, object]:
        during = [each for each in log if each.ended > self.began and each.began < self.healed]
        seconds = [each.ended - each.began for each in during] or [0]
        return {
            "median_ms": round(statistics.median(seconds) * 1000),
            "max_seconds": round(max(seconds), 1),
            "outcomes": collections.Counter(each.outcome for each in during),
        }

    def details(self) -> dict[str, object]:
        """What helps to understand a run, but is not judged."""
        failed = [f"{each.outcome} {each.text}"[:420] for each in self.requests() if not each.is_ok]
        term = self.witness.status().get("cluster", {}).get("term")
        return {
            "began": time.strftime("%T", time.gmtime(self.began)),
            "healed": time.strftime("%T", time.gmtime(self.healed)),
            "elections": term and term - self.before["term"],
            "exit_codes": {node.name: node.process.poll() for node in self.cluster.nodes},
            "writes": {sender.name: self.figures(sender.requests) for sender in self.load.senders},
            "new_tenant": self.figures(self.new_tenant),
            "queries": {name: self.figures(log) for name, log in self.load.queries.items()},
            "probes": {
                name: collections.Counter(code for at, code in log if self.began < at < self.healed)
                for name, log in self.load.probes.items()
            },
            "messages": list({re.sub(r"\d+", "", text): text for text in failed}.values())[:12],
            "shipped_alerts_after": self.cluster.shipped_alerts(),
            "load_average": round(os.getloadavg()[0], 1),
        }


def start(plan: Plan, variant: catalog.Variant) -> tuple[Cluster, load.Load]:
    hosts.create_network()
    flags = ["--tsdb.wal-segment-size=4MiB"] if variant.name == "disk-full" else []
    cluster = Cluster(
        plan.binary,
        pathlib.Path(plan.out),
        flags + plan.flags,
        has_fake_clocks=variant.name.startswith("clock"),
    )
    cluster.start_bucket()
    history_end = load.import_history(cluster) if variant.name.startswith("bucket") else None
    cluster.start_nodes(load.rules(), has_zones=variant.argument == "zone")
    cluster.start_prometheus()
    workload = load.Load(cluster.nodes)
    workload.start_writes()
    senders = workload.senders
    assert hosts.wait(lambda: all(sender.ticks_acked for sender in senders), 40), "no writes"
    workload.start_queries(history_end)
    assert hosts.wait(lambda: workload.has_records_after(cluster.nodes[0], 0), 40), "no records"
    return cluster, workload


def main(plan: Plan) -> None:
    began = time.time()
    run = Run(plan)
    run.hold_fault()
    seen = run.observe()
    report = run.report | {"failures": judgment.judge(seen)} | dataclasses.asdict(seen)
    report |= run.details()
    # They are easier to read in status.txt.
    del report["statuses"]
    # The CPU time of a process counts only after it has ended.
    run.cluster.programs.kill_all()
    report["cpu_seconds"] = round(sum(os.times()[:4]))
    report["wall_seconds"] = round(time.time() - began)
    (run.out / "report.json").write_text(json.dumps(report, indent=1) + "\n")


if __name__ == "__main__":
    main(Plan(**json.loads(sys.argv[1])))

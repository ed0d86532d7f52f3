"""Senders, checked queries and rules. The value of each sample follows from its time."""

import dataclasses
import itertools
import math
import os
import random
import threading
import time

from client import Client, QueryResult, encode_labels, encode_series
from cluster import Cluster, Node
from hosts import background

SERIES = 30
TICK_MS = 500
TICKS_PER_REQUEST_MAX = 10
BACKOFF_SECONDS_MIN = 0.03
BACKOFF_SECONDS_MAX = 5
BALANCED = "balanced"
RULE_SECONDS = 5
GROUPS = 6
# Enough groups that every node almost certainly evaluates one.
DUE_ALERTS = [f"Due{group}" for group in range(12)]
HISTORY_METRICS = 60
HISTORY_SERIES = 12
HISTORY_SAMPLES = 720
HISTORY_STEP_SECONDS = 30


def rules() -> object:
    selector = f'ticks{{sender="{BALANCED}"}}'
    each: list[dict[str, object]] = []
    for group in range(GROUPS):
        labels = {"group": str(group)}
        each.append({"record": "recorded", "expr": f"sum({selector})", "labels": labels})
        too_few = f"count({selector}) < {SERIES}"
        each.append({"alert": f"False{group}", "expr": too_few, "for": "10s"})
    each += [{"alert": name, "expr": f"sum(alarm) >= {SERIES}"} for name in DUE_ALERTS]
    groups = [
        {"name": f"g{number}", "interval": f"{RULE_SECONDS}s", "rules": [rule]}
        for number, rule in enumerate(each)
    ]
    return {"groups": groups}


def import_history(cluster: Cluster) -> int:
    """Puts old samples into the bucket, and returns the second at which they end."""
    # A month ago, and within one block of two days.
    start = (int(time.time()) // 172_800 - 15) * 172_800
    times = [start + HISTORY_STEP_SECONDS * step for step in range(HISTORY_SAMPLES)]
    # Random values keep the chunks large enough for the relay to disturb them.
    tails = [f" {random.random()} {second}\n" for second in times]
    pairs = itertools.product(range(HISTORY_METRICS), range(HISTORY_SERIES))
    names = [f'old{metric:03}{{i="{index}"}}' for metric, index in pairs]
    cluster.import_samples("".join(name + name.join(tails) for name in names))
    return times[-1]


@dataclasses.dataclass(frozen=True)
class Request:
    began: float
    ended: float
    # The HTTP status of a write; "ok", "warned" or "wrong" for a query.
    outcome: str
    text: str

    @property
    def is_ok(self) -> bool:
        return self.outcome in ("ok", "200", "204")


def compare(began: float, result: QueryResult, expected: int) -> Request:
    found = int(result.series[0]["value"][1]) if result.series else 0
    outcome = "warned" if result.warning else "ok" if found == expected else "wrong"
    return Request(began, time.time(), outcome, f"{found} of {expected} samples; {result.warning}")


class Sender:
    """Writes to one node, or without one through the balancer."""

    def __init__(self, node: Node | None) -> None:
        self.node = node
        self.name = node.name if node else BALANCED
        self.client = Client()
        self.ticks_acked = 0
        self.requests: list[Request] = []
        # The padding makes even the writes of so few series exceed one packet.
        self.series = [
            encode_labels("ticks", sender=self.name, i=index, padding=os.urandom(40).hex())
            for index in range(SERIES)
        ]
        self.alarms = [] if node else [encode_labels("alarm", i=index) for index in range(SERIES)]


class Load:
    """Tick k is a sample with the value k, at k * TICK_MS after the start."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes
        self.start_ms = int(time.time()) * 1000
        self.balanced = Sender(None)
        self.senders = [*(Sender(node) for node in nodes), self.balanced]
        self.ready = dict.fromkeys(nodes, True)
        self.probes: dict[str, list[tuple[float, int]]] = {node.name: [] for node in nodes}
        self.queries: dict[str, list[Request]] = {}
        self.alarm_tick = math.inf
        self.stopped = threading.Event()

    def time_ms(self, tick: int) -> int:
        return self.start_ms + tick * TICK_MS

    def tick_at(self, seconds: float) -> int:
        return (round(seconds * 1000) - self.start_ms) // TICK_MS

    def raise_alarm(self) -> float:
        """Makes the condition of the due alerts true, and returns from when on."""
        # In the future, so that a retry never changes a value that was sent before.
        self.alarm_tick = tick = self.tick_at(time.time()) + 2
        return self.time_ms(tick) / 1000

    def start_writes(self) -> None:
        for sender in self.senders:
            background(self.send, sender)
        for node in self.nodes:
            background(self.probe, node)

    def start_queries(self, history_end: int | None) -> None:
        for node in self.nodes:
            background(self.read, node, self.queries.setdefault(node.name, []))
            if history_end:
                log = self.queries.setdefault(f"{node.name} history", [])
                background(self.read_history, node, log, history_end)

    def send(self, sender: Sender) -> None:
        backoff = BACKOFF_SECONDS_MIN
        while not self.stopped.wait(self.time_ms(sender.ticks_acked) / 1000 - time.time()):
            began = time.time()
            first = sender.ticks_acked
            count = min(max(self.tick_at(began) + 1 - first, 1), TICKS_PER_REQUEST_MAX)
            ticks = range(first, first + count)
            message = encode_series(sender.series, [(self.time_ms(k), k) for k in ticks])
            alarms = [(self.time_ms(k), float(k >= self.alarm_tick)) for k in ticks]
            message += encode_series(sender.alarms, alarms)
            ready = [node for node in self.nodes if self.ready[node]]
            node = sender.node or random.choice(ready or self.nodes)
            response = sender.client.write(node.remote_write, message)
            request = Request(began, time.time(), str(response.status), response.text)
            sender.requests.append(request)
            if request.is_ok:
                sender.ticks_acked = ticks.stop
                backoff = BACKOFF_SECONDS_MIN
            else:
                # Prometheus drops samples after a 4xx. A retry keeps the other checks exact.
                time.sleep(backoff)
                backoff = min(2 * backoff, BACKOFF_SECONDS_MAX)

    def probe(self, node: Node) -> None:
        """The balancer's health check."""
        log = self.probes[node.name]
        while not self.stopped.wait(1):
            target = node.remote_write
            status = node.probe().status
            self.ready[node] = status == 200
            log.append((time.time(), status))
            # No cluster can shorten the wait for a dead host. A node that still responds has to
            # fail its requests itself.
            if [status for _, status in log[-2:]] == [0, 0]:
                self.balanced.client.abort(target)

    def read(self, node: Node, log: list[Request]) -> None:
        client = Client()
        selections = itertools.cycle([*([sender] for sender in self.senders), self.senders])
        while not self.stopped.wait(1):
            log.append(self.count(client, node, next(selections), ticks_max=120))

    def read_history(self, node: Node, log: list[Request], end: int) -> None:
        # Each query reads another metric, so that no cache has it.
        metrics = itertools.cycle(range(HISTORY_METRICS))
        client = Client(seconds_max=130)
        while not self.stopped.wait(2):
            began = time.time()
            expression = f"sum(count_over_time(old{next(metrics):03}[1d]))"
            result = client.query(node.http, expression, end)
            log.append(compare(began, result, HISTORY_SERIES * HISTORY_SAMPLES))

    def count(self, client: Client, node: Node, senders: list[Sender], ticks_max: int) -> Request:
        """Checks that the node finds the last acknowledged samples of these senders."""
        began = time.time()
        acked = min(sender.ticks_acked for sender in senders)
        names = "|".join(sender.name for sender in senders)
        expression = f'sum(count_over_time(ticks{{sender=~"{names}"}}[{ticks_max * TICK_MS}ms]))'
        result = client.query(node.http, expression, self.time_ms(acked - 1) / 1000)
        return compare(began, result, min(acked, ticks_max) * SERIES * len(senders))

    def has_caught_up(self, since: float) -> bool:
        tick = self.tick_at(time.time())
        return all(tick - sender.ticks_acked < 4 for sender in self.senders) and all(
            any(query.began > since and query.is_ok for query in log[-3:])
            for log in self.queries.values()
        )

    def records(self, node: Node) -> dict[str, list[tuple[float, float]]]:
        """The times and values that each recording group has stored."""
        result = Client(seconds_max=12).query(node.http, "recorded[1d]", time.time())
        return {
            series["metric"]["group"]: [(at, float(value)) for at, value in series["values"]]
            for series in result.series
        }

    def has_records_after(self, node: Node, moment: float) -> bool:
        return sum(points[-1][0] > moment for points in self.records(node).values()) == GROUPS

"""What a run saves, so that it can be judged again. Times are in Unix seconds."""

import dataclasses
import json
import pathlib
import threading
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

FOLDER = "observations"
# Each tenant with the Prometheus servers that have its samples. vmagent also writes to `mirror`.
ORACLES = {
    "pair": ["prom0", "prom1"],
    "once": ["prom0", "prom1"],
    "single": ["prom0"],
    "agent": ["mirror"],
    "steady": ["monitor"],
}
# These two get the same pair. `once` elects one server.
HA_TENANTS = ("pair", "once")
# With --failovers: the tenants that store a pair once, with its servers. `twins2` gets remote
# write 2.0. The shards only pose as a pair.
TWINS = {"twins1": ["prom0", "prom1"], "twins2": ["prom0", "prom1"], "agents": ["agent0", "agent1"]}
PAIRS = TWINS | {"shards": ["shard0", "shard1"]}
TWIN_ORACLES = {tenant: ["monitor"] for tenant in TWINS}
REPLICA_LABEL = "prometheus_replica"
SCRAPE_SECONDS = 15
STEP_SECONDS = 15
EVALUATION_SECONDS = 30

# A response of the query API.
Body = dict[str, Any]
Oracles = dict[str, list[str]]


@dataclasses.dataclass(frozen=True)
class Phase:
    name: str
    start: float


@dataclasses.dataclass(frozen=True)
class Outage:
    """No samples of the tenant were sent."""

    tenant: str
    start: float
    end: float
    # Whether the sender went on scraping, and delivered those samples afterward.
    is_cut: bool


@dataclasses.dataclass(frozen=True)
class Plan:
    """Only a run with --failovers has one."""

    faults: int


@dataclasses.dataclass(frozen=True)
class Failover:
    """The elected server of a tenant was silenced at `start`."""

    tenant: str
    start: float
    server: str
    # The server that was elected in the end.
    successor: str
    # When a query first returned a later sample.
    visible: float | None


@dataclasses.dataclass(frozen=True)
class Restart:
    """A rolling restart of the nodes."""

    start: float
    end: float


@dataclasses.dataclass(frozen=True)
class Comparison:
    # `present`, `absence`, `graph`, `refresh`, `samples`, `record` or `other record`.
    kind: str
    tenant: str
    time: float
    query: str
    response: Body
    expected: Sequence[Body] = ()


@dataclasses.dataclass(frozen=True)
class History:
    """A query over the whole run: a Prometheus' `alerts`, or the `throttled` writes.

    With --failovers, also the raw `samples` of a server or tenant, the same `merged` by
    deduplication, and a tenant's `presence`, which is the graph of all its series.
    """

    kind: str
    server: str
    response: Body


@dataclasses.dataclass(frozen=True)
class Notification:
    time: float
    is_firing: bool
    labels: dict[str, str]


@dataclasses.dataclass(frozen=True)
class Breakdown:
    """A step or an observer has failed."""

    time: float
    text: str


@dataclasses.dataclass(frozen=True)
class Observations:
    phases: Sequence[Phase] = ()
    outages: Sequence[Outage] = ()
    # Too many to keep in memory.
    comparisons: Iterable[Comparison] = ()
    histories: Sequence[History] = ()
    notifications: Sequence[Notification] = ()
    breakdowns: Sequence[Breakdown] = ()
    # Pairs of a node and a line of its log.
    logs: Sequence[tuple[str, str]] = ()
    plan: Plan | None = None
    failovers: Sequence[Failover] = ()
    restarts: Sequence[Restart] = ()
    # The lines of nginx's access log.
    requests: Sequence[str] = ()


Observation = (
    Phase | Outage | Plan | Failover | Restart | Comparison | History | Notification | Breakdown
)
LOCK = threading.Lock()


def save(observation: Observation) -> None:
    with LOCK, open(f"{FOLDER}/{type(observation).__name__}.jsonl", "a") as file:
        file.write(json.dumps(vars(observation), separators=(",", ":")) + "\n")


def read[T](out: pathlib.Path, kind: type[T]) -> Iterator[T]:
    if (path := out / FOLDER / f"{kind.__name__}.jsonl").exists():
        with path.open() as file:
            # An interrupted run may leave half a line.
            yield from (kind(**json.loads(line)) for line in file if line.endswith("\n"))


def load(out: pathlib.Path) -> Observations:
    logs = sorted(out.glob("n[0-9].log"))
    access = out / "access.log"
    return Observations(
        phases=list(read(out, Phase)),
        outages=list(read(out, Outage)),
        comparisons=read(out, Comparison),
        histories=list(read(out, History)),
        notifications=list(read(out, Notification)),
        breakdowns=list(read(out, Breakdown)),
        logs=[(log.stem, line) for log in logs for line in log.read_text().splitlines()],
        plan=next(read(out, Plan), None),
        failovers=list(read(out, Failover)),
        restarts=list(read(out, Restart)),
        requests=access.read_text().splitlines() if access.exists() else [],
    )

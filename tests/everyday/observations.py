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
    "accepted": ["prom0", "prom1"],
    "single": ["prom0"],
    "agent": ["mirror"],
    "steady": ["monitor"],
}
# These two get the same pair. `accepted` has `accept_ha_samples`.
HA_TENANTS = ("pair", "accepted")
REPLICA_LABEL = "prometheus_replica"
SCRAPE_SECONDS = 15
STEP_SECONDS = 15
EVALUATION_SECONDS = 30

# A response of the query API.
Body = dict[str, Any]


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
    """A query over the whole run: a Prometheus' `alerts`, or the `throttled` writes."""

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


Observation = Phase | Outage | Comparison | History | Notification | Breakdown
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
    return Observations(
        phases=list(read(out, Phase)),
        outages=list(read(out, Outage)),
        comparisons=read(out, Comparison),
        histories=list(read(out, History)),
        notifications=list(read(out, Notification)),
        breakdowns=list(read(out, Breakdown)),
        logs=[(log.stem, line) for log in logs for line in log.read_text().splitlines()],
    )

"""Decides from the observations of a run whether it has passed. All functions are pure."""

import dataclasses
import itertools
import re
from collections.abc import Iterator, Sequence

PAUSE_SECONDS_MAX = 15
ALERT_DELAY_SECONDS_MAX = 45
RECOVERY_SECONDS_MAX = 60

# The phrases with which `granary status` names a cause. A list of nodes may stand for one node.
AND = r"(?:,? and |,? or |, )"
NODES = rf"\bn\d+(?:{AND}n\d+)*"
VICTIM = rf"\b(?:n\d+{AND})*<victim>\b(?:{AND}n\d+)*"
LINK_FROM = f"{VICTIM} cannot reach {NODES}"
LINK_TO = f"{NODES} cannot reach {VICTIM}"
LINK = f"{LINK_FROM}|{LINK_TO}"
DOWN = f"{VICTIM} (?:is|are) down"
CLOCK = f"the clocks? of {VICTIM}"
DISK = f"the disks? of {VICTIM}"
FILES = "open files"
BUCKET = "bucket"
BLAME = f"{LINK_FROM}|{DOWN}|{CLOCK}|{DISK}".replace("<victim>", r"n\d+")


@dataclasses.dataclass(frozen=True)
class Observations:
    """Durations are in seconds. The defaults are those of a flawless run."""

    victims: Sequence[str] = ()
    # Nodes besides the victims that a status may rightly blame.
    suspects: Sequence[str] = ()
    keeps_quorum: bool = True
    # A regular expression about the first victim, if the fault leaves something to name.
    cause: str | None = None
    # Pairs of a node and its output of `granary status`, late in the fault.
    statuses: Sequence[tuple[str, str]] = ()
    missing: Sequence[str] = ()
    wrong_responses: Sequence[str] = ()
    rejected_writes: Sequence[str] = ()
    wrong_records: Sequence[str] = ()
    record_gaps: int = 0
    false_alerts: Sequence[str] = ()
    recovery: float | None = 0
    have_rules_recovered: bool = True
    pause: float = 0
    # From the moment at which the condition became true; None if the alert never arrived.
    alert_delays: Sequence[float | None] = ()


def judge(seen: Observations) -> list[str]:
    """The reasons why the run has failed."""
    return [*data_failures(seen), *delay_failures(seen), *status_failures(seen)]


def data_failures(seen: Observations) -> Iterator[str]:
    for what, examples in [
        ("final counts of acknowledged samples that failed", seen.missing),
        ("wrong responses without a warning", seen.wrong_responses),
        ("correct writes that got a 4xx", seen.rejected_writes),
        ("wrong recorded values", seen.wrong_records),
        ("false alerts", seen.false_alerts),
    ]:
        if examples:
            yield f"{what}: {len(examples)} ({' '.join(examples[0].split())[:120]})"
    if seen.record_gaps:
        yield f"evaluations missing from the records: {seen.record_gaps}"
    if seen.recovery is None:
        yield f"the cluster did not recover in {RECOVERY_SECONDS_MAX} s"
    elif not seen.have_rules_recovered:
        yield f"the recording rules did not catch up in {RECOVERY_SECONDS_MAX} s"


def delay_failures(seen: Observations) -> Iterator[str]:
    delays = seen.alert_delays
    if never := delays.count(None):
        yield f"{never} of {len(delays)} alerts never fired"
    if not seen.keeps_quorum:
        return
    if late := sum(delay > ALERT_DELAY_SECONDS_MAX for delay in delays if delay is not None):
        yield f"{late} of {len(delays)} alerts fired more than {ALERT_DELAY_SECONDS_MAX} s late"
    if seen.pause > PAUSE_SECONDS_MAX:
        yield f"the sender behind the balancer paused for more than {PAUSE_SECONDS_MAX} s"


def status_failures(seen: Observations) -> Iterator[str]:
    said = [(node, line) for node, text in seen.statuses for line in complaints(text)]
    if seen.cause:
        cause = seen.cause.replace("<victim>", seen.victims[0] if seen.victims else "")
        if not any(re.search(cause, line, re.IGNORECASE) for _, line in said):
            yield "no status names the cause"
    guilty = {*seen.victims, *seen.suspects}
    for node, line in said:
        if node not in seen.victims and (names := blamed(line)) and not names & guilty:
            yield f"the status of {node} blames only healthy nodes ({line[:120]})"
            return


def complaints(status: str) -> Iterator[str]:
    """The parts of a status that report a problem. Even a healthy one mentions the bucket."""
    facts, _, table = status.partition("\n\n")
    for line in facts.splitlines():
        name, _, text = line.partition(" ")
        text = text.strip()
        if name == "warning" or (name == "state" and text != "ready"):
            yield text
        elif name == "bucket" and ": " in text:
            yield f"bucket: {text}"
    header, *rows = table.splitlines() or [""]
    for row in rows:
        # By position, because a cell may be empty or have several words.
        if "LIVE" in header and row[header.index("LIVE") :].startswith("no"):
            yield f"{row[header.index('NAME') :].split()[0]} is down"


def blamed(complaint: str) -> set[str]:
    """The nodes that a complaint blames. A broken link blames both of its ends."""
    phrases = re.findall(BLAME, complaint, re.IGNORECASE)
    return set(re.findall(r"\bn\d+", " ".join(phrases)))


def longest_pause(acks: Sequence[float], began: float, ended: float) -> float:
    """A pause that outlasts the fault counts up to its end."""
    times = [began, *sorted(ack for ack in acks if began < ack < ended), ended]
    return max(later - earlier for earlier, later in itertools.pairwise(times))


def count_gaps(times: Sequence[float], interval: float) -> int:
    steps = (round((later - earlier) / interval) for earlier, later in itertools.pairwise(times))
    return sum(max(0, step - 1) for step in steps)

"""What a Prometheus HA pair sends: pods that come and go, scraped with a little jitter.

Pods replay the targets of `a-demo.om.gz` in REALDATA_DIR, which are scraped every five seconds.
Without that file they have generated values.
"""

import gzip
import os
import random
import re
import struct
import sys
from array import array
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from itertools import accumulate, pairwise
from pathlib import Path

from harness import field, labels, varint, write_request

from . import pods

RECORDING = Path(os.environ.get("REALDATA_DIR", "../shared/realdata")) / "a-demo.om.gz"
IS_REAL = RECORDING.exists()
HISTOGRAM = "demo_api_request_duration_seconds_bucket" if IS_REAL else "http_request_duration_seconds_bucket"
GAUGE = "process_resident_memory_bytes" if IS_REAL else "process_memory_bytes"
SERVERS = 2
# Recorded values for each scrape. The second server sees the one after the first server's.
TICKS = 3
LATE_SHARE = 0.05
# Prometheus' default.
REQUEST_SAMPLES = 2_000
STALE = struct.pack("<Q", 0x7FF0000000000002)
SAMPLE_START = field(2, bytes(16))[:2] + b"\x09"
SAMPLE_BYTES = 18


@dataclass
class Recorded:
    """A series of a target. A counter has its increases in place of its values."""

    names: dict[str, str]
    values: list[float]

    def __post_init__(self) -> None:
        self.is_counter = self.names["__name__"].endswith(("_total", "_bucket", "_count", "_sum"))
        self.values = [max(b - a, 0) if self.is_counter else b for a, b in pairwise(self.values)]


@cache
def targets() -> list[list[Recorded]]:
    """The series of each kind of pod."""
    if not IS_REAL:
        print(f"{RECORDING} does not exist, so the values are generated", file=sys.stderr)
        kinds = ([values.next() for _ in range(800)] for values in map(pods.Values, range(pods.KINDS)))
        return [[Recorded(names, list(values)) for names, values in zip(pods.metrics(), zip(*rows))]
                for rows in kinds]
    columns = defaultdict(list)
    with gzip.open(RECORDING, "rt", encoding="utf-8") as file:
        for series, value, _ in (line.rsplit(" ", 2) for line in file if not line.startswith("#")):
            columns[series].append(float(value))
    found = defaultdict(list)
    for series, values in columns.items():
        names = dict(re.findall(r'(\w+)="([^"]*)"', series), __name__=series.split("{")[0])
        found[names["instance"]].append(Recorded(names, values))
    return list(found.values())


class Pod:
    """A target from its first scrape to its stale markers."""

    def __init__(self, number: int, times_ms: range, ends: bool) -> None:
        self.random = random.Random(number)
        self.series = targets()[number % len(targets())]
        self.times_ms = times_ms
        self.ends = ends
        self.phase_ms = self.random.randrange(times_ms.step // 2)
        self.totals = [0.0] * len(self.series)
        self.names = [[labels(**one.names | pods.target(number), prometheus_replica=f"prometheus-{server}")
                       for one in self.series] for server in range(SERVERS)]

    def scrape(self, start_ms: int, end_ms: int) -> list[list[bytearray]]:
        """The encoded samples of the next time, for each server and series."""
        times_ms = range(max(start_ms, self.times_ms.start), min(end_ms, self.times_ms.stop), self.times_ms.step)
        first = times_ms.start // times_ms.step * TICKS
        ticks = range(first, first + len(times_ms) * TICKS)
        # The same for all counters, so that the buckets of a histogram stay in order.
        shuffled = [self.random.getrandbits(20) for _ in ticks]
        blanks = [self.blank(times_ms, server) for server in range(SERVERS)]
        samples: list[list[bytearray]] = [[] for _ in blanks]

        @cache
        def order(length: int, is_counter: bool) -> list[int]:
            return [tick % length for tick in (shuffled if is_counter else ticks)]

        for at, one in enumerate(self.series):
            values = list(map(one.values.__getitem__, order(len(one.values), one.is_counter)))
            if one.is_counter:
                values[0] += self.totals[at]
                values = list(accumulate(values))
                self.totals[at] = values[-1]
            for server, blank in enumerate(blanks):
                floats = array("d", values[server::TICKS]).tobytes()
                if self.ends and times_ms.stop == self.times_ms.stop:
                    floats = floats[:-len(STALE)] + STALE
                samples[server].append(filled(blank, floats))
        return samples

    def offset_ms(self, server: int) -> int:
        """When a server scrapes this pod within each interval."""
        return self.phase_ms + server * self.times_ms.step // TICKS

    def blank(self, times_ms: range, server: int) -> bytes:
        """Samples with their times and without values."""
        offset_ms = self.offset_ms(server)
        delays_ms = (self.random.randrange(3, 10) * (self.random.random() < LATE_SHARE) for _ in times_ms)
        return b"".join(SAMPLE_START + bytes(8) + b"\x10" + varint(ms + offset_ms + delay_ms)
                        for ms, delay_ms in zip(times_ms, delays_ms))


def filled(blank: bytes, floats: bytes) -> bytearray:
    """Puts the values in byte by byte, which is far faster in Python than sample by sample."""
    samples = bytearray(blank)
    for byte in range(8):
        samples[len(SAMPLE_START) + byte::SAMPLE_BYTES] = floats[byte::8]
    return samples


def deployment(count: int, times_ms: range, age_ms: int) -> list[Pod]:
    """`count` pods at a time. They are replaced one after the other, each at the same age."""
    found: list[Pod] = []
    for place in range(count):
        scrapes = max(1, age_ms * (2 * place + 1) // (2 * count) // times_ms.step)
        first_ms = times_ms.start + scrapes * times_ms.step
        changes_ms = [times_ms.start, *range(first_ms, times_ms.stop, age_ms), times_ms.stop]
        for start_ms, end_ms in pairwise(changes_ms):
            found.append(Pod(len(found), range(start_ms, end_ms, times_ms.step), end_ms < times_ms.stop))
    return found


@dataclass
class Request:
    """A body of one of the servers."""

    server: int
    samples: int
    body: bytes
    # When its last pod was scraped, if it has one sample for each series.
    time_ms: int = 0


def as_history(all_pods: list[Pod], times_ms: range) -> Iterator[Request]:
    """With many scrapes of a pod in each request."""
    slices_ms = times_ms[::480]
    for start_ms in slices_ms:
        end_ms = start_ms + slices_ms.step
        for pod in (pod for pod in all_pods if pod.times_ms.start < end_ms and start_ms < pod.times_ms.stop):
            for server, samples in enumerate(pod.scrape(start_ms, end_ms)):
                body = write_request(a + b for a, b in zip(pod.names[server], samples))
                yield Request(server, sum(map(len, samples)) // SAMPLE_BYTES, body)


def as_scraped(all_pods: list[Pod], times_ms: range,
               encode: Callable[[Iterable[bytes]], bytes] = write_request) -> Iterator[Request]:
    """With one sample for each series, as Prometheus sends them."""
    scraped = [(pod, pod.scrape(times_ms.start, times_ms.stop)) for pod in all_pods]
    for time_ms in times_ms:
        for server in range(SERVERS):
            series: list[bytes] = []
            offsets_ms: list[int] = []
            for pod, samples in (one for one in scraped if time_ms in one[0].times_ms):
                at = pod.times_ms.index(time_ms) * SAMPLE_BYTES
                series += (a + b[at:at + SAMPLE_BYTES] for a, b in zip(pod.names[server], samples[server]))
                offsets_ms += [pod.offset_ms(server)] * len(pod.series)
            for first in range(0, len(series), REQUEST_SAMPLES):
                some = series[first:first + REQUEST_SAMPLES]
                yield Request(server, len(some), encode(some), time_ms + offsets_ms[first + len(some) - 1])

"""What the Collectors have scraped or accepted, and how much of it granary returns."""

import dataclasses
import re
import time
from typing import Any

from client import Client
from processes import address

from applications import LARGE, STEADY, Applications
from manual import OTLP, REMOTE_WRITE, Files

# Longer than any run.
RANGE = "[12h]"
# The scraper `load` yields the averages over 1, 5 and 15 minutes.
LOAD_POINTS = 3


@dataclasses.dataclass(frozen=True)
class Count:
    what: str
    found: int
    sent: int

    def is_complete(self) -> bool:
        return 0 < self.sent == self.found

    def __str__(self) -> str:
        return f"{self.what}: {self.sent} sent, {self.found} found"


def query(expression: str) -> list[dict[str, Any]]:
    result = Client().query(address("node"), expression, time.time())
    assert not result.warning, f"{expression}: {result.warning}"
    return result.series


def stored(name: str) -> int:
    totals = query(f"sum(count_over_time({name}{RANGE}))")
    return sum(int(total["value"][1]) for total in totals)


def stored_from_host(collector: str, names: str, files: Files) -> int:
    named = f'host_name="{files.remote_write_host()}"'
    host = named if collector == REMOTE_WRITE else 'host_name="", instance!=""'
    # `count_over_time` would drop the names, and some series differ in nothing else.
    return sum(len(series["values"]) for series in query(f'{{__name__=~"{names}", {host}}}{RANGE}'))


def own_counter(collector: str, names: str, label: str) -> int:
    response = Client().request(address(collector), "/metrics")
    assert response.status == 200, f"the Collector {collector} is down: {response.text}"
    pattern = rf"^otelcol_{names}_metric_points\w*\{{.*{label}.*\}} (\S+)$"
    return sum(int(float(value)) for value in re.findall(pattern, response.text, re.MULTILINE))


def scrapes(collector: str) -> int:
    return own_counter(collector, "scraper_scraped", 'scraper="load"') // LOAD_POINTS


def scraped_points(collector: str) -> int:
    # A full queue makes the receiver count a scrape's points as refused or failed.
    return own_counter(collector, "receiver_(?:accepted|refused|failed)", 'receiver="host_metrics"')


def all_have_arrived(files: Files) -> bool:
    hosts = [stored_from_host(collector, "system_.+", files) for collector in (OTLP, REMOTE_WRITE)]
    return all(hosts) and stored(STEADY) > 0


def take(applications: Applications, files: Files) -> list[Count]:
    counts = []
    for name in REMOTE_WRITE, OTLP:
        # granary is read first, so that a scrape in between cannot make up for a lost one.
        found = stored_from_host(name, "system_cpu_load_average_1m", files)
        counts.append(Count(f"{name}, scrapes", found, scrapes(name)))
        found = stored_from_host(name, "system_.+", files)
        counts.append(Count(f"{name}, scraped points", found, scraped_points(name)))
    for name in STEADY, LARGE:
        counts.append(Count(f"gateway, {name} points", stored(name), applications.accepted[name]))
    return counts

"""The installation of --failovers: default timings, and tenants that store their pair once."""

import struct

import hosts
from client import field, varint

import queries
from installation import (
    ELECTION,
    Config,
    Installation,
    discovered_job,
    job,
    labels_of,
    shop_jobs,
    target,
)
from observations import PAIRS, SCRAPE_SECONDS, TWIN_ORACLES
from processes import WAIT_SECONDS_MAX

SCRAPING = {"scrape_interval": f"{SCRAPE_SECONDS}s"}
CHECKOUT = job("checkout", target("shop"), metrics_path="/checkout")


def checkout_metrics(now: float) -> bytes:
    """A native histogram with schema 0 and two equal buckets. Only protobuf can express one."""
    each = int(now * 10)
    totals = b"\x08" + varint(2 * each) + b"\x11" + struct.pack("<d", 1.5 * each)
    span = field(12, b"\x08\x00\x10\x02")
    # Signed numbers are doubled on the wire, and each bucket is relative to the one before.
    buckets = field(13, varint(2 * each) + varint(0))
    metric = field(7, totals + span + buckets)
    family = field(1, b"shop_checkout_seconds") + b"\x18\x04" + field(4, metric)
    return varint(len(family)) + family


def elected(tenant: str) -> str | None:
    rows = queries.get(tenant, "granary/pairs").get("tenants", [])
    pairs = (pair for row in rows if row["tenant"] == tenant for pair in row["pairs"])
    return next((pair["elected"] for pair in pairs), None)


def shard_of(config: Config, number: int) -> Config:
    sources = ["job", "instance"]
    hashing = {"action": "hashmod", "source_labels": sources, "modulus": 2, "target_label": "__tmp"}
    keeping = {"action": "keep", "source_labels": ["__tmp"], "regex": str(number)}
    return config | {"relabel_configs": [hashing, keeping]}


class Twins(Installation):
    oracles = TWIN_ORACLES
    prometheus_flags = (
        "--enable-feature=native-histograms",
        # Otherwise the first scrape after a restart comes 5 or 10 seconds late, by chance.
        "--scrape.discovery-reload-interval=1s",
    )

    def __init__(self) -> None:
        super().__init__([], is_light=True)
        self.shop.deploy()
        self.shop.protobuf_pages["/checkout"] = checkout_metrics

    def limits(self, series_max: int) -> Config:
        return {"default": {"head_series_limit": series_max, **ELECTION}}

    def own_flags(self) -> list[str]:
        return []

    def start_senders(self) -> None:
        self.start_mirror()
        self.start_prometheus(
            "monitor",
            SCRAPING,
            scrape_configs=[*shop_jobs(), CHECKOUT, discovered_job("granary")],
            rule_files=["shop-rules.yml", self.copy_own_alerts()],
        )
        self.start_servers(0)
        # Two tenants share the Prometheus pair, and must elect the same server.
        assert hosts.wait(lambda: all(map(elected, PAIRS)), WAIT_SECONDS_MAX), "no election"
        self.start_servers(1)

    def start_servers(self, number: int) -> None:
        name = PAIRS["twins1"][number]
        histograms = {"send_native_histograms": True}
        first, second = (self.remote_write(name, it) | histograms for it in ("twins1", "twins2"))
        second["protobuf_message"] = "io.prometheus.write.v2.Request"
        self.start_sender(name, [*shop_jobs(), CHECKOUT], [first, second])
        name = PAIRS["shards"][number]
        jobs = [shard_of(config, number) for config in shop_jobs()]
        self.start_sender(name, jobs, [self.remote_write(name, "shards")])
        name = PAIRS["agents"][number]
        flags = (f"-remoteWrite.label={label}={it}" for label, it in labels_of(name).items())
        self.start_vmagent(name, "agents", *flags)

    def start_sender(self, name: str, jobs: list[Config], remote_write: list[Config]) -> None:
        settings = SCRAPING | {"external_labels": labels_of(name)}
        self.start_prometheus(
            name, settings, scrape_configs=jobs, rule_files=[], remote_write=remote_write
        )

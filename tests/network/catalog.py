"""The table of faults: their variants, and what `granary status` must say about each."""

import dataclasses
import re
from collections.abc import Callable, Iterator

import nemesis
from judgment import BUCKET, CLOCK, DISK, DOWN, FILES, LINK, LINK_FROM, LINK_TO

# Long enough to see that an alert is more than 45 s late.
HOLD_SECONDS = 48
# Without a quorum no delay is judged, and the outage must stay below `--rules.record-wait`.
OUTAGE_HOLD_SECONDS = 25


@dataclasses.dataclass(frozen=True)
class Fault:
    inject: Callable[[nemesis.Scene], Iterator[None]]
    cause: str | None
    # The arguments of a full run. The first one is the default.
    variants: tuple[str, ...] = ("",)


FAULTS = {
    "none": Fault(nemesis.none, None),
    "power-cut": Fault(nemesis.power_cut, DOWN, ("", "zone")),
    "isolate": Fault(nemesis.isolate, f"{LINK}|{DOWN}"),
    "partial": Fault(nemesis.partial, LINK),
    "one-way": Fault(nemesis.one_way, f"{LINK}|{DOWN}"),
    "no-calls-out": Fault(nemesis.no_calls_out, LINK_FROM),
    "no-calls-in": Fault(nemesis.no_calls_in, LINK_TO),
    "flap": Fault(nemesis.flap, f"{LINK}|{DOWN}", ("4",)),
    "loss": Fault(nemesis.loss, None, ("1", "10")),
    "forget": Fault(nemesis.forget, None, ("", "all")),
    "mtu": Fault(nemesis.mtu, LINK),
    "new-ip": Fault(nemesis.new_ip, None),
    "ip-reuse": Fault(nemesis.ip_reuse, DOWN),
    "ip-swap": Fault(nemesis.ip_swap, f"{LINK}|{DOWN}"),
    "dns-silent": Fault(nemesis.dns_silent, LINK),
    "delay": Fault(nemesis.delay, None, ("30", "2")),
    "bucket-drop": Fault(nemesis.bucket_drop, BUCKET, ("", "restart")),
    "bucket-hang": Fault(nemesis.bucket_hang, BUCKET, ("100",)),
    "bucket-slow": Fault(nemesis.bucket_slow, BUCKET),
    "clock": Fault(nemesis.clock, CLOCK, ("300", "-300")),
    "clock-and-stop": Fault(nemesis.clock_and_stop, CLOCK, ("-840", "-300")),
    "disk-full": Fault(nemesis.disk_full, DISK, ("", "all", "restart")),
    "files": Fault(nemesis.files, FILES),
    "few-files": Fault(nemesis.few_files, FILES, ("256",)),
    "pause": Fault(nemesis.pause, DOWN),
}


@dataclasses.dataclass(frozen=True)
class Variant:
    name: str
    argument: str

    def __str__(self) -> str:
        return f"{self.name}:{self.argument}" if self.argument else self.name

    @property
    def has_victim(self) -> bool:
        if self.name.startswith("bucket"):
            return self.argument == "restart"
        return self.name not in ("none", "loss", "delay") and self.argument != "all"

    @property
    def keeps_quorum(self) -> bool:
        """Whether writes and alerts must go on. One wrong clock does not take a node out."""
        return str(self) not in ("ip-swap", "disk-full:all")

    @property
    def hold_seconds(self) -> int:
        return HOLD_SECONDS if self.keeps_quorum else OUTAGE_HOLD_SECONDS


def all_variants() -> list[Variant]:
    return [Variant(name, each) for name, fault in FAULTS.items() for each in fault.variants]


def parse(text: str) -> Variant:
    name, _, argument = text.partition(":")
    if name not in FAULTS:
        raise ValueError(f"there is no fault {name}; the faults: {', '.join(FAULTS)}")
    variants = FAULTS[name].variants
    argument = argument or variants[0]
    number = r"-?[1-9]\d*" if name.startswith("clock") else r"[1-9]\d*"
    if argument not in variants and not (variants[0] and re.fullmatch(number, argument)):
        known = ", ".join(str(Variant(name, each)) for each in variants)
        raise ValueError(f"{name} does not accept the argument {argument}; try {known}")
    return Variant(name, argument)

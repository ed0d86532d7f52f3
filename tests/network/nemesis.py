"""The faults. Each is a generator that yields once, while the fault is in effect."""

import dataclasses
import os
import re
import signal
import socket
import threading
import time
from collections.abc import Iterator, Sequence

import hosts
from client import Client, encode_labels, encode_series
from cluster import GRPC_PORT, HTTP_PORT, WRITE_PORT, Cluster, Node
from hosts import FOLDER, HUB, SUBNET, drop, drop_nothing, shell
from services import RELAY_PORT

SPARE_ADDRESS = SUBNET + "50"
PADDING_REQUESTS_MAX = 30


@dataclasses.dataclass
class Scene:
    cluster: Cluster
    argument: str
    # A fault that harms further nodes adds them here.
    victims: list[Node]
    # The leader comes first.
    others: list[Node]
    # Nodes besides the victims that a status may rightly blame.
    suspects: list[Node] = dataclasses.field(default_factory=list)

    @property
    def victim(self) -> Node:
        return self.victims[0]

    @property
    def number(self) -> int:
        return int(self.argument)


def addresses(nodes: Sequence[Node]) -> str:
    return "{" + ",".join(node.address for node in nodes) + "}"


def packets(sources: Sequence[Node], targets: Sequence[Node], condition: str = "") -> str:
    return f"ip saddr {addresses(sources)} ip daddr {addresses(targets)} {condition}"


def between(some: Sequence[Node], others: Sequence[Node], condition: str = "") -> list[str]:
    return [packets(some, others, condition), packets(others, some, condition)]


def dropping(*matches: str) -> Iterator[None]:
    drop(*matches)
    yield
    drop_nothing()


def cut_power(nodes: Sequence[Node]) -> None:
    # The packets go first, so that no peer sees its connections close.
    drop(f"ip saddr {addresses(nodes)}", f"ip daddr {addresses(nodes)}")
    for node in nodes:
        node.stop()


def none(scene: Scene) -> Iterator[None]:
    """No fault."""
    yield


def power_cut(scene: Scene) -> Iterator[None]:
    """The victim (:zone, two of six nodes) loses power, and starts again afterwards."""
    cut_power(scene.victims)
    yield
    drop_nothing()
    for node in scene.victims:
        scene.cluster.start(node)


def isolate(scene: Scene) -> Iterator[None]:
    """No packets pass between the victim and other nodes. Clients still reach it."""
    yield from dropping(*between(scene.victims, scene.others))


def partial(scene: Scene) -> Iterator[None]:
    """The victim and one follower cannot reach each other. Both reach the third node."""
    scene.suspects = scene.others[-1:]
    yield from dropping(*between(scene.victims, scene.suspects))


def one_way(scene: Scene) -> Iterator[None]:
    """The victim's packets to other nodes vanish, and theirs arrive."""
    yield from dropping(packets(scene.victims, scene.others))


def no_calls_out(scene: Scene) -> Iterator[None]:
    """Other nodes can call the victim, but it cannot call them."""
    yield from dropping(packets(scene.victims, scene.others, f"tcp dport {GRPC_PORT}"))


def no_calls_in(scene: Scene) -> Iterator[None]:
    """The victim can call other nodes, but they cannot call it."""
    yield from dropping(packets(scene.others, scene.victims, f"tcp dport {GRPC_PORT}"))


def flap(scene: Scene) -> Iterator[None]:
    """The victim's links to other nodes are down and up for ARG seconds each."""
    over = threading.Event()

    def toggle() -> None:
        while not over.is_set():
            drop(*between(scene.victims, scene.others))
            over.wait(scene.number)
            drop_nothing()
            over.wait(scene.number)

    thread = hosts.background(toggle)
    yield
    over.set()
    thread.join()


def loss(scene: Scene) -> Iterator[None]:
    """ARG percent of the packets between nodes vanish."""
    nodes = scene.cluster.nodes
    # Heavy loss can break any link for a moment.
    scene.suspects = nodes if scene.number > 1 else []
    yield from dropping(packets(nodes, nodes, f"numgen random mod 100 < {scene.number}"))


def forget(scene: Scene) -> Iterator[None]:
    """A firewall forgets the victim's connections to other nodes (:all, those of all nodes)."""
    scene.suspects = list(scene.victims or scene.cluster.nodes)
    affected = {node.address for node in scene.suspects}
    matches = []
    for node in scene.cluster.nodes:
        for line in shell(f"ss -Htn state established dport = :{GRPC_PORT}", node.name).split("\n"):
            if ends := re.findall(r"([\d.]+):(\d+)", line):
                (source, port), (target, _) = ends
                if {source, target} & affected:
                    matches += [f"ip saddr {source} tcp sport {port}"]
                    matches += [f"ip daddr {source} tcp dport {port}"]
    assert matches, "the nodes have no connections"
    yield from dropping(*matches)


def mtu(scene: Scene) -> Iterator[None]:
    """Packets above 1,400 bytes between the victim and other nodes vanish."""
    yield from dropping(*between(scene.victims, scene.others, "ip length > 1400"))


def new_ip(scene: Scene) -> Iterator[None]:
    """The victim loses power and starts with a new address. DNS follows afterwards."""
    cut_power([scene.victim])
    scene.cluster.move(scene.victim, SPARE_ADDRESS)
    scene.cluster.start(scene.victim)
    yield
    scene.cluster.dns.addresses[scene.victim.name] = SPARE_ADDRESS


def ip_reuse(scene: Scene) -> Iterator[None]:
    """The victim stops, and a new query node gets its address. It returns with another one."""
    cluster = scene.cluster
    address = scene.victim.address
    scene.victim.stop(signal.SIGTERM)
    del cluster.dns.addresses[scene.victim.name]
    cluster.move(scene.victim, SPARE_ADDRESS)
    cluster.start(cluster.add_node(9, address, "--role=query"))
    yield
    cluster.dns.addresses[scene.victim.name] = SPARE_ADDRESS
    cluster.start(scene.victim)


def ip_swap(scene: Scene) -> Iterator[None]:
    """The victim and a follower restart with each other's address. DNS follows afterwards."""
    scene.victims.append(scene.others[-1])
    swapped = [node.address for node in reversed(scene.victims)]
    for node in scene.victims:
        node.stop()
    for node, address in zip(scene.victims, swapped, strict=True):
        scene.cluster.move(node, address)
    for node in scene.victims:
        scene.cluster.start(node)
    yield
    scene.cluster.dns.addresses.update({node.name: node.address for node in scene.victims})


def dns_silent(scene: Scene) -> Iterator[None]:
    """DNS does not respond, and the victim restarts."""
    drop("udp dport 53")
    scene.cluster.restart(scene.victim)
    yield
    drop_nothing()


def delay(scene: Scene) -> Iterator[None]:
    """Packets take ARG milliseconds between nodes, and half of that to the client."""
    for node in scene.cluster.nodes:
        add_delay(scene.cluster.programs, node.name, scene.number / 2)
    yield


def add_delay(programs: hosts.Programs, port: str, delay_ms: float) -> None:
    """Puts a slow wire between a host and the bridge. Not every kernel has netem."""
    near = f"{port}near"
    far = f"{port}far"
    bridge = f"{port}bridge"
    switch = FOLDER / near
    shell(f"ip link add {bridge} type bridge; ip link set {bridge} up", HUB)
    shell(f"ip tuntap add {near} mode tap; ip tuntap add {far} mode tap", HUB)
    programs.start("vde", HUB, ["vde_switch", "--hub", "--tap", near, "--sock", str(switch)])
    assert hosts.wait((switch / "ctl").exists, 10), "vde_switch did not start"
    programs.start("vde", HUB, ["wirefilter", "-v", f"{switch}:tap://{far}", "-d", str(delay_ms)])
    shell(f"ip link set {near} master {bridge} up; ip link set {far} master br0 up", HUB)
    assert hosts.wait(lambda: "LOWER_UP" in shell(f"ip link show {far}", HUB), 10), "no wirefilter"
    # A bridge starts to forward up to a second after the carrier has come.
    time.sleep(1)
    shell(f"ip link set {port} master {bridge}", HUB)


def bucket_drop(scene: Scene) -> Iterator[None]:
    """Packets to the bucket vanish (:restart, and the victim restarts)."""
    drop(f"tcp dport {RELAY_PORT}")
    for node in scene.victims:
        scene.cluster.restart(node)
    yield
    drop_nothing()


def bucket_hang(scene: Scene) -> Iterator[None]:
    """ARG percent of the bucket's responses stop in the middle of the body."""
    scene.cluster.relay.hanging_share = scene.number / 100
    yield
    scene.cluster.relay.hanging_share = 0


def bucket_slow(scene: Scene) -> Iterator[None]:
    """The bucket sends 500 bytes a second on each connection."""
    scene.cluster.relay.is_slow = True
    yield
    scene.cluster.relay.is_slow = False


def clock(scene: Scene) -> Iterator[None]:
    """The victim's clock jumps by ARG seconds, and back afterwards."""
    scene.victim.shift_clock(scene.number)
    yield
    scene.victim.shift_clock(0)


def clock_and_stop(scene: Scene) -> Iterator[None]:
    """The victim's clock jumps by ARG seconds, and then a follower stops."""
    stopped = scene.others[-1]
    scene.victims.append(stopped)
    scene.victim.shift_clock(scene.number)
    time.sleep(5)
    stopped.stop(signal.SIGTERM)
    yield
    scene.victim.shift_clock(0)
    scene.cluster.start(stopped)


def disk_full(scene: Scene) -> Iterator[None]:
    """The victim's disk is full (:all, every disk; :restart, and the victim restarts)."""
    scene.victims = scene.victims or list(scene.cluster.nodes)
    for node in scene.victims:
        used_kib = int(shell(f"df --output=used {node.disk}").split()[-1])
        shell(f"mount -o remount,size={used_kib + 1024}k {node.disk}")
        shell(f"head -c 64M /dev/zero > {node.disk}/filler || true")
    use_up_journal(scene.others[0])
    if scene.argument == "restart":
        scene.cluster.restart(scene.victim)
    yield
    for node in scene.victims:
        shell(f"rm {node.disk}/filler; mount -o remount,size=16g {node.disk}")


def use_up_journal(node: Node) -> None:
    """Journal segments are allocated ahead, so a full disk shows only when they run out."""
    for turn in range(PADDING_REQUESTS_MAX):
        series = [encode_labels("padding", text=os.urandom(500).hex()) for _ in range(1000)]
        message = encode_series(series, [(int(time.time() * 1000), 1)])
        if Client(seconds_max=12).write(node.remote_write, message).status != 204 and turn > 3:
            return


def files(scene: Scene) -> Iterator[None]:
    """The victim can open no further file or socket."""
    prlimit = f"prlimit --pid {scene.victim.process.pid}"
    limit = shell(f"{prlimit} --nofile --output SOFT --noheadings").strip()
    shell(f"{prlimit} --nofile=8:")
    yield
    if scene.victim.process.poll() is None:
        shell(f"{prlimit} --nofile={limit}:")


def few_files(scene: Scene) -> Iterator[None]:
    """The victim restarts with a limit of ARG open files, and 300 idle clients connect."""
    scene.cluster.restart(scene.victim, "prlimit", f"--nofile={scene.number}")
    hosts.wait(scene.victim.is_ready, 20)
    idle = []
    for port in [HTTP_PORT, WRITE_PORT] * 150:
        idle.append(stream := socket.socket())
        stream.setblocking(False)
        stream.connect_ex((scene.victim.address, port))
    yield
    for stream in idle:
        stream.close()


def pause(scene: Scene) -> Iterator[None]:
    """The victim's process is stopped with SIGSTOP."""
    for node in scene.victims:
        node.process.send_signal(signal.SIGSTOP)
    yield
    for node in scene.victims:
        node.process.send_signal(signal.SIGCONT)

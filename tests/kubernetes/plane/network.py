"""The pods' network, the addresses of Services, and network policies."""

import contextlib
import itertools
import socket
import time

from .api import Api, Object, port_number, selects
from .system import background, shell

HOST = "10.99.0.1"
SERVICES = "10.96.0.0/24"
BUFFER_BYTES = 1 << 16


def make_bridge() -> None:
    # Without a fixed hardware address the bridge takes another one whenever a pod goes.
    shell(
        f"""ip link set lo up
        ip link add br0 address 02:00:00:00:00:01 type bridge
        ip address add {HOST}/16 dev br0
        ip link set br0 up
        ip route add local {SERVICES} dev lo"""
    )


def connect(handle: str, number: int) -> str:
    """Makes a network namespace at the path `handle`, and returns its address."""
    address = f"10.99.{1 + number // 250}.{1 + number % 250}"
    shell(
        f"""touch {handle}
        unshare --net={handle} sh -ec '
          ip link add eth0 type veth peer name pod{number} netns 1
          ip address add {address}/16 dev eth0
          ip link set eth0 up
          ip link set lo up
          ip route add {SERVICES} via {HOST}'
        ip link set pod{number} master br0 up"""
    )
    return address


def disconnect(handle: str, number: int) -> None:
    shell(f"ip link delete pod{number}; umount {handle}")


def endpoints(api: Api, namespace: str, service: str, port: str) -> list[tuple[Object, int]]:
    """The ready endpoints of a Service's named port, each with its pod's port."""
    found = []
    for item in api.all("endpointslices", namespace):
        if item["metadata"]["labels"]["kubernetes.io/service-name"] == service:
            ready = [point for point in item["endpoints"] or [] if point["conditions"]["ready"]]
            ports = [entry["port"] for entry in item["ports"] or [] if entry["name"] == port]
            found += itertools.product(ready, ports)
    return found


def allows(api: Api, source: Object, target: Object, port: int) -> bool:
    """Whether the network policies let one pod reach another."""
    policies = [
        policy["spec"]
        for policy in api.all("networkpolicies", target["metadata"]["namespace"])
        if selects(policy["spec"]["podSelector"], target)
    ]
    for rule in (rule for policy in policies for rule in policy.get("ingress", [])):
        ports = [port_number(target, entry["port"]) for entry in rule.get("ports", [])]
        peers = [is_peer(api, peer, source, target) for peer in rule.get("from", [])]
        if (not ports or port in ports) and (not peers or any(peers)):
            return True
    return not policies


def is_peer(api: Api, peer: Object, source: Object, target: Object) -> bool:
    name = source["metadata"]["namespace"]
    if "namespaceSelector" in peer:
        namespace = api.get("namespaces", "", name)
        is_there = namespace is not None and selects(peer["namespaceSelector"], namespace)
    else:
        is_there = name == target["metadata"]["namespace"]
    return is_there and selects(peer.get("podSelector", {}), source)


def serve_services(api: Api) -> None:
    """As with kube-proxy, a new connection goes to a ready pod, and then stays with it."""
    served = set()
    while True:
        for service in api.all("services"):
            address = service["spec"]["clusterIP"]
            for port in service["spec"]["ports"]:
                if address != "None" and (address, port["port"]) not in served:
                    served.add((address, port["port"]))
                    forward(api, (address, port["port"]), service, port["name"])
        time.sleep(0.1)


def forward(api: Api, address: tuple[str, int], service: Object, port: str) -> None:
    background(accept, api, socket.create_server(address), service["metadata"], port)


def accept(api: Api, listener: socket.socket, service: Object, port: str) -> None:
    namespace = service["namespace"]
    for turn in itertools.count():
        client, (caller, _) = listener.accept()
        if not (ready := endpoints(api, namespace, service["name"], port)):
            client.close()
            continue
        point, number = ready[turn % len(ready)]
        target = api.get("pods", namespace, point["targetRef"]["name"])
        sources = [pod for pod in api.all("pods") if pod["status"].get("podIP") == caller]
        # The machine itself may reach every pod.
        if target and all(allows(api, source, target, number) for source in sources):
            background(relay, client, (point["addresses"][0], number))
        else:
            client.close()


def relay(client: socket.socket, address: tuple[str, int]) -> None:
    with client, contextlib.suppress(OSError), socket.create_connection(address) as server:
        for side in client, server:
            side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        answers = background(copy, server, client)
        copy(client, server)
        answers.join()


def copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(BUFFER_BYTES):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)

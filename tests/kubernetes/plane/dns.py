"""The cluster's DNS server: A and SRV records of Services and their pods."""

import socket
import struct
from collections.abc import Iterator

from .api import Api
from .network import HOST, endpoints

DOMAIN = "svc.cluster.local"
A = 1
SRV = 33
HEADER_BYTES = 12
# More would not fit into the 512 bytes of an answer, and TCP is not played.
RECORDS_MAX = 4
ANSWER = 0x8580
NO_SUCH_NAME = 3


def resolv_conf(namespace: str) -> str:
    search = f"{namespace}.{DOMAIN} {DOMAIN} cluster.local"
    return f"nameserver {HOST}\nsearch {search}\noptions ndots:5\n"


def serve(api: Api) -> None:
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind((HOST, 53))
    while True:
        query, client = server.recvfrom(512)
        server.sendto(answer(api, query), client)


def answer(api: Api, query: bytes) -> bytes:
    labels = []
    end = HEADER_BYTES
    while length := query[end]:
        labels.append(query[end + 1 : end + 1 + length].decode().lower())
        end += 1 + length
    [wanted] = struct.unpack_from("!H", query, end + 1)
    asked = ".".join(labels)
    known = [(kind, data) for name, kind, data in records(api, asked) if name == asked]
    found = [data for kind, data in known if kind == wanted][:RECORDS_MAX]
    flags = ANSWER if known else ANSWER | NO_SUCH_NAME
    message = query[:2] + struct.pack("!5H", flags, 1, len(found), 0, 0)
    message += query[HEADER_BYTES : end + 5]
    for data in found:
        # The name points to the question. The class is 1, and the time to live 0.
        message += struct.pack("!3HIH", 0xC000 | HEADER_BYTES, wanted, 1, 0, len(data)) + data
    return message


def records(api: Api, asked: str) -> Iterator[tuple[str, int, bytes]]:
    """The records of the Service that the name belongs to."""
    for service in api.all("services"):
        name = service["metadata"]["name"]
        namespace = service["metadata"]["namespace"]
        domain = f"{name}.{namespace}.{DOMAIN}"
        if not asked.endswith(domain):
            continue
        if service["spec"]["clusterIP"] != "None":
            yield domain, A, socket.inet_aton(service["spec"]["clusterIP"])
            continue
        [port] = service["spec"]["ports"]
        for point, number in endpoints(api, namespace, name, port["name"]):
            address = socket.inet_aton(point["addresses"][0])
            yield domain, A, address
            if "hostname" in point:
                host = f"{point['hostname']}.{domain}"
                yield host, A, address
                target = struct.pack("!3H", 0, 0, number) + encode(host)
                yield f"_{port['name']}._tcp.{domain}", SRV, target


def encode(name: str) -> bytes:
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"

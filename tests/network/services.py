"""What the client serves to the nodes: DNS, a relay in front of the bucket, and an Alertmanager."""

import contextlib
import http.server
import json
import random
import socket
import struct
import time

from hosts import CLIENT, SUBNET, background

STORE = SUBNET + "101"
STORE_PORT = 24900
RELAY_PORT = 24901
ALERTMANAGER_PORT = 24902
DNS_HEADER_BYTES = 12
# The relay disturbs only larger pieces of a response, so that its header arrives.
HTTP_HEADER_BYTES_MAX = 1000


class Dns:
    def __init__(self) -> None:
        # By the first label of the name.
        self.addresses: dict[str, str] = {}
        self.server = socket.socket(type=socket.SOCK_DGRAM)
        self.server.bind((CLIENT, 53))
        background(self.serve)

    def serve(self) -> None:
        while True:
            query, caller = self.server.recvfrom(512)
            self.server.sendto(self.respond(query), caller)

    def respond(self, query: bytes) -> bytes:
        question = query[DNS_HEADER_BYTES : query.index(0, DNS_HEADER_BYTES) + 5]
        address = self.addresses.get(question[1 : 1 + question[0]].decode())
        record = b""
        if address and question.endswith(b"\0\1\0\1"):
            # An A record whose name points to the question, valid for 30 s.
            record = struct.pack("!3HIH", 0xC000 | DNS_HEADER_BYTES, 1, 1, 30, 4)
            record += socket.inet_aton(address)
        flags = 0x8180 if address else 0x8183
        return query[:2] + struct.pack("!5H", flags, 1, bool(record), 0, 0) + question + record


class Relay:
    def __init__(self) -> None:
        self.hanging_share = 0.0
        self.is_slow = False
        # The connections that hang must stay open.
        self.hanging: list[socket.socket] = []
        background(self.serve, socket.create_server((CLIENT, RELAY_PORT)))

    def serve(self, server: socket.socket) -> None:
        while True:
            node, _ = server.accept()
            store = socket.socket()
            if store.connect_ex((STORE, STORE_PORT)) == 0:
                background(self.copy_requests, node, store)
                background(self.copy_responses, store, node)

    def copy_requests(self, node: socket.socket, store: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := node.recv(1 << 16):
                store.sendall(data)
            store.shutdown(socket.SHUT_WR)

    def copy_responses(self, store: socket.socket, node: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := store.recv(1 << 16):
                if len(data) > HTTP_HEADER_BYTES_MAX and random.random() < self.hanging_share:
                    node.sendall(data[:-100])
                    self.hanging.append(node)
                    return
                while len(data) > HTTP_HEADER_BYTES_MAX and self.is_slow:
                    node.sendall(data[:500])
                    data = data[500:]
                    time.sleep(1)
                node.sendall(data)
            node.shutdown(socket.SHUT_WR)


def start_alertmanager() -> dict[str, float]:
    """Returns a table that fills with the time at which each alert first arrived."""
    arrivals: dict[str, float] = {}

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            for alert in json.loads(self.rfile.read(int(self.headers["Content-Length"]))):
                arrivals.setdefault(alert["labels"]["alertname"], time.time())
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    background(http.server.ThreadingHTTPServer((CLIENT, ALERTMANAGER_PORT), Handler).serve_forever)
    return arrivals

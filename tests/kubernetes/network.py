"""Pods as processes in network namespaces, with a DNS server for their headless service."""

import os
import pathlib
import signal
import subprocess
import sys
import time

import yaml

import client

MAKE_SECRET = pathlib.Path(__file__).parents[2] / "deploy/kubernetes/make-secret"
NETWORK = "10.99.0"
HOST = f"{NETWORK}.1"
NAMESPACE = "monitoring.svc.cluster.local"
READY_SECONDS_MAX = 60
STOP_SECONDS_MAX = 20
DRAIN_SECONDS_MAX = 60
LOG_LINES_SHOWN = 12

# Waits until the pod's interface is there, then becomes the node. The volume belongs to the pod's
# name; everything outside of it is as on this machine.
START = """
hostname "$0"
mount --bind "$1/resolv.conf" /etc/resolv.conf
mount -t tmpfs tmpfs "$(dirname "$2")"
mkdir "$2"
mount --bind "$1/$0" "$2"
read -r _
shift 2
exec env -i "$@"
"""


class Network:
    """The bridge and the DNS server, in the namespaces of this process."""

    def __init__(self, directory, manifest):
        service = manifest.headless_service
        self.directory = directory
        self.service = service
        self.addresses = {}
        # Without a fixed address the bridge takes another one whenever a pod goes, and the DNS
        # server is out of reach until the pods notice.
        run("ip link add br0 address 02:00:00:00:00:01 type bridge")
        run(f"ip address add {HOST}/24 dev br0")
        run("ip link set br0 up")
        run("ip link set lo up")
        (directory / "resolv.conf").write_text(
            f"nameserver {HOST}\n"
            f"search {NAMESPACE} svc.cluster.local cluster.local\n"
            "options ndots:5\n"
        )
        made = subprocess.run([MAKE_SECRET], check=True, capture_output=True, text=True)
        self.secret = yaml.safe_load(made.stdout)["stringData"]
        # Stands for the mounted Secret.
        self.mounted = directory / "secret"
        self.mounted.mkdir()
        for name, text in self.secret.items():
            (self.mounted / name).write_text(text)
        self.hosts = directory / "hosts"
        self.hosts.touch()
        self.dns_pid = directory / "dnsmasq.pid"
        domain = f"{service}.{NAMESPACE}"
        # The last record names a pod that does not exist.
        records = " ".join(
            f"--srv-host=_grpc._tcp.{domain},{manifest.name}-{ordinal}.{domain},"
            f"{manifest.container_port('grpc')}"
            for ordinal in [*range(manifest.replicas), 99]
        )
        run(
            f"dnsmasq --conf-file=/dev/null --pid-file={self.dns_pid} --user= --group= --no-resolv"
            f" --no-hosts --addn-hosts={self.hosts} --local=/cluster.local/"
            f" --listen-address={HOST} --bind-interfaces {records}"
        )

    def publish(self, pod, address):
        """Gives the pod's name this address, as the headless Service does."""
        self.addresses[pod] = address
        lines = [
            f"{address} {name}.{self.service}.{NAMESPACE} {self.service}.{NAMESPACE}\n"
            for name, address in self.addresses.items()
        ]
        self.hosts.write_text("".join(lines))
        # dnsmasq reads the file again.
        os.kill(int(self.dns_pid.read_text()), signal.SIGHUP)


class Pod:
    """A pod of the StatefulSet. It has another address after each start."""

    addresses_used = 9

    def __init__(self, network, manifest, ordinal, granary):
        self.network = network
        self.manifest = manifest
        self.name = f"{manifest.name}-{ordinal}"
        self.zone = f"zone-{ordinal}"
        self.granary = granary
        self.volume = network.directory / self.name
        self.log = network.directory / f"{self.name}.log"
        self.process = None
        self.address = None

    def sibling(self, ordinal):
        """Another pod of the StatefulSet."""
        return Pod(self.network, self.manifest, ordinal, self.granary)

    def start(self, seeds=None):
        """With `seeds` of its own, the pod only joins, and only answers queries."""
        self.volume.mkdir(exist_ok=True)
        # The bucket is a directory that all pods see.
        bucket = f"{{type: FILESYSTEM, config: {{directory: {self.network.directory}/bucket}}}}"
        variables = self.manifest.environment(self.name, self.zone, {"bucket.yml": bucket})
        variables["GRANARY_OBJSTORE_SHARED_DIRECTORY"] = "true"
        if seeds:
            variables.update(GRANARY_CLUSTER_SEEDS=seeds, GRANARY_ROLE="query")
            del variables["GRANARY_CLUSTER_BOOTSTRAP_EXPECT"]
        for name in ["GRANARY_CLUSTER_SECRET_FILE", "GRANARY_HTTP_CONFIG"]:
            path = pathlib.PurePath(variables[name])
            assert str(path.parent) == self.manifest.secret_path, f"{path} is not in the Secret"
            variables[name] = self.network.mounted / path.name
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                ["unshare", "--net", "--uts", "--mount", "sh", "-ec", START, self.name]
                + [self.network.directory, self.manifest.mount_path]
                + [f"{name}={value}" for name, value in variables.items()]
                + [self.granary, *self.manifest.container["args"]],
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
            )
        self.connect()
        self.network.publish(self.name, self.address)
        self.process.stdin.write(b"\n")
        self.process.stdin.close()

    def connect(self):
        Pod.addresses_used += 1
        number = Pod.addresses_used
        self.address = f"{NETWORK}.{number}"
        pid = self.process.pid
        own = os.readlink("/proc/self/ns/net")
        while os.readlink(f"/proc/{pid}/ns/net") == own:
            time.sleep(0.01)
        run(f"ip link add pod{number} type veth peer name eth0 netns {pid}")
        run(f"ip link set pod{number} master br0 up")
        inside = f"nsenter --target {pid} --net ip"
        run(f"{inside} address add {self.address}/24 dev eth0")
        run(f"{inside} link set eth0 up")
        run(f"{inside} link set lo up")

    def stop(self):
        self.process.terminate()
        try:
            status = self.process.wait(STOP_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"{self.name} did not stop in {STOP_SECONDS_MAX} s") from None
        assert status == 0, f"{self.name} ended with status {status}"

    def wait_ready(self):
        """Asks as the readiness probe does."""
        probe = self.manifest.container["readinessProbe"]["httpGet"]
        port = self.manifest.container_port(probe["port"])
        began = time.monotonic()
        while True:
            assert self.process.poll() is None, f"{self.name} ended: {self.process.returncode}"
            try:
                client.request("GET", self.address, port, probe["path"])
                return
            except (OSError, client.Refused) as error:
                reason = error
            waited = time.monotonic() - began
            assert waited < READY_SECONDS_MAX, f"{self.name} is not ready: {reason}"
            time.sleep(0.1)

    def drain(self, name):
        """Removes a node from the cluster, as an operator does before its pod is deleted."""
        port = self.manifest.port_behind("granary", 10902)
        login = f"--http.config.file={self.network.mounted}/login.yml"
        node = f"--node=http://{self.address}:{port}"
        command = [self.granary, "ring", "drain", name, node, login]
        try:
            subprocess.run(command, check=True, timeout=DRAIN_SECONDS_MAX)
        except subprocess.SubprocessError as error:
            raise AssertionError(f"{name} is not drained: {error}") from None

    def query(self, promql):
        port = self.manifest.port_behind("granary", 10902)
        return client.query(self.address, port, self.network.secret["grafana-token"], promql)

    def write(self, tenant, series, time_ms, value):
        port = self.manifest.port_behind("granary", 19291)
        token = self.network.secret["prometheus-token"]
        client.write(self.address, port, token, tenant, series, time_ms, value)

    def show_log(self):
        lines = self.log.read_text(errors="replace").splitlines() if self.log.exists() else []
        print(f"-- the last lines of {self.name} ({self.address})", file=sys.stderr)
        print("\n".join(lines[-LOG_LINES_SHOWN:]), file=sys.stderr)


def run(command):
    subprocess.run(command.split(), check=True)

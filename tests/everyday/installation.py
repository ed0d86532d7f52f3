"""Three nodes behind nginx, with MinIO, Alertmanager and the senders."""

import os
import pathlib
import time
from typing import Any

import hosts
import launch
import yaml

import shop
from observations import EVALUATION_SECONDS, HA_TENANTS, ORACLES, REPLICA_LABEL
from processes import Process, address, node_ports, port, repeat, write

HERE = pathlib.Path(__file__).resolve().parent
GRANARY = "./granary"
PROGRAMS = ["ip", "minio", "nginx", "prometheus3", "prometheus-alertmanager", "vmagent"]
SERVERS = ["prom0", "prom1", "mirror", "monitor"]
# The tenants that evaluate the files of --rules, because their oracles do.
KUBERNETES_TENANTS = ["pair", "accepted", "single"]
ACCEPT_HA_SAMPLES = {
    "accept_ha_samples": True,
    "ha_cluster_label": "prometheus",
    "ha_replica_label": REPLICA_LABEL,
}

Config = dict[str, Any]


def read_groups(path: pathlib.Path) -> list[Config]:
    content = yaml.safe_load(path.read_text())
    return content.get("spec", content)["groups"]


def recording_rules(groups: list[Config]) -> list[Config]:
    return [rule for group in groups for rule in group["rules"] if "record" in rule]


def target(name: str, **labels: str) -> Config:
    return {"targets": [address(name)], "labels": {"instance": name, **labels}}


def job(name: str, *targets: Config, **settings: object) -> Config:
    return {"job_name": name, "static_configs": targets, **settings}


def discovered_job(name: str) -> Config:
    return {"job_name": name, "file_sd_configs": [{"files": [os.path.abspath(f"sd/{name}.yml")]}]}


def labels_of(server: str) -> dict[str, str]:
    return {"prometheus": "monitoring/k8s", REPLICA_LABEL: server}


def shop_jobs() -> list[Config]:
    return [
        discovered_job("app"),
        job("shop", target("shop"), metrics_path="/shop"),
        job("kube-state-metrics", target("shop"), metrics_path="/state"),
    ]


def nginx_config(nodes: list[str]) -> str:
    """It drops the writes of a sender while the file `cut-SENDER` exists."""
    reads = " ".join(f"server {address(node)} max_fails=0;" for node in nodes)
    writes = " ".join(f"server {address(f'{node}-write')} max_fails=0;" for node in nodes)
    buffers = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
    return f"""
        user root; daemon off; pid nginx.pid; events {{}}
        http {{
          {" ".join(f"{buffer}_temp_path tmp;" for buffer in buffers)}
          log_format short '$time_iso8601 $status $http_thanos_tenant $http_sender $uri '
                           '$request_time $upstream_status';
          access_log access.log short;
          client_max_body_size 32m; client_body_buffer_size 1m;
          proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $http_host;
          upstream writes {{ {writes} keepalive 16; }}
          upstream reads {{ {reads} keepalive 16; }}
          server {{
            listen {address("writes")};
            if (-f "{os.getcwd()}/cut-$http_sender") {{ return 444; }}
            location / {{ proxy_pass http://writes; }}
          }}
          server {{
            listen {address("nginx")};
            # This nginx has no health checks, so it tries the next node after a 503.
            location / {{ proxy_pass http://reads; proxy_next_upstream error http_503; }}
          }}
        }}"""


class Installation:
    def __init__(self, other_groups: list[Config], is_light: bool) -> None:
        self.shop_groups = read_groups(HERE / "rules.yml")
        self.other_groups = other_groups
        self.is_light = is_light
        self.shop = shop.Shop(port("shop"), routes=2 if is_light else 24)
        self.nodes = ["n0", "n1", "n2"]
        self.processes: dict[str, Process] = {}
        names = {rule["record"] for rule in recording_rules(other_groups)}
        # Matches the names of all series that rules write.
        self.results = "|".join(["ALERTS.*", ".*:.*", *(it for it in names if ":" not in it)])

    def start(self) -> None:
        os.makedirs("sd")
        self.write_files(series_max=500_000)
        self.announce_nodes()
        hosts.background(self.shop.serve_forever)
        hosts.background(repeat, 5, self.announce_pods)
        self.start_minio()
        self.start_alertmanager()
        for node in [self.start_node(name, "--cluster.bootstrap-expect=3") for name in self.nodes]:
            node.wait_ready()
        self.run("nginx", "nginx", "-p", ".", "-c", "nginx.conf", "-e", "stderr").wait_ready()
        self.start_senders()

    def run(self, name: str, *words: str, probe: str = "/-/ready") -> Process:
        self.processes[name] = Process(name, list(words), probe)
        return self.processes[name]

    def write_files(self, series_max: int) -> None:
        write("shop-rules.yml", {"groups": self.shop_groups})
        write("other-rules.yml", {"groups": self.other_groups})
        write("limits.yml", {"write": self.limits(series_max)})

    def limits(self, series_max: int) -> Config:
        # More than ten times what the pair sends.
        rate = 600 if self.is_light else 10_000
        default = {"head_series_limit": series_max, "ingestion_rate": rate}
        return {"default": default, "tenants": {"accepted": ACCEPT_HA_SAMPLES}}

    def announce_pods(self) -> None:
        names = {f"/{pod}": f"app-{pod}" for pod in shop.pods(self.shop.deployed(time.time()))}
        pods = [target("shop", instance=n, pod=n, __metrics_path__=at) for at, n in names.items()]
        write("sd/app.yml", pods)

    def announce_nodes(self) -> None:
        write("sd/granary.yml", [target(node) for node in self.nodes])
        self.balance(self.nodes)

    def balance(self, nodes: list[str]) -> None:
        write("nginx.conf", nginx_config(nodes))
        if nginx := self.processes.get("nginx"):
            nginx.reload()

    def bring_back(self, node: str, pause: float) -> None:
        """As behind a balancer with health checks, the node gets no requests until it is ready."""
        self.balance([other for other in self.nodes if other != node])
        time.sleep(pause)
        self.processes[node].start()
        self.processes[node].wait_ready()
        self.balance(self.nodes)

    def start_minio(self) -> None:
        write("bucket.yml", launch.s3_bucket(address("minio"), region="us-east-1"))
        words = launch.minio("minio", pathlib.Path("minio"), address("minio"))
        self.run("minio", *words, probe=launch.MINIO_PROBE).wait_ready()

    def start_alertmanager(self) -> None:
        route = {"receiver": "run", "group_by": ["..."], "group_wait": "1s", "group_interval": "5s"}
        receiver = {"name": "run", "webhook_configs": [{"url": f"http://{address('shop')}/"}]}
        self.run(
            "alertmanager",
            "prometheus-alertmanager",
            f"--config.file={write('alertmanager.yml', {'route': route, 'receivers': [receiver]})}",
            "--storage.path=alertmanager",
            f"--web.listen-address={address('alertmanager')}",
            "--cluster.listen-address=",
        ).wait_ready()

    def start_node(self, name: str, *flags: str) -> Process:
        words = launch.node(
            GRANARY,
            name,
            node_ports(name),
            f"--node.name={name}",
            "--memory.limit=4GiB",
            *launch.member_flags((address(f"{node}-grpc") for node in self.nodes), "secret"),
            "--objstore.config-file=bucket.yml",
            "--receive.limits-config-file=limits.yml",
            *(f"--rule-file={tenant}=shop-rules.yml" for tenant in ORACLES),
            f"--eval-interval={EVALUATION_SECONDS}s",
            f"--alertmanagers.url=http://{address('alertmanager')}",
            *(f"--rule-file={tenant}=other-rules.yml" for tenant in KUBERNETES_TENANTS),
            # These shorten days to minutes. All other timings are the defaults.
            "--tsdb.min-block-duration=2m",
            "--tsdb.window-grace=5m",
            "--tsdb.retention=10m",
            "--receive.accept-age=10m",
            "--debug.compact-range=10m",
            "--delete-delay=6m",
            *flags,
        )
        return self.run(name, *words)

    def start_senders(self) -> None:
        jobs = shop_jobs()
        self.start_mirror()
        self.start_prometheus(
            "monitor",
            {"scrape_interval": "30s"},
            scrape_configs=[*jobs, discovered_job("granary")],
            rule_files=["shop-rules.yml", self.copy_own_alerts()],
            remote_write=[self.remote_write("monitor", "steady")],
        )
        for name, tenants in ("prom0", [*HA_TENANTS, "single"]), ("prom1", HA_TENANTS):
            self.start_prometheus(
                name,
                {"scrape_interval": "15s", "external_labels": labels_of(name)},
                scrape_configs=jobs + self.kubernetes_jobs(),
                rule_files=["shop-rules.yml", "other-rules.yml"],
                remote_write=[self.remote_write(name, tenant) for tenant in tenants],
            )
        self.start_vmagent("vmagent", "agent")

    def start_mirror(self) -> None:
        self.start_prometheus("mirror", {}, storage={"tsdb": {"out_of_order_time_window": "10m"}})

    def copy_own_alerts(self) -> str:
        return write("own-alerts.yml", (HERE / "../../deploy/alerts/granary.yaml").read_text())

    def kubernetes_jobs(self) -> list[Config]:
        kubelet = target("shop", metrics_path="/metrics/cadvisor")
        jobs = [job("kubelet", kubelet, metrics_path="/cadvisor", track_timestamps_staleness=True)]
        if not self.is_light:
            pair = [target(name, namespace="monitoring") for name in ORACLES["pair"]]
            jobs.append(job("prometheus-k8s", *pair))
            jobs.append(job("alertmanager-main", target("alertmanager", namespace="monitoring")))
        return jobs

    def remote_write(self, sender: str, tenant: str) -> Config:
        return {
            "url": f"http://{address('writes')}/api/v1/receive",
            "headers": {"THANOS-TENANT": tenant, "Sender": sender},
            "write_relabel_configs": [
                # granary records the same names.
                {"action": "drop", "source_labels": ["__name__"], "regex": self.results},
                {"action": "drop", "source_labels": ["job"], "regex": "granary"},
            ],
        }

    def start_prometheus(self, name: str, settings: Config, **sections: object) -> None:
        settings = {"evaluation_interval": f"{EVALUATION_SECONDS}s", **settings}
        config = {"global": settings, "rule_files": ["shop-rules.yml"], **sections}
        self.run(
            name,
            "prometheus3",
            f"--config.file={write(f'{name}.yml', config)}",
            f"--storage.tsdb.path={name}",
            f"--web.listen-address={address(name)}",
            "--web.enable-remote-write-receiver",
        ).wait_ready()
        self.shop.last_scraper_start = time.time()

    def start_vmagent(self, name: str, tenant: str) -> None:
        config = {"global": {"scrape_interval": "15s"}, "scrape_configs": shop_jobs()}
        self.run(
            name,
            "vmagent",
            f"-promscrape.config={write(f'{name}.yml', config)}",
            "-promscrape.fileSDCheckInterval=5s",
            f"-httpListenAddr={address(name)}",
            f"-remoteWrite.tmpDataPath={name}",
            f"-remoteWrite.url=http://{address('writes')}/api/v1/receive",
            f"-remoteWrite.headers=THANOS-TENANT: {tenant}^^Sender: {name}",
            f"-remoteWrite.url=http://{address('mirror')}/api/v1/write",
            f"-remoteWrite.headers=Sender: {name}",
            probe="/health",
        ).wait_ready()

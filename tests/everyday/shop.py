"""The monitored application, with imitations of kube-state-metrics and cAdvisor."""

import http.server
import json
import random
import time
from collections.abc import Callable, Iterator

from observations import Notification, save

PODS = 12
POD_TURNOVER_SECONDS = 50
VERSION_SECONDS = 47
# A new pod has no IP for so long that often only one server of a pair sees that.
PENDING_SECONDS = 8
# These series replace each other within one scrape, so their number never changes.
COUNTS = {"count(shop_build_info)": 1, "count(kube_pod_info)": PODS}
VERSION_JOIN = "shop_queue_length * on (job) group_left (version) shop_build_info"
POD_JOIN = "kube_pod_owner * on (pod) group_left (node) kube_pod_info"
JOINS = [VERSION_JOIN, POD_JOIN]
ABSENCE = "all:shop_orders:absent"
TEXT = "text/plain; version=0.0.4"
PROTOBUF = (
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
)
DASHBOARD = [
    *COUNTS,
    *JOINS,
    'up{job=~"app|shop"}',
    "sum by (code) (rate(app_requests_total[1m]))",
    "sum(irate(app_requests_total[1m]))",
    "sum by (pod) (increase(app_requests_total[5m]))",
    "sum by (pod) (resets(app_requests_total[5m]))",
    "histogram_quantile(0.9, sum by (le) (rate(app_latency_seconds_bucket[2m])))",
    "sum(rate(app_latency_seconds_sum[2m])) / sum(rate(app_latency_seconds_count[2m]))",
    "sum(app_workers)",
    "max_over_time(sum(app_workers)[5m:30s])",
    "avg_over_time(shop_queue_length[2m])",
    'count_over_time(up{job="shop"}[5m])',
    "sum by (phase) (kube_pod_status_phase)",
    "rate(container_cpu_usage_seconds_total[2m]) * on (pod) group_left (node) kube_pod_info",
]


def pods(now: float) -> range:
    newest = int(now // POD_TURNOVER_SECONDS)
    return range(newest - PODS + 1, newest + 1)


def age_of(pod: int, now: float) -> float:
    return now - pod * POD_TURNOVER_SECONDS


def pod_metrics(pod: int, routes: int, now: float) -> Iterator[str]:
    # Every fourth pod keeps crashing.
    age = age_of(pod, now) if pod % 4 else age_of(pod, now) % 220
    yield "app_workers 4"
    for number in range(routes):
        route = f'route="/r{number}"'
        for code, rate in (200, 20), (404, 2), (500, 1):
            yield f'app_requests_total{{{route},code="{code}"}} {int(age * rate)}'
        for bound, rate in (0.01, 2), (0.1, 14), (0.5, 19), (2.5, 22), ("+Inf", 23):
            yield f'app_latency_seconds_bucket{{{route},le="{bound}"}} {int(age * rate)}'
        yield f"app_latency_seconds_count{{{route}}} {int(age * 23)}"
        yield f"app_latency_seconds_sum{{{route}}} {int(age * 23) / 4}"


def shop_metrics(deployed: float, now: float) -> Iterator[str]:
    yield f"shop_orders_total {int(now * 10)}"
    yield f'shop_build_info{{version="{int(deployed // VERSION_SECONDS)}"}} 1'
    yield f"shop_blip {int(now % 290 < 40)}"
    for queue in range(3):
        yield f'shop_queue_length{{queue="{queue}"}} {90 if (now + 97 * queue) % 290 < 160 else 10}'


def state_metrics(deployed: float, now: float) -> Iterator[str]:
    for pod in pods(deployed):
        own = f'namespace="shop",pod="app-{pod}"'
        ip = f"10.0.0.{pod % 250}" if age_of(pod, now) >= PENDING_SECONDS else ""
        yield f'kube_pod_info{{{own},node="worker-{pod % 3}",pod_ip="{ip}"}} 1'
        yield f'kube_pod_owner{{{own},owner_kind="StatefulSet",owner_name="app"}} 1'
        yield f'kube_pod_container_resource_requests{{{own},container="app",resource="cpu"}} 0.5'
        yield f'kube_pod_status_phase{{{own},phase="Pending"}} {int(age_of(pod, now) < 25)}'
        yield f'kube_pod_status_phase{{{own},phase="Running"}} {int(age_of(pod, now) >= 25)}'


def container_metrics(earliest: float, now: float) -> Iterator[str]:
    """As in cAdvisor, each container has timestamps of its own, 10 to 20 seconds apart."""
    for pod in pods(now):
        ticks = range(int(now // 15) - 3, int(now // 15) + 1)
        times = (tick * 15 + pod % 15 + random.Random(tick * pod).uniform(0, 5) for tick in ticks)
        seen = max(earliest, *(moment for moment in times if moment <= now))
        own = f'{{namespace="shop",pod="app-{pod}",container="app",image="app"}}'
        seen_ms = int(seen * 1000)
        yield f"container_cpu_usage_seconds_total{own} {(age_of(pod, seen) + 20) / 4} {seen_ms}"
        yield f"container_memory_working_set_bytes{own} {10**8 + int(seen) % 1000 * 4096} {seen_ms}"


class Shop(http.server.ThreadingHTTPServer):
    """Serves all targets, and Alertmanager's webhook."""

    request_queue_size = 128

    def __init__(self, port: int, routes: int) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.routes = routes
        # Prometheus stores samples from before its start, but does not send them.
        self.last_scraper_start = 0.0
        # If this is set, the pods and the version are those of that time.
        self.held_at: float | None = None
        # Further pages, by their path.
        self.protobuf_pages: dict[str, Callable[[float], bytes]] = {}

    def deployed(self, now: float) -> float:
        return now if self.held_at is None else self.held_at

    def deploy(self) -> None:
        """Replaces one pod and the version, and keeps them until the next call."""
        # Far enough back that no pod is ever from the future.
        self.held_at = (self.held_at or time.time() - 1000) + POD_TURNOVER_SECONDS

    def page(self, name: str, now: float) -> Iterator[str]:
        match name:
            case "shop":
                return shop_metrics(self.deployed(now), now)
            case "state":
                return state_metrics(self.deployed(now), now)
            case "cadvisor":
                return container_metrics(self.last_scraper_start, now)
            case pod:
                return pod_metrics(int(pod), self.routes, now)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        assert isinstance(self.server, Shop)
        if page := self.server.protobuf_pages.get(self.path):
            self.respond(page(time.time()), PROTOBUF)
        else:
            lines = self.server.page(self.path[1:], time.time())
            self.respond("".join(f"{line}\n" for line in lines).encode())

    def do_POST(self) -> None:
        for alert in json.loads(self.rfile.read(int(self.headers["Content-Length"])))["alerts"]:
            save(Notification(time.time(), alert["status"] == "firing", alert["labels"]))
        self.respond(b"")

    def respond(self, body: bytes, content_type: str = TEXT) -> None:
        self.send_response_only(200)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

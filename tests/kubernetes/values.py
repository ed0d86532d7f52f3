"""The chart without a cluster: wrong values name their remedy, and right ones render well."""

import base64
import concurrent.futures
import fnmatch
import json
import pathlib
import shutil
import subprocess
import tempfile
import unittest

import yaml

from plane.system import REPOSITORY

CHART = REPOSITORY / "deploy/helm/granary"
BASE = "bucket.existingSecret=bucket,credentials.offline=true"
# As a file, so that the values of a test can override it.
CHOICES = REPOSITORY / "tests/kubernetes/one-machine.yaml"
NONE = "bucket.existingSecret=,bucket.none=true"
RULE = "issuers[0].rules[0]"
ISSUER = (
    f"issuers[0].name=a,issuers[0].audiences={{a}},{RULE}.permissions={{read}},"
    f"{RULE}.tenants_from.claim=a"
)
SPREAD = "topologySpreadConstraints"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
MACHINE = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"

# Values for `--set` beyond BASE, and a part of the error.
WRONG = {
    "bucket.existingSecret=": "set bucket.none=true",
    "bucket.none=true": "Set only one of",
    "bucket.existingSecret=,bucket.config.type=S3": "Write it as {type: S3, config:",
    "bucket.existingSecret=,bucket.config.bucket=metrics": "one of 'type', 'config', 'prefix'",
    "bucket.existingSecret=,bucket.config.type=FILESYSTEM,bucket.config.config.directory=/b": (
        "add --objstore.shared-directory"
    ),
    "credentials.offline=false": "name it in credentials.existingSecret",
    "hashrings.default.replicas=2": "Set it to 3 or more",
    "replicaCount=3": "Use hashrings.default.replicas",
    "objstoreConfig=type: S3": "Use bucket.config",
    "bucket.existingSecret=,bucket.config=type: S3": "Write it as a map",
    "image=granary:0.7.0": "Set image.repository and image.tag",
    "hashrings.hard.image=granary": "Set image.repository and image.tag",
    "image.tag=sha256:abcd": "Put a tag before it",
    "extraArgs={--log.level debug}": "Join the flag and its value",
    "extraArgs={--receive.local-endpoint=a}": "docs/thanos-flags.md",
    "hashrings.default=null": "Set hashrings.default.replicas=3",
    "hashrings[0].name=default": "Write it as a map",
    "hashrings.hard.replicas=1": "Set it to 2 or more, or lower replicationFactor",
    "replicationFactor=4": "Set it to 4 or more",
    "hashrings.Hard_1.replicas=3": "Rename it",
    "hashrings.query.replicas=3": "do not call it query",
    f"hashrings.{'h' * 45}.replicas=3": "Shorten the hashring's name",
    "fullnameOverride=my.granary": "Set fullnameOverride to a name",
    f"{NONE},hashrings.default.replicas=4": "or keep 3 replicas",
    f"{NONE},persistence.enabled=false": "Set persistence.enabled=true, or configure a bucket",
    f"{NONE},hashrings.hard.persistence.enabled=false": "hashrings.hard uses emptyDir",
    f"{NONE},retention.resolutionRaw=30d": "Set retention.local instead",
    "persistence.enabled=false,replicationFactor=1": "or replicationFactor=2",
    "persistence.size=50": "such as 50Gi",
    "persistence.size=50GB": "such as 50Gi",
    "persistence.size=100Mi": "Set it to 1Gi or more",
    "resources.limits.memory=512m": "Set it to 128Mi or more",
    "resources.limits.memory=1Gi": "to the same value",
    "tenants={a},hashrings.x.tenants={a},hashrings.y.tenants={a}": (
        "in hashrings.x.tenants and again in hashrings.y.tenants. Remove one"
    ),
    "hashrings.hard.tenants={a}": "add it to the top-level list of tenants",
    "hashrings.hard.tenants={a b}": "Give each tenant or glob its own item",
    "hashrings.hard.tenants={a[}": "Give each tenant or glob its own item",
    "hashrings.hard.tenants={7}": "Put the name in quotes",
    "tenants={123}": "Put the name in quotes",
    "tenants={true}": "Put the name in quotes",
    "tenants={a,a}": "twice. Remove one",
    "tenants={team-*}": "Globs belong in a hashring's tenants",
    "tenant={a}": "must be one of 'bucket', 'tenants'",
    "hashrings.default.replica=5": "must be one of 'replicas'",
    "limits.write.default.head_series=5": "must be one of 'head_series_limit'",
    "limits.write.default.head_series_limit=-1": "want 0",
    "limits.write.tenants.team-*.head_series_limit=5": "limits do not support globs",
    "limits.retention.tenants.a.resolution_raw=2h": "Use at least 24h",
    "retention.local=1h": "Use at least 2h",
    "retention.resolution5m=6m": "such as 90d",
    "retention.resolutionRaw=30": "such as 90d",
    "users.ops.tenants={a},users.ops.permissions={read}": "Rename the user",
    "users.ann.tenants={team-*},users.ann.permissions={read}": 'write "*" for all',
    "users.ann.tenants={a},users.ann.permissions={query}": "'write', 'read', 'rules', 'admin'",
    "users.ann.tenants={a},users.ann.permissions={read},credentials.existingSecret=s": (
        "add the users to web.yml"
    ),
    "podTokens.enabled=true,credentials.existingSecret=s": "add this to web.yml",
    f"{ISSUER},issuers[0].kubernetes=true,podTokens.enabled=true": "Set podTokens.enabled=false",
    f"{ISSUER},issuers[0].keys_file=keys.pem": "give its absolute path",
    f"{ISSUER},issuers[0].audience=granary": "must be one of 'name'",
    f"{ISSUER},{RULE}.permissions={{rules}}": "Add read",
    f"{ISSUER},{RULE}.tenants={{a}}": "either tenants_from",
    "podTokens.permissions={admin}": "'write', 'read', 'rules'",
    "users.ann.tenants={a},users.ann.permissions={write},users.ann.selectors={up}": "to [read]",
    "grafana.dataSources.enabled=true,credentials.existingSecret=s": "write the data sources",
    "zones.trafficDistribution=close": "PreferClose",
    "grafana.dataSources.autoDownsampling=auto": "boolean",
    "podMonitor.enabled=true": "Install the Prometheus Operator first",
    "alerts.enabled=true": "or set alerts.enabled=false",
    "ingress.enabled=true": "Set it to a host name",
    "ingress.enabled=true,ingress.host=a.test": "set ingress.withoutTls=true",
    "ingress.enabled=true,ingress.host=a.test,ingress.withoutTls=null": "Set ingress.tlsSecret",
    "ingress.enabled=true,ingress.host=a.test,ingress.tlsSecret=s,ingress.withoutTls=true": (
        "Set only one of"
    ),
    "minDomains=null": "Set minDomains=3",
    "minDomains=null,zones.required=true": "Set minDomains=3",
    "minDomains=null,hashrings.default.minDomains=3,hashrings.x.replicas=3": "in hashring x could",
    "rules.objects.enabled=true": 'set it to {"*": TENANT}',
    "rules.objects.enabled=true,rules.objects.namespaces=null": "names no tenant",
    "rules.objects.enabled=true,rules.objects.namespaces.test=": "names no tenant",
    "web.routePrefix=granary": "Use a path",
    "image.repository=registry:5000/granary:1": "Move the part after the colon to image.tag",
    "extraArgs={--hashring=x}": "use the value hashrings",
    "minDomains=-1": "want 0",
    "query.minDomains=2": "must be one of 'replicas'",
    "zones.minDomains=3": "Set zones.required=true",
    "podLabels.granary/hashring=x": "Remove it",
    "rules.groups[0].name=a": "must be one of 'tenants'",
    "rules.tenants.team-*.a=groups: []": "rules do not support globs",
    "rules.tenants.a=groups: []": "Give each file a name",
    "rules.tenants.a.groups[0].name=a": "Give each file a name",
    "rules.tenants.a.b/c=groups: []": "Rename it",
    "rules.tenants.a.node=node.yml": "use --set-file=rules.tenants.a.node=FILE",
    "rules.objects.selector.matchLabels.a=b": "Write it as for kubectl",
    "rules.objects.namespaces={monitoring}": "Write it as {NAMESPACE: TENANT}",
    "rules.objects.namespaces.Team=a": "or a glob such as team-*",
    "rules.objects.namespaces.a={namespace}": "Put it in quotes",
    "rules.objects.namespaces.a=team-*": "the name of one tenant",
    "extraArgs={--rules.kubernetes}": "use the value rules.objects.enabled",
    "rules.evalInterval=30": "such as 30s",
    "rules.evalInterval=1s": "Use at least 5s",
    "rules.queryUrl=granary.example.org": "Use a URL",
    "alertmanagers.urls={am:9093}": "such as http://HOST:9093",
    "alertmanagers.urls={http://ann:secret@am:9093}": "Use alertmanagers.config",
    "alertmanagers.urls={http://am:9093},alertmanagers.existingSecret=s": "Set only one of",
    "alertmanagers.config.static_configs={am:9093}": "Write it as {alertmanagers:",
    "alertmanagers.config=alertmanagers: []": "Write it as {alertmanagers:",
    "extraArgs={--alertmanagers.url=http://am:9093}": "use the value alertmanagers.urls",
}

RIGHT = """
tenants: [a, "007", b.c]
hashrings:
  default: {tenants: [a]}
  hard:
    replicas: 4
    image: {tag: next}
    tenants: ["007", "*"]
    persistence: {enabled: false}
    resources: {limits: {memory: 8Gi}}
query: {replicas: 2, podLabels: {tier: query}, extraArgs: [--no-query.partial-response]}
limits: {write: {default: {head_series_limit: 10000000, ingestion_rate: 9007199254740991}}}
grafana: {namespace: grafana, dashboards: {enabled: true}, dataSources: {enabled: true}}
"""

RULE_FILE = {
    "groups": [
        {
            "name": "targets",
            "limit": 10_000_000,
            "rules": [{"alert": "Down", "expr": "up < 1", "annotations": {"a": "{{ $value }}"}}],
        }
    ]
}
# Names that a key of a ConfigMap cannot have, that begin alike, or that look alike when cleaned.
RULE_TENANTS = ["a", "a.b", "a_b", "a:b", "(it's)@+~!", "007", "x" * 149 + "."]


def template(settings, values="", chart=CHART, flags=()):
    command = [
        "helm",
        "template",
        "metrics",
        chart,
        *flags,
        f"--set={BASE}",
        f"--set={settings}",
        f"--values={CHOICES}",
        "--values=-",
    ]
    return subprocess.run(command, input=values, capture_output=True, text=True, check=False)


def render(values, chart=CHART):
    """The objects by kind and by the end of their name."""
    flags = ["--api-versions=monitoring.coreos.com/v1/PrometheusRule"]
    done = template("verifySecrets=true", values, chart, flags)
    assert done.returncode == 0, done.stderr
    items = filter(None, yaml.safe_load_all(done.stdout))
    return {
        (item["kind"], item["metadata"]["name"].removeprefix("metrics-granary")): item
        for item in items
    }


def notes_of(values: str) -> str:
    """`helm template` prints no notes, so a copy of the chart puts them into an object."""
    with tempfile.TemporaryDirectory() as folder:
        chart = shutil.copytree(CHART, pathlib.Path(folder) / "granary")
        text = '{{ include "granary/templates/NOTES.txt" . | toJson }}'
        item = f"kind: Notes\nmetadata: {{name: notes}}\ntext: {text}"
        (chart / "templates/notes.yaml").write_text(item)
        return render(values, chart)["Notes", "notes"]["text"]


def pod_of(objects, suffix=""):
    return objects["StatefulSet", suffix]["spec"]["template"]["spec"]


def args_of(objects, suffix=""):
    return pod_of(objects, suffix)["containers"][0]["args"]


def objects_of(schema):
    if isinstance(schema, dict):
        if "properties" in schema:
            yield schema
        for part in schema.values():
            yield from objects_of(part)


class Wrong(unittest.TestCase):
    def test_each_error_names_its_remedy(self):
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            for settings, done in zip(WRONG, pool.map(template, WRONG), strict=True):
                with self.subTest(settings):
                    self.assertNotEqual(done.returncode, 0)
                    self.assertIn(WRONG[settings], done.stderr)

    def test_the_schema_refuses_all_unknown_keys(self):
        for item in objects_of(json.loads((CHART / "values.schema.json").read_text())):
            names = item["propertyNames"]
            self.assertEqual(names.get("else", names)["enum"], list(item["properties"]))


class Right(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.objects = render(RIGHT)

    def find(self, kind, suffix):
        return self.objects[kind, suffix]

    def test_names_are_routed_before_globs(self):
        routes = json.loads(self.find("ConfigMap", "-config")["data"]["hashrings.json"])
        expected = [
            {"hashring": "default", "tenants": ["a"]},
            {"hashring": "hard", "tenants": ["007"]},
            {"hashring": "hard", "tenants": ["*"], "tenant_matcher_type": "glob"},
            {"hashring": "default"},
        ]
        self.assertEqual(routes, expected)

    def test_large_limits_stay_whole_numbers(self):
        limits = self.find("ConfigMap", "-config")["data"]["limits.yml"]
        self.assertIn('"head_series_limit": 10000000,', limits)
        self.assertIn('"ingestion_rate": 9007199254740991\n', limits)

    def test_a_tenant_may_turn_on_start_timestamps(self) -> None:
        objects = render("limits: {write: {tenants: {a: {start_timestamps: true}}}}")
        limits = json.loads(objects["ConfigMap", "-config"]["data"]["limits.yml"])
        self.assertEqual(limits["write"]["tenants"], {"a": {"start_timestamps": True}})

    def test_a_hashring_overrides_only_its_own_settings(self):
        found = {}
        for suffix in "", "-hard", "-query":
            spec = self.find("StatefulSet", suffix)["spec"]
            [container] = spec["template"]["spec"]["containers"]
            memory = container["resources"]["limits"]["memory"]
            found[suffix] = (spec["replicas"], memory, "volumeClaimTemplates" in spec)
        expected = {"": (3, "4Gi", True), "-hard": (4, "8Gi", False), "-query": (2, "4Gi", False)}
        self.assertEqual(found, expected)
        self.assertIn('"granary:next"', json.dumps(self.find("StatefulSet", "-hard")))
        self.assertNotIn('"granary:next"', json.dumps(self.find("StatefulSet", "")))

    def test_each_data_source_has_the_token_of_its_tenant(self):
        tokens = self.find("Secret", "-cluster")["data"]
        [file] = self.find("Secret", "-data-sources")["data"].values()
        sources = yaml.safe_load(base64.b64decode(file))["datasources"]
        found = {item["name"]: item["secureJsonData"]["httpHeaderValue1"] for item in sources}
        users = {"": "grafana", "-a": "tenant-a", "-007": "tenant-007", "-b.c": "tenant-b.c"}
        expected = {
            f"metrics-granary{end}": f"Bearer {base64.b64decode(tokens[f'{user}-token']).decode()}"
            for end, user in users.items()
        }
        self.assertEqual(found, expected)
        urls = {item["url"] for item in sources}
        self.assertEqual(urls, {"http://metrics-granary-query.default.svc:10902"})

    def test_data_sources_read_downsampled_data_only_on_request(self) -> None:
        for more, expected in ("", None), ("autoDownsampling: true", "max_source_resolution=auto"):
            objects = render(f"grafana: {{dataSources: {{enabled: true, {more}}}}}")
            [file] = objects["Secret", "-data-sources"]["data"].values()
            sources = yaml.safe_load(base64.b64decode(file))["datasources"]
            found = {item["jsonData"].get("customQueryParameters") for item in sources}
            self.assertEqual(found, {expected})

    def test_only_clients_are_kept_in_their_zone_and_only_on_request(self) -> None:
        for value in "", "PreferClose":
            objects = render(f"zones: {{trafficDistribution: '{value}'}}\nquery: {{replicas: 1}}")
            specs = [objects["Service", end]["spec"] for end in ("", "-query", "-headless")]
            found = [spec.get("trafficDistribution", "") for spec in specs]
            self.assertEqual(found, [value, value, ""])

    def test_dashboards_are_shipped_unchanged(self):
        files = list(CHART.glob("dashboards/*.json"))
        self.assertTrue(files)
        for file in files:
            config = self.find("ConfigMap", f"-dashboard-{file.stem}")
            self.assertEqual(list(config["data"].values()), [file.read_text()])
            self.assertEqual(config["metadata"]["labels"]["grafana_dashboard"], "1")
            self.assertEqual(config["metadata"]["namespace"], "grafana")


class Platforms(unittest.TestCase):
    def test_the_network_policy_has_port_numbers_for_openshift(self) -> None:
        rules = render("")["NetworkPolicy", ""]["spec"]["ingress"]
        ports = [entry["port"] for rule in rules for entry in rule["ports"]]
        self.assertEqual(ports, [10901, 19291, 10902])

    def test_nulls_leave_the_user_to_openshift(self) -> None:
        objects = render("""
            podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}
            query: {replicas: 1}
        """)
        for suffix in "", "-query":
            keys = list(pod_of(objects, suffix)["securityContext"])
            self.assertEqual(keys, ["fsGroupChangePolicy", "runAsNonRoot", "seccompProfile"])

    def test_istio_passes_the_traffic_between_nodes_through(self) -> None:
        objects = render("query: {replicas: 1}")
        for suffix in "-headless", "-query-headless":
            [port] = objects["Service", suffix]["spec"]["ports"]
            self.assertEqual((port["name"], port.get("appProtocol")), ("grpc", "tcp"))

    def test_claims_have_the_keys_that_argo_cd_compares(self) -> None:
        [claim] = render("")["StatefulSet", ""]["spec"]["volumeClaimTemplates"]
        self.assertEqual(claim.get("apiVersion"), "v1")
        self.assertEqual(claim.get("kind"), "PersistentVolumeClaim")

    def test_the_ingress_routes_every_write_path(self) -> None:
        objects = render("ingress: {enabled: true, host: granary.example.org, withoutTls: true}")
        [rule] = objects["Ingress", ""]["spec"]["rules"]
        found = {
            entry["path"]: entry["backend"]["service"]["port"]["name"]
            for entry in rule["http"]["paths"]
        }
        writes = ["/api/v1/receive", "/api/v1/write", "/api/v1/push", "/api/prom/push"]
        writes += ["/v1/metrics"]
        writes += ["/otlp/v1/metrics", "/api/v1/otlp", "/api/v1/otlp/v1/metrics"]
        self.assertEqual(found, {**dict.fromkeys(writes, "remote-write"), "/": "http"})


class Spread(unittest.TestCase):
    def domains(self, values: str) -> dict[str, list[int | None]]:
        """minDomains for machines and for zones, by StatefulSet."""
        objects = render(values)
        found = {}
        for kind, name in objects:
            if kind == "StatefulSet":
                rules = {one["topologyKey"]: one for one in pod_of(objects, name)[SPREAD]}
                found[name] = [rules.get(key, {}).get("minDomains") for key in (MACHINE, ZONE)]
        return found

    def test_the_defaults_choose_no_spread(self) -> None:
        command = ["helm", "template", CHART, f"--set={BASE}"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertIn("minDomains is not set", done.stderr)

    def test_zones_or_a_single_copy_need_no_choice_of_machines(self) -> None:
        in_zones = "{minDomains: null, zones: {required: true, minDomains: 3}}"
        self.assertEqual(self.domains(in_zones), {"": [None, 3]})
        single = "{minDomains: null, replicationFactor: 1}"
        self.assertEqual(self.domains(single), {"": [None, None]})

    def test_with_0_one_machine_is_enough_and_the_notes_warn(self) -> None:
        self.assertEqual(self.domains("zones: {required: true}"), {"": [None, None]})
        notes = notes_of("zones: {required: true}")
        self.assertIn("Set minDomains=3", notes)
        self.assertIn("Set zones.minDomains", notes)

    def test_with_0_no_rule_can_keep_a_pod_from_its_volume(self) -> None:
        own = {"weight": 1, "podAffinityTerm": {"topologyKey": "rack"}}
        values = {"query": {"replicas": 1}, "affinity": {"podAntiAffinity": {PREFERRED: [own]}}}
        objects = render(json.dumps(values))
        for suffix in "", "-query":
            pod = pod_of(objects, suffix)
            self.assertEqual({one["whenUnsatisfiable"] for one in pod[SPREAD]}, {"ScheduleAnyway"})
            terms = pod["affinity"]["podAntiAffinity"][PREFERRED]
            keys = [term["podAffinityTerm"]["topologyKey"] for term in terms]
            self.assertEqual(keys, ["rack", MACHINE])

    def test_the_notes_warn_if_a_required_spread_lets_pods_share_a_machine(self) -> None:
        notes = notes_of("{minDomains: 3, hashrings: {large: {replicas: 6}}}")
        self.assertIn("hashrings.large.minDomains", notes)
        self.assertNotIn("hashrings.default.minDomains", notes)

    def test_min_domains_applies_to_the_pods_that_store_samples(self) -> None:
        values = """
            minDomains: 3
            zones: {required: true, minDomains: 2}
            hashrings: {large: {minDomains: 5}, small: {minDomains: 0}}
            query: {replicas: 2}
        """
        expected = {"": [3, 2], "-large": [5, 2], "-small": [None, 2], "-query": [None, None]}
        self.assertEqual(self.domains(values), expected)
        self.assertIn("(hashrings: small)", notes_of(values))
        self.assertNotIn("minDomains", notes_of("minDomains: 3"))


class Resources(unittest.TestCase):
    def storage(self, values: str, suffix: str) -> tuple[str | None, list[str]]:
        """The request for ephemeral storage, and each size that the disk cache is given."""
        [container] = pod_of(render(values), suffix)["containers"]
        sizes = [one["value"] for one in container["env"] if "DISK_CACHE" in one["name"]]
        return container["resources"].get("requests", {}).get("ephemeral-storage"), sizes

    def test_an_empty_dir_is_requested_and_bounds_the_cache(self) -> None:
        query = "query: {replicas: 1}\n"
        empty = "persistence: {enabled: false}\n"
        own = "extraEnv: [{name: GRANARY_STORE_DISK_CACHE_BYTES, value: 3GiB}]"
        for values, suffix, expected in [
            (query, "", (None, [])),
            (query, "-query", ("4Gi", ["2048MiB"])),
            (query + "resources: null", "-query", ("4Gi", ["2048MiB"])),
            (query + own, "-query", ("4Gi", ["3GiB"])),
            (query + "resources: {limits: {ephemeral-storage: 1Gi}}", "-query", (None, ["512MiB"])),
            (empty, "", ("10Gi", ["1024MiB"])),
            (empty + "resources: {requests: {ephemeral-storage: 50Gi}}", "", ("50Gi", ["5120MiB"])),
        ]:
            with self.subTest(values):
                self.assertEqual(self.storage(values, suffix), expected)

    def test_a_change_of_memory_in_place_restarts_the_node(self) -> None:
        restart = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
        for version, expected in ("1.32.9", None), ("1.33.0-gke.1", restart):
            done = template("verifySecrets=true", flags=[f"--kube-version={version}"])
            [item] = [
                one for one in yaml.safe_load_all(done.stdout) if "StatefulSet" in one["kind"]
            ]
            [container] = item["spec"]["template"]["spec"]["containers"]
            self.assertEqual(container.get("resizePolicy"), expected)


class Monitoring(unittest.TestCase):
    def test_dashboards_open_with_the_default_or_the_given_data_source(self) -> None:
        for given, expected in ("", "default"), (", dataSourceUid: monitor", "monitor"):
            objects = render(f"grafana: {{dashboards: {{enabled: true{given}}}}}")
            for name in "bucket", "cluster", "tenants":
                [text] = objects["ConfigMap", f"-dashboard-{name}"]["data"].values()
                variable = json.loads(text)["templating"]["list"][0]
                self.assertEqual(variable.get("current"), {"text": expected, "value": expected})

    def test_alerts_have_no_dead_link(self) -> None:
        file = "docs/runbooks.md"
        for url, key, target in [
            (None, "runbook", file),
            # The default of earlier charts, as `--reuse-values` passes it on.
            ("https://example.org/granary/runbooks", "runbook", file),
            ("https://wiki.test/runbooks", "runbook_url", "https://wiki.test/runbooks"),
        ]:
            values = json.dumps(
                {"alerts": {"enabled": True} | ({"runbookUrl": url} if url else {})}
            )
            groups = render(values)["PrometheusRule", ""]["spec"]["groups"]
            self.assertNotIn("example.org", json.dumps(groups))
            for rule in (rule for group in groups for rule in group["rules"] if "alert" in rule):
                self.assertEqual(rule["annotations"][key], f"{target}#{rule['alert'].lower()}")
            self.assertEqual("Set alerts.runbookUrl" in notes_of(values), key == "runbook")


class Rules(unittest.TestCase):
    def test_without_these_values_an_older_image_gets_no_new_flag(self):
        for values in "", "{rules: null, alertmanagers: null}", "rules: {tenants: {a: null}}":
            self.assertEqual(args_of(render(values)), ["node"])

    def test_each_tenant_gets_its_own_files_and_no_others(self):
        tenants = {
            tenant: {"b.yml": RULE_FILE, "n" * 80: f"# {tenant}\ngroups: []"}
            for tenant in RULE_TENANTS
        }
        objects = render(json.dumps({"rules": {"tenants": tenants}}))
        files = objects["ConfigMap", "-config"]["data"]
        for key in files:
            self.assertRegex(key, r"^[A-Za-z0-9._-]{1,253}$")
        globs = dict(flag.split("=")[1:] for flag in args_of(objects)[1:])
        self.assertCountEqual(globs, RULE_TENANTS)
        for tenant, glob in globs.items():
            keys = fnmatch.filter(files, glob.removeprefix("/etc/granary-config/"))
            of_map, of_text = (files[key] for key in sorted(keys))
            self.assertEqual(yaml.safe_load(of_map), RULE_FILE)
            self.assertIn("limit: 10000000\n", of_map)
            self.assertEqual(of_text, f"# {tenant}\ngroups: []")

    def test_other_rules_and_another_file_of_alertmanagers_restart_no_pod(self):
        pods = []
        for files, host in ({}, "x:9093"), ({"one": RULE_FILE}, "y:9093"):
            config = {"alertmanagers": [{"static_configs": [host]}]}
            values = {"rules": {"tenants": {"a": files}}, "alertmanagers": {"config": config}}
            objects = render(json.dumps(values))
            file = objects["Secret", "-alertmanagers"]["data"]["alertmanagers.yml"]
            self.assertEqual(yaml.safe_load(base64.b64decode(file)), config)
            pods.append(objects["StatefulSet", ""])
        self.assertEqual(*pods)

    def test_all_nodes_get_the_same_flags(self):
        objects = render("""
            hashrings: {hard: {extraArgs: [--log.level=debug]}}
            query: {replicas: 1}
            rules: {tenants: {a: {}}, evalInterval: 30s, queryUrl: "https://example.org/granary"}
            alertmanagers: {urls: ["http://x:9093", "dnssrv+http://_web._tcp.y"]}
        """)
        expected = [
            "node",
            "--rule-file=a=/etc/granary-config/rules.a.*",
            "--eval-interval=30s",
            "--alert.query-url=https://example.org/granary",
            "--alertmanagers.url=http://x:9093",
            "--alertmanagers.url=dnssrv+http://_web._tcp.y",
        ]
        self.assertEqual(args_of(objects), expected)
        self.assertEqual(args_of(objects, "-query"), expected)
        self.assertEqual(args_of(objects, "-hard"), [*expected, "--log.level=debug"])

    def test_the_objects_are_read_only_if_they_are_enabled(self):
        def roles(objects):
            return [item["rules"] for key, item in objects.items() if key[0] == "ClusterRole"]

        chosen = """selector: "a in (b,c)", namespaces: {"*": "{namespace}", x: "", z: null}"""
        off = render(f"rules: {{objects: {{{chosen}}}}}")
        self.assertEqual((args_of(off), roles(off)), (["node"], []))
        on = render(f"rules: {{objects: {{enabled: true, {chosen}}}}}")
        expected = [
            "node",
            "--rules.kubernetes",
            "--rules.kubernetes-selector=a in (b,c)",
            "--rules.kubernetes-namespace=*={namespace}",
            "--rules.kubernetes-namespace=x=",
        ]
        self.assertEqual(args_of(on), expected)
        verbs = {rule["resources"][0]: rule["verbs"] for rule in roles(on)[0]}
        self.assertEqual(verbs, {"prometheusrules": ["list", "watch"], "events": ["create"]})

    def test_the_secret_of_alertmanagers_is_where_the_flag_points(self):
        objects = render("alertmanagers: {existingSecret: mine, key: am.yml}")
        pod = pod_of(objects)
        self.assertIn({"name": "alertmanagers", "secret": {"secretName": "mine"}}, pod["volumes"])
        mounts = {item["name"]: item["mountPath"] for item in pod["containers"][0]["volumeMounts"]}
        flag = f"--alertmanagers.config-file={mounts['alertmanagers']}/am.yml"
        self.assertEqual(args_of(objects), ["node", flag])
        self.assertNotIn(("Secret", "-alertmanagers"), objects)

    def test_too_many_rules_name_their_remedy(self):
        values = {"rules": {"tenants": {"a": {"large": "groups: [] #" + "." * 1_000_000}}}}
        self.assertIn(
            "with extraVolumes", template("verifySecrets=true", json.dumps(values)).stderr
        )


if __name__ == "__main__":
    unittest.main()

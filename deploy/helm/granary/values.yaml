# For a guide, see docs/how-to/run-on-kubernetes.md.

# The object storage for blocks. Set exactly one of `existingSecret`, `config` and `none`.
# By default, GCS keeps and bills deleted objects for 7 days, including compacted blocks and deleted
# tenants. To avoid that, turn off soft delete for the bucket.
bucket:
  # The name of a Secret that holds a Thanos objstore file under `key`.
  existingSecret: ""
  key: bucket.yml
  # The content of that file, such as {type: S3, config: {bucket: metrics, endpoint: ...}}.
  config: {}
  # Run without a bucket. Samples are then kept only for retention.local, a lost volume is not
  # repaired, and a hashring cannot be scaled down.
  none: false

# Each tenant gets a token that can write and read only its own samples.
tenants: []

# Each hashring is a StatefulSet. `default` bootstraps the cluster and stores the tenants that no
# other hashring lists. A hashring can override the settings under "Pods" below.
hashrings:
  default:
    replicas: 3
  # hashring-0:
  #   replicas: 3
  #   # Names, or globs such as team-*. A name takes precedence over a glob. If several globs match,
  #   # the first hashring in alphabetical order wins.
  #   tenants: [a, b]
  #   replicationFactor: 3
  #   resources: {requests: {memory: 16Gi}, limits: {memory: 16Gi}}

# The number of copies of each sample, for hashrings that do not set their own.
replicationFactor: 2

# Query-only nodes, behind the Service NAME-query. They have no volume claims and ignore minDomains,
# and can override the other settings under "Pods".
query:
  replicas: 0

# Additional users. The chart always creates `prometheus` and `grafana` (tokens for all tenants),
# `ops` (a password for the web UI) and `admin` (for commands in the pods).
users: {}
  # alice: {login: password, tenants: [a], permissions: [read]}
  # gateway: {login: token, tenants: [a, b], permissions: [write]}
  # shop: {login: token, tenants: [cluster], permissions: [read], selectors: ['{namespace="shop"}']}

# Accept the service account tokens of pods, if they have the audience `granary`. Each pod gets
# these permissions for the tenant with the name of its namespace.
podTokens:
  enabled: false
  permissions: [write]

# Identity providers, as in the users file. See docs/how-to/single-sign-on.md.
issuers: []

credentials:
  # Use this Secret instead of creating one. deploy/kubernetes/make-secret prints a Secret with the
  # required keys.
  existingSecret: ""
  # Generate credentials even if Helm cannot look up the existing ones, as with `helm template`.
  # Applying such output a second time replaces all tokens and splits the cluster.
  offline: false

# Fail if an existingSecret is missing. Disable this if the same release creates that Secret.
verifySecrets: true

# A rollout waits until a new pod has been ready for this long, so that one that crashes soon after
# its start is the only one. Kubernetes ignores this before 1.34.
minReadySeconds: 10

# Refuse an upgrade that would stop a pod while another one is not ready, or that a required spread
# would leave pending. Disable this for a single upgrade if the pods need that upgrade to recover.
verifyPodsReady: true

# The content of the limits file. See docs/how-to/limit-tenants.md.
limits:
  write: {}
  #   default: {head_series_limit: 1000000}
  #   tenants: {a: {head_series_limit: 5000000}}

# Recording and alerting rules that the nodes evaluate.
rules:
  # Each tenant's rule files, by name. A file is a map or a string, either in Prometheus' format or
  # as a PrometheusRule object. The pods restart only when you add or remove a tenant here.
  tenants: {}
  #   a:
  #     targets:
  #       groups:
  #         - name: targets
  #           rules: [{alert: TargetDown, expr: up == 0, for: 5m}]
  #   # This tenant has no rules yet. Adding its first rules does not restart the pods.
  #   b: {}
  # Evaluate the PrometheusRule objects of the Kubernetes cluster. This adds a ClusterRole that may
  # read them and create events. See docs/how-to/rules-from-kubernetes.md.
  objects:
    enabled: false
    # A label selector as for kubectl, such as release=kube-prometheus-stack. Empty selects all.
    selector: ""
    # Required with `enabled`: the tenant whose samples the rules of each namespace read. Other
    # namespaces are ignored. {"*": cluster} gives all objects to one tenant.
    namespaces: {}
    #   monitoring: cluster
    #   "team-*": "{namespace}"
  # The evaluation interval of groups that do not set one. Defaults to 1m.
  evalInterval: ""
  # The external URL of the web UI, for the links in alerts.
  queryUrl: ""

# Where to send the alerts of these rules. Set only one of `urls`, `existingSecret` and `config`.
alertmanagers:
  # For example, dnssrv+http://_http-web._tcp.alertmanager-operated.monitoring.svc. List each
  # Alertmanager or a headless Service. Do not use a load balancer.
  urls: []
  # The name of a Secret that holds a Thanos Alertmanager configuration under `key`. All of its keys
  # are mounted as files in /etc/granary-alertmanagers.
  existingSecret: ""
  key: alertmanagers.yml
  # The content of that file, such as {alertmanagers: [{static_configs: ["am:9093"]}]}.
  config: {}

# How long to keep samples. 0d keeps them forever.
retention:
  # On the volumes.
  local: 15d
  # In the bucket, by resolution.
  resolutionRaw: 0d
  resolution5m: 0d
  resolution1h: 0d

# Each hashring is spread across machines (see minDomains below), and across zones where possible.
zones:
  # Leave a pod pending rather than spread the hashring unevenly across zones.
  required: false
  # The number of zones. While fewer have a machine, each zone runs at most one pod of a hashring.
  # Needs `required`. With 0, all pods may run in one zone if the others have no machine yet.
  minDomains: 0
  # Let each pod read its zone from the label of its machine, which it needs before Kubernetes 1.35.
  # This adds a ClusterRole that may get nodes.
  fromNodes: false
  # PreferClose lets the Services send each client to the pods in its own zone while any is ready.
  # That saves traffic between zones, but loads the pods unevenly. It needs Kubernetes 1.31, and its
  # new name PreferSameZone 1.34.
  trafficDistribution: ""

web:
  # The path prefix under which the nodes serve the web UI and the query API. Defaults to
  # externalPrefix.
  routePrefix: ""
  # The path prefix that browsers see. If a proxy strips it, set routePrefix to /.
  externalPrefix: ""

ingress:
  enabled: false
  host: ""
  className: ""
  # Set exactly one of these two. The name of the Secret with the TLS certificate:
  tlsSecret: ""
  # Create the Ingress without a certificate, because a load balancer terminates TLS.
  withoutTls: false
  annotations:
    # ingress-nginx and F5's NGINX controller limit request bodies to 1 MiB by default. They reject
    # larger batches with 413, and Prometheus drops them. Raise any such limit of another controller.
    nginx.ingress.kubernetes.io/proxy-body-size: 32m
    nginx.org/client-max-body-size: 32m

# A single budget covers all pods, because any of them may be a Raft voter.
podDisruptionBudget:
  enabled: true

networkPolicy:
  enabled: true
  # The peers that may connect to the write port and to the query port. An empty list allows none.
  writeFrom:
    - namespaceSelector: {matchLabels: {granary/write: "true"}}
  queryFrom:
    - namespaceSelector: {matchLabels: {granary/query: "true"}}

# podMonitor and alerts need the Prometheus Operator, which often selects such objects by a label
# such as `release`.
podMonitor:
  enabled: false
  labels: {}
  interval: 30s
alerts:
  enabled: false
  labels: {}
  # The URL of your copy of docs/runbooks.md, for each alert's runbook_url. Without it, the
  # annotation `runbook` names the alert's section in that file.
  runbookUrl: ""

# Objects for the sidecar of Grafana's Helm chart. See docs/how-to/grafana.md.
grafana:
  # The namespace that the sidecar watches. Defaults to the release's namespace.
  namespace: ""
  dashboards:
    enabled: false
    labels: {grafana_dashboard: "1"}
    annotations: {}
    # The UID of the data source for the Prometheus that scrapes the nodes. Without it, the
    # dashboards open with Grafana's default data source.
    dataSourceUid: ""
  # One data source for all tenants, and one for each entry of `tenants`. Every member of the Grafana
  # organization can query all of them.
  dataSources:
    enabled: false
    labels: {grafana_datasource: "1"}
    # The longest scrape interval of the senders.
    timeInterval: 1m
    # Sends max_source_resolution=auto. Long graphs then read less, and are approximate.
    autoDownsampling: false

serviceAccount:
  # For example, the cloud role that has access to the bucket. Workload identity on AKS needs the
  # annotation azure.workload.identity/client-id, and also
  # podLabels: {azure.workload.identity/use: "true"}.
  annotations: {}

# Overrides NAME, the prefix of all object names. NAME defaults to the release name, followed by
# "-granary" unless it already contains that word.
fullnameOverride: ""

# Pods

image:
  repository: granary
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of image pull Secrets.
  pullSecrets: []
# A node derives its memory budgets from the memory limit. Unless you set ephemeral-storage, a pod
# with an emptyDir requests 10Gi of it and uses a tenth for its disk cache. A query node requests
# 4Gi and uses half.
resources:
  requests: {cpu: 500m, memory: 4Gi}
  limits: {memory: 4Gi}
persistence:
  # If false, the pods use an emptyDir, which requires a bucket.
  enabled: true
  size: 50Gi
  storageClass: ""
# Required: the minimum number of machines for a hashring. Use 3 in production. While there are
# fewer, each machine runs at most one of its pods, and the others stay pending. It also requires an
# even spread across all machines, whenever a pod starts. Use 0 to let all copies share a machine.
minDomains: null
# On a scale-down, a pod has this long to upload its samples.
terminationGracePeriodSeconds: 900
# Additional flags for `granary node`, such as --log.level=debug. See docs/flags.md.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# A node runs under any user ID. OpenShift's restricted-v2 assigns the IDs itself, so there, set
# podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

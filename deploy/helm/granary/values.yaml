# The guide is docs/how-to/run-on-kubernetes.md.

# Where blocks go. Set one of `existingSecret`, `config` and `none`.
bucket:
  # A Secret that has Thanos' objstore file under `key`.
  existingSecret: ""
  key: bucket.yml
  # The content of that file, such as {type: S3, config: {bucket: metrics, endpoint: ...}}.
  config: {}
  # No bucket: history ends after retention.local, a lost volume is not repaired, and a hashring
  # cannot shrink.
  none: false

# Each tenant gets a token that writes and reads only its own samples.
tenants: []

# One StatefulSet for each hashring. `default` founds the cluster, and takes the tenants that no other
# hashring names. A hashring may override the settings under "Pods" below.
hashrings:
  default:
    replicas: 3
  # hashring-0:
  #   replicas: 3
  #   # Names, or globs such as team-*. A name beats a glob; among globs the first hashring by name wins.
  #   tenants: [a, b]
  #   replicationFactor: 3
  #   resources: {requests: {memory: 16Gi}, limits: {memory: 16Gi}}

# Copies of each sample, in hashrings that do not set their own.
replicationFactor: 2

# Nodes that only answer queries, behind the Service NAME-query. They have no volume claims, and may
# override the other settings under "Pods".
query:
  replicas: 0

# Further users. The chart always makes `prometheus` and `grafana` (tokens for all tenants), `ops` (a
# password for the page) and `admin` (for commands in the pods).
users: {}
  # alice: {login: password, tenants: [a], permissions: [read]}
  # gateway: {login: token, tenants: [a, b], permissions: [write]}

credentials:
  # Use this Secret, and make none. deploy/kubernetes/make-secret prints one with the right keys.
  existingSecret: ""
  # Make new credentials although Helm cannot look for the old ones, as under `helm template`.
  # Applying such output twice replaces all tokens and splits the cluster.
  offline: false

# Fail if an existingSecret is missing. Turn it off if the same release makes that Secret.
verifySecrets: true

# The limits file: docs/how-to/limit-tenants.md.
limits:
  write: {}
  #   default: {head_series_limit: 1000000}
  #   tenants: {a: {head_series_limit: 5000000}}

# Recording and alerting rules that the nodes evaluate.
rules:
  # The rule files of each tenant, by name. A file is a map or a text, in the format of Prometheus
  # or as a PrometheusRule object. The pods restart only if a tenant is added here or removed.
  tenants: {}
  #   a:
  #     targets:
  #       groups:
  #         - name: targets
  #           rules: [{alert: TargetDown, expr: up == 0, for: 5m}]
  #   # No rules yet, and no restart for the first ones.
  #   b: {}
  # For groups without an interval. The default is 1m.
  evalInterval: ""
  # The address of the page as browsers see it, for the links in alerts.
  queryUrl: ""

# Where the alerts of these rules go. Set one of `urls`, `existingSecret` and `config`.
alertmanagers:
  # Such as dnssrv+http://_http-web._tcp.alertmanager-operated.monitoring.svc. Name each
  # Alertmanager or a headless Service, and no load balancer.
  urls: []
  # A Secret that has Thanos' file of Alertmanagers under `key`. All its keys are files in
  # /etc/granary-alertmanagers.
  existingSecret: ""
  key: alertmanagers.yml
  # The content of that file, such as {alertmanagers: [{static_configs: ["am:9093"]}]}.
  config: {}

# 0d is for ever.
retention:
  # On the volumes.
  local: 15d
  # In the bucket.
  resolutionRaw: 0d
  resolution5m: 0d
  resolution1h: 0d

# Each hashring is spread over machines, and over zones where possible.
zones:
  # Leave a pod pending rather than spread the hashring unevenly over the zones.
  required: false

web:
  # The path under which the nodes serve the page and the query API. The default is externalPrefix.
  routePrefix: ""
  # The path that browsers see. If a proxy strips it, set routePrefix to /.
  externalPrefix: ""

ingress:
  enabled: false
  host: ""
  className: ""
  # The Secret with the certificate. Without it, tokens travel in plain text.
  tlsSecret: ""
  annotations:
    # The default of 1 MiB refuses large batches with 413, and Prometheus drops them.
    nginx.ingress.kubernetes.io/proxy-body-size: 32m

# One budget for all pods: any of them may be a Raft voter.
podDisruptionBudget:
  enabled: true

networkPolicy:
  enabled: true
  # Peers that may reach the write port, and the query port. An empty list lets nobody in.
  writeFrom:
    - namespaceSelector: {matchLabels: {granary/write: "true"}}
  queryFrom:
    - namespaceSelector: {matchLabels: {granary/query: "true"}}

# These two need Prometheus' operator. It often selects them by a label such as `release`.
podMonitor:
  enabled: false
  labels: {}
  interval: 30s
alerts:
  enabled: false
  labels: {}
  # Where you serve docs/runbooks.md.
  runbookUrl: https://example.org/granary/runbooks

# For the sidecar of Grafana's chart: docs/how-to/grafana.md.
grafana:
  # The namespace that the sidecar watches. The default is that of the release.
  namespace: ""
  dashboards:
    enabled: false
    labels: {grafana_dashboard: "1"}
    annotations: {}
  # One for all tenants, and one for each of `tenants`. Every member of the Grafana organization can
  # query all of them.
  dataSources:
    enabled: false
    labels: {grafana_datasource: "1"}
    # The longest scrape interval of the senders.
    timeInterval: 1m

serviceAccount:
  # For example, the cloud role that may use the bucket.
  annotations: {}

# Replaces NAME, the prefix of all objects: the release's name, with "-granary" unless it has that word.
fullnameOverride: ""

# Pods

image:
  repository: granary
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []
# A node sizes its budgets by the memory limit.
resources:
  requests: {cpu: 500m, memory: 4Gi}
  limits: {memory: 4Gi}
persistence:
  # false means emptyDir, which needs a bucket.
  enabled: true
  size: 50Gi
  storageClass: ""
# A pod that is scaled away uploads its samples within this time.
terminationGracePeriodSeconds: 900
# Flags of `granary node`, such as --log.level=debug: docs/flags.md.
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
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

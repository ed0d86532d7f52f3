# Values of deploy/helm/granary for docs/how-to/try-on-kind.md.
bucket:
  existingSecret: granary-bucket

tenants: [cluster, a, b]

hashrings:
  # Soft tenants share these nodes: `cluster`, and every tenant that you add.
  default:
    replicas: 3
  # Hard tenants have nodes of their own.
  hashring-0:
    replicas: 3
    tenants: [a, b]
replicationFactor: 2

limits:
  write:
    default: {head_series_limit: 1000000}

podMonitor:
  enabled: true
  interval: 5s
alerts:
  enabled: true

# Small enough for one machine, which then has all copies.
minDomains: 0
resources:
  requests: {cpu: 50m, memory: 128Mi}
  limits: {memory: 1Gi}
persistence:
  size: 2Gi
extraArgs: [--tsdb.wal-segment-size=4MiB]

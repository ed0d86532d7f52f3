# Values of deploy/helm/granary for docs/how-to/migrate-from-kube-prometheus-stack.md.
bucket:
  existingSecret: granary-bucket
minDomains: 3
tenants: [cluster]

rules:
  # The guide enables these after the import. They are the objects that the stack selects.
  objects:
    selector: release=kube-prometheus-stack
    namespaces: {"*": cluster}
  evalInterval: 30s
  # Set this to the address of granary's web UI, for the "Source" link of alerts.
  queryUrl: ""

alertmanagers:
  config:
    alertmanagers:
      - static_configs: [dns+alertmanager-operated.monitoring.svc:9093]
        # Alerts get the same labels as from Prometheus, so routes and silences still match.
        alert_relabel_configs:
          - {action: labeldrop, regex: tenant_id}
          # Repeat this rule for each of your externalLabels.
          - source_labels: [prometheus]
            regex: ""
            target_label: prometheus
            replacement: monitoring/kube-prometheus-stack-prometheus

# The stack scrapes granary, and granary's alerts and dashboards join the stack's.
podMonitor:
  enabled: true
  labels: {release: kube-prometheus-stack}
alerts:
  enabled: true
  labels: {release: kube-prometheus-stack}
grafana:
  namespace: monitoring
  dashboards: {enabled: true}

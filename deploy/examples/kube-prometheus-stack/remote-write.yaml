# Values of kube-prometheus-stack: Prometheus also sends its samples to granary.
prometheus:
  prometheusSpec:
    remoteWrite:
      - url: http://granary.granary.svc:19291/api/v1/receive
        authorization:
          credentials: {name: granary-token, key: token}
        # Rules and dashboards never saw the external labels, so remove them. Keep only
        # prometheus_replica, by which granary deduplicates.
        writeRelabelConfigs:
          # Repeat this rule for each of your externalLabels.
          - sourceLabels: [prometheus]
            regex: monitoring/kube-prometheus-stack-prometheus
            targetLabel: prometheus
            replacement: ""

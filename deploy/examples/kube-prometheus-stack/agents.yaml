# Values of kube-prometheus-stack: an HA pair of agents replaces Prometheus.
prometheus:
  agentMode: true
  prometheusSpec:
    replicas: 2
    # An agent does not start with a server's flags, such as --storage.tsdb.*.
    additionalArgs: []

# Values of kube-prometheus-stack: an HA pair of agents replaces Prometheus.
prometheus:
  agentMode: true
  prometheusSpec:
    replicas: 2
    # An agent does not start with a server's flags, such as --storage.tsdb.*.
    additionalArgs: []

# These two alerts would always fire for agents.
defaultRules:
  disabled:
    # Agents send no alerts. granary has its own alerts for this.
    PrometheusNotConnectedToAlertmanagers: true
    # cAdvisor repeats samples with their timestamps, and an agent counts those as out of order.
    PrometheusOutOfOrderTimestamps: true

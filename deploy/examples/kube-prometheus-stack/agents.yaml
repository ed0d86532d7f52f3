# Values of kube-prometheus-stack: an HA pair of agents replaces Prometheus.
prometheus:
  agentMode: true
  prometheusSpec:
    replicas: 2
    # An agent does not start with a server's flags, such as --storage.tsdb.*.
    additionalArgs: []
    # cAdvisor repeats samples with their timestamps. By default, an agent rejects those as out of
    # order and marks their series as stale, so container metrics would have gaps.
    tsdb: {outOfOrderTimeWindow: 1m}

defaultRules:
  # Agents send no alerts, so this one would always fire.
  disabled: {PrometheusNotConnectedToAlertmanagers: true}

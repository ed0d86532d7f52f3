# Makes a Prometheus take the chart's PodMonitor and alerts.
spec:
  podMonitorSelector: {}
  podMonitorNamespaceSelector: {matchLabels: {kubernetes.io/metadata.name: granary}}
  ruleSelector: {}
  ruleNamespaceSelector: {matchLabels: {kubernetes.io/metadata.name: granary}}

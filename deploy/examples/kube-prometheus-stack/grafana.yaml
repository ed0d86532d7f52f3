# Values of kube-prometheus-stack: Grafana queries granary.
grafana:
  envValueFrom:
    GRANARY_TOKEN:
      secretKeyRef: {name: granary-token, key: token}
  # The stack's own data source cannot send a token. This also removes the one for Alertmanager, so
  # both are defined again below, with the same names and UIDs.
  sidecar:
    datasources: {defaultDatasourceEnabled: false}
  additionalDataSources:
    - name: Prometheus
      uid: prometheus
      type: prometheus
      access: proxy
      isDefault: true
      url: http://granary.granary.svc:10902
      jsonData: {httpMethod: POST, timeInterval: 30s, httpHeaderName1: Authorization}
      secureJsonData: {httpHeaderValue1: Bearer $GRANARY_TOKEN}
    - name: Alertmanager
      uid: alertmanager
      type: alertmanager
      access: proxy
      url: http://kube-prometheus-stack-alertmanager.monitoring:9093
      jsonData: {implementation: prometheus, handleGrafanaManagedAlerts: false}

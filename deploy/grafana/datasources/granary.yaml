# Data sources for Grafana; see docs/how-to/grafana.md. Grafana takes the values from its
# environment.
apiVersion: 1
datasources:
  # Everybody in this Grafana organization sees all tenants through it.
  - name: granary
    uid: granary
    type: prometheus
    access: proxy
    url: ${GRANARY_URL}
    jsonData: &settings
      httpMethod: POST
      httpHeaderName1: Authorization
      # With a version, Grafana asks for the values of a label instead of all its series.
      prometheusType: Prometheus
      prometheusVersion: 2.50.0
      # The longest scrape interval of the senders. $__rate_interval builds on it.
      timeInterval: 1m
      # With true Grafana shows the rules of the tenant.
      manageAlerts: false
    secureJsonData:
      httpHeaderValue1: Bearer ${GRANARY_TOKEN}

  # The token's user has one tenant, so no header needs to name it.
  - name: granary team-a
    uid: granary-team-a
    type: prometheus
    access: proxy
    url: ${GRANARY_URL}
    jsonData: *settings
    secureJsonData:
      httpHeaderValue1: Bearer ${GRANARY_TEAM_A_TOKEN}

  # The Prometheus that scrapes the nodes. The dashboards need it most when granary is down.
  - name: Prometheus of granary
    uid: granary-monitor
    type: prometheus
    access: proxy
    url: ${PROMETHEUS_URL}
    jsonData:
      timeInterval: 1m

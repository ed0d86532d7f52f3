# Loads the files of deploy/helm/granary/dashboards from `path`; see docs/how-to/grafana.md.
apiVersion: 1
providers:
  - name: granary
    folder: granary
    type: file
    options:
      path: /var/lib/grafana/dashboards/granary

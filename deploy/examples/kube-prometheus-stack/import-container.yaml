# For `kubectl debug --custom`: a container that reads Prometheus' volume. It gets the bucket
# configuration on standard input.
stdinOnce: true
volumeMounts:
  - name: prometheus-kube-prometheus-stack-prometheus-db
    mountPath: /prometheus
    readOnly: true

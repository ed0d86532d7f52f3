# Makes a Prometheus write to the nginx of its namespace, without a token.
spec:
  remoteWrite:
    - url: http://nginx:8080/api/v1/receive

groups:
  - name: demo
    interval: 10s
    rules:
      - record: job:up:sum
        expr: sum by (job) (up)
      - alert: Watchdog
        expr: sum(job:up:sum)
        for: 20s
        annotations:
          summary: "{{ $value }} targets are up. This alert always fires, whichever node you kill."
      - alert: HighErrorRate
        expr: |
          sum by (job) (rate(http_requests_total{code="500"}[5m]))
            / sum by (job) (rate(http_requests_total[5m])) > 0.1
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} fail."

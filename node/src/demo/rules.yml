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

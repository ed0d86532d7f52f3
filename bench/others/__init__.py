"""The table of docs/performance.md: granary beside VictoriaMetrics, Prometheus and Thanos."""

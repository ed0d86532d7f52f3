# promtool test rules deploy/alerts/usage_test.yaml
rule_files: [usage.yaml]
evaluation_interval: 4m
tests:
  # The tenant has existed for ten evaluations. Node 2 restarts, and both report the bucket.
  - interval: 1m
    input_series:
      - {series: 'granary_tenant_samples_total{tenant="a",instance="1"}', values: 0+60x40}
      - {series: 'granary_tenant_samples_total{tenant="a",instance="2"}', values: 0+60x18 60+60x21}
      - {series: 'granary_tenant_query_cpu_seconds_total{tenant="a"}', values: 0+30x40}
      - {series: 'granary_tenant_series{tenant="a",instance="1"}', values: _ 1080x39}
      - {series: 'granary_tenant_series{tenant="a",instance="2"}', values: _ 2160x39}
      - series: granary_tenant_stored_bytes{tenant="a",place="bucket",instance="1"}
        values: _ 5400x39
      - series: granary_tenant_stored_bytes{tenant="a",place="bucket",instance="2"}
        values: _ 5400x39
      - series: granary_tenant_stored_bytes{tenant="a",place="disk",instance="1"}
        values: _ 1080x39
      - series: granary_tenant_stored_bytes{tenant="a",place="disk",instance="2"}
        values: _ 1080x39
    promql_expr_test:
      - expr: '{__name__=~"tenant:granary_.*30d"}'
        eval_time: 40m
        exp_samples:
          - {labels: 'tenant:granary_samples:increase30d{tenant="a"}', value: 4800}
          - {labels: 'tenant:granary_query_cpu_seconds:increase30d{tenant="a"}', value: 1200}
          - {labels: 'tenant:granary_series:avg30d{tenant="a"}', value: 3}
          - {labels: 'tenant:granary_stored_bytes:avg30d{tenant="a",place="bucket"}', value: 5}
          - {labels: 'tenant:granary_stored_bytes:avg30d{tenant="a",place="disk"}', value: 2}

# Each tenant's usage in the last 30 days, for the Prometheus that scrapes the nodes. It must keep
# 30 days. Times without an evaluation count as no usage. See docs/how-to/reduce-costs.md.
groups:
  - name: granary-usage
    # The sums below depend on it: an evaluation stands for 240 seconds, and 30 days have 10800.
    interval: 4m
    rules:
      - record: tenant:granary_samples:rate4m
        expr: sum by (namespace, job, tenant) (rate(granary_tenant_samples_total[4m]))
      - record: tenant:granary_query_cpu_seconds:rate4m
        expr: sum by (namespace, job, tenant) (rate(granary_tenant_query_cpu_seconds_total[4m]))
      # Includes copies.
      - record: tenant:granary_series:sum
        expr: sum by (namespace, job, tenant) (granary_tenant_series)
      # Two nodes may report the bucket while the leader changes.
      - record: tenant:granary_stored_bytes:sum
        expr: >-
          max by (namespace, job, tenant, place) (granary_tenant_stored_bytes{place="bucket"})
          or sum by (namespace, job, tenant, place) (granary_tenant_stored_bytes{place="disk"})

      - record: tenant:granary_samples:increase30d
        expr: round(sum_over_time(tenant:granary_samples:rate4m[30d]) * 240)
      - record: tenant:granary_query_cpu_seconds:increase30d
        expr: round(sum_over_time(tenant:granary_query_cpu_seconds:rate4m[30d]) * 240)
      # Unlike avg_over_time, this charges a tenant only for the time in which it existed.
      - record: tenant:granary_series:avg30d
        expr: sum_over_time(tenant:granary_series:sum[30d]) / 10800
      - record: tenant:granary_stored_bytes:avg30d
        expr: sum_over_time(tenant:granary_stored_bytes:sum[30d]) / 10800

# `promtool test rules deploy/alerts/granary_test.yaml`. Each test names all alerts that fire at a
# time, so that it also shows which do not.
rule_files: [granary.yaml]
evaluation_interval: 1m

tests:
  - name: a rolling update and a late block wake nobody
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x300'}
      - {series: 'granary_ready{instance="1"}', values: '1x60 0x4 1x235'}
      - {series: 'granary_lease_valid{instance="0"}', values: '1x300'}
      - {series: 'granary_lease_valid{instance="1"}', values: '1x60 0x4 1x235'}
      - {series: 'granary_members_live{instance="0"}', values: '3x60 2x4 3x235'}
      - {series: 'granary_members_drained{instance="0"}', values: '0x300'}
      - {series: 'granary_raft_log_recovering{instance="1"}', values: '0x60 1x4 0x235'}
      - {series: 'granary_journal_damaged_frames{instance="0"}', values: '0x300'}
      - {series: 'granary_blocks_damaged{instance="0"}', values: '0x300'}
      - {series: 'granary_blocks_unshipped{instance="0"}', values: '0x30 4x90 0x30 4x90 0x56'}
      - {series: 'granary_head_cut_failures_total{instance="0"}', values: '0x60 1x239'}
      - {series: 'granary_disk_free_bytes{instance="0"}', values: '30000000000-10000000x300'}
      - series: granary_http_requests_total{instance="0",handler="receive",code="204"}
        values: 0+6000x300
      - series: granary_http_requests_total{instance="0",handler="receive",code="503"}
        values: 0+60x300
      - series: granary_receive_request_duration_seconds_bucket{instance="0",le="0.512"}
        values: 0+6000x300
      - series: granary_receive_request_duration_seconds_bucket{instance="0",le="+Inf"}
        values: 0+6001x300
      - {series: 'granary_rule_groups_behind{instance="0",tenant="a"}', values: '0x60 2 0x238'}
      - series: granary_alertmanager_failing_seconds{instance="0",alertmanager="x"}
        values: 0x60 45 0x238
      - series: granary_rule_evaluations_total{instance="0",tenant="a",result="failed"}
        values: 0x60 1+1x3 4x235
      - series: granary_rule_evaluations_total{instance="0",tenant="a",result="late"}
        values: 0x300
      - {series: 'granary_rule_files_valid{instance="0"}', values: '1x60 0x2 1x236'}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[5h])', eval_time: 5h}

  - name: GranaryDown
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x10'}
    promql_expr_test:
      # A series lasts for five minutes after its last sample.
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 19m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 21m
        exp_samples:
          - labels: ALERTS{alertname="GranaryDown",alertstate="firing",severity="critical"}
            value: 1

  - name: GranaryNoLease
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x60'}
      - {series: 'granary_lease_valid{job="granary",instance="0"}', values: '1x10 0x50'}
      - {series: 'granary_lease_valid{job="granary",instance="1"}', values: '1x20 0x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 23m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryNoLease",alertstate="firing",severity="critical",
              job="granary"}
            value: 1

  - name: GranaryWritesRefused
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x60'}
      - series: granary_http_requests_total{job="granary",handler="receive",code="204"}
        values: 0+900x60
      - series: granary_http_requests_total{job="granary",handler="receive",code="503"}
        values: 0x10 0+100x50
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryWritesRefused",alertstate="firing",severity="critical",
              job="granary"}
            value: 1

  - name: Bursts far below the rate limit fire nothing, and a sender at the limit does
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x60'}
      - series: granary_http_requests_total{job="granary",handler="receive",code="204"}
        values: 0+20x60
      - series: granary_http_requests_total{job="granary",handler="receive",code="503"}
        values: 0+10x60
      - series: >-
          granary_tenant_refusals_total{job="granary",tenant="a",kind="retried",
          reason="ingestion_rate"}
        values: 0+10x60
      - series: granary_tenant_samples_total{job="granary",tenant="a"}
        values: 0+12000x29 408000+60000x30
      - series: granary_tenant_ingestion_rate_limit{job="granary",tenant="a"}
        values: 1000x60
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 25m}
      - expr: count by (alertname) (ALERTS{alertname=~".*Refused",alertstate="firing"})
        eval_time: 50m
        exp_samples: [{labels: '{alertname="GranaryTenantWritesRefused"}', value: 1}]

  - name: GranaryHashringTakesNoWrites
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: granary_ring_writable{hashring="a",instance="0"}
        values: 1x9 0x50
      - series: granary_ring_writable{hashring="b",instance="0"}
        values: 1x60
      - series: granary_ring_writable{hashring="b",instance="cut-off"}
        values: 0x60
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 11m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 13m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryHashringTakesNoWrites",alertstate="firing",severity="critical",
              hashring="a"}
            value: 1

  - name: GranaryWritesDropped
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: granary_http_requests_total{job="granary",handler="receive",code="204"}
        values: 0+10x60
      - series: granary_http_requests_total{job="granary",handler="receive",code="499"}
        values: 0+1x60
      - series: granary_receive_requests_dropped_total{job="granary",code="415"}
        values: 0x9 1x50
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryWritesDropped",alertstate="firing",severity="warning",
              job="granary",code="415"}
            value: 1
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m}

  - name: GranaryManyWritesDropped
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: granary_http_requests_total{job="granary",handler="receive",code="204"}
        values: 0+900x60
      - series: granary_receive_requests_dropped_total{job="granary",code="401"}
        values: 0x10 0+100x50
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryWritesDropped",alertstate="firing",severity="warning",
              job="granary",code="401"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranaryManyWritesDropped",alertstate="firing",severity="critical",
              job="granary"}
            value: 1

  - name: GranarySamplesRejected, also before the first scrape of a node
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: process_start_time_seconds{job="granary"}
        values: 0x60
      - series: granary_receive_samples_discarded_total{job="granary"}
        values: 3x30 4x30
      - series: granary_receive_samples_conflicting_total{job="granary"}
        values: 0x50 5x10
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranarySamplesRejected",alertstate="firing",severity="warning",
              job="granary"}
            value: 1
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 32m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranarySamplesRejected",alertstate="firing",severity="warning",
              job="granary"}
            value: 1
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 45m}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 55m}

  - name: many rejected samples are critical, unless a limit for metrics contains them
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: granary_receive_samples_acknowledged_total{job="granary"}
        values: 0+900x90
      - series: granary_receive_samples_rejected_total{job="granary"}
        values: 0+100x90
      - series: granary_receive_samples_conflicting_total{job="granary"}
        values: 0x30 100+100x59
      - series: granary_receive_samples_discarded_total{job="granary"}
        values: 0+100x30 3000x59
      - series: >-
          granary_tenant_refusals_total{job="granary",tenant="a",kind="rejected",
          reason="limit_exploding_metrics"}
        values: 0+100x30 3000x59
      - series: >-
          granary_tenant_refusals_total{job="granary",tenant="a",kind="rejected",reason="conflict"}
        values: 0x30 100+100x59
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranarySamplesRejected",alertstate="firing",severity="warning",
              job="granary"}
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 50m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranarySamplesConflict",alertstate="firing",severity="warning",
              job="granary"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranaryManyWritesDropped",alertstate="firing",severity="critical",
              job="granary"}
            value: 1

  - name: GranaryTenantWritesRefused and GranarySeriesMerged
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: >-
          granary_tenant_refusals_total{job="granary",tenant="a",kind="retried",reason="max_tenants"}
        values: 0+1x60
      - series: >-
          granary_tenant_refusals_total{job="granary",tenant="b",kind="retried",reason="broken_body"}
        values: 0x5 1x54
      - series: >-
          granary_tenant_refusals_total{job="granary",tenant="c",kind="merged",reason="resources"}
        values: 0+1x60
      - series: >-
          granary_tenant_refusals_total{job="granary",tenant="d",kind="merged",reason="resources"}
        values: 0x5 1x54
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 6m}
      - expr: count(ALERTS{alertstate="firing",tenant="a"})
        eval_time: 9m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 22m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryTenantWritesRefused",alertstate="firing",severity="warning",
              job="granary",tenant="a",reason="max_tenants"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranarySeriesMerged",alertstate="firing",severity="warning",
              job="granary",tenant="c"}
            value: 1

  - name: GranaryLinkBroken, GranaryClockSkewed and a full quota
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: granary_peer_unreachable{job="granary",peer="n1"}
        values: _x9 1x50
      - series: granary_clock_offset_seconds{job="granary"}
        values: 2x9 -840x50
      - series: granary_disk_free_bytes{job="granary"}
        values: 20000000000x60
      - series: granary_disk_full{job="granary"}
        values: 0x9 1x50
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryLinkBroken",alertstate="firing",severity="warning",
              job="granary",peer="n1"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranaryClockSkewed",alertstate="firing",severity="warning",
              job="granary"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranaryDiskFull",alertstate="firing",severity="critical",
              job="granary"}
            value: 1

  - name: GranaryQueriesFail
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: granary_http_requests_total{job="granary",handler="query",code="503"}
        values: 0x10 0+1x50
      - series: granary_http_requests_total{job="granary",handler="thanos_series",code="500"}
        values: 0x10 0+1x50
      - series: granary_http_requests_total{job="granary",handler="health",code="503"}
        values: 0+6x60
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryQueriesFail",alertstate="firing",severity="warning",
              job="granary",code="503"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranaryQueriesFail",alertstate="firing",severity="warning",
              job="granary",code="500"}
            value: 1

  - name: GranaryQueriesRefused
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: granary_http_requests_total{job="granary",handler="query",code="200"}
        values: 0+100x60
      - series: granary_http_requests_total{job="granary",handler="query",code="400"}
        values: 0+5x60
      - series: granary_http_requests_total{job="granary",handler="query_range",code="422"}
        values: 0x20 0+20x40
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 45m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryQueriesRefused",alertstate="firing",severity="warning",
              job="granary"}
            value: 1

  - name: GranaryAnswersIncomplete
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: granary_query_incomplete_answers_total{job="granary",handler="query"}
        values: 0x9 1x50
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryAnswersIncomplete",alertstate="firing",severity="warning",
              job="granary"}
            value: 1
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m}

  - name: GranaryOneCopy
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: granary_ring_replication_factor{hashring="grown"}
        values: 1x100
      - series: granary_ring_replicas{hashring="grown",state="active"}
        values: 3x100
      - series: granary_ring_replication_factor{hashring="small"}
        values: 1x100
      - series: granary_ring_replicas{hashring="small",state="active"}
        values: 1x100
      - series: granary_ring_replication_factor{hashring="sound"}
        values: 2x100
      - series: granary_ring_replicas{hashring="sound",state="active"}
        values: 3x100
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 61m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryOneCopy",alertstate="firing",severity="warning",
              hashring="grown"}
            value: 1

  - name: GranaryActorFailed
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x100'}
      - series: granary_actor_failures_total{instance="0",actor="upload"}
        values: 0x9 1x50
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryActorFailed",alertstate="firing",severity="warning",
              instance="0",actor="upload"}
            value: 1
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30m}

  - name: GranaryDiskFull
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_disk_free_bytes{instance="0"}', values: '2000000000x10 1000000000x50'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryDiskFull",alertstate="firing",severity="critical",
              instance="0"}
            value: 1

  - name: GranaryDiskFillsUp
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x600'}
      # 0.6 GB an hour; the second one has room for more than a day.
      - {series: 'granary_disk_free_bytes{instance="0"}', values: '12000000000-10000000x600'}
      - {series: 'granary_disk_free_bytes{instance="1"}', values: '10000000000-1000000x600'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 2h}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5h
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryDiskFillsUp",alertstate="firing",severity="warning",
              instance="0"}
            value: 1

  - name: GranaryMemberMissing
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x300'}
      - {series: 'granary_members_live{job="granary",instance="0"}', values: '3x60 2x240'}
      - {series: 'granary_members_drained{job="granary",instance="0"}', values: '0x300'}
      # This cluster has scaled down.
      - {series: 'granary_members_live{job="scaled",instance="0"}', values: '5x30 3x270'}
      - {series: 'granary_members_drained{job="scaled",instance="0"}', values: '0x29 2x271'}
      # The missing node's last number does not count.
      - {series: 'granary_members_live{job="granary",instance="1"}', values: '3x60 stale'}
      - {series: 'granary_members_drained{job="granary",instance="1"}', values: '0x60 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 75m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 78m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryMemberMissing",alertstate="firing",severity="warning",
              job="granary"}
            value: 1

  - name: GranaryDrainStuck
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x90'}
      # The first drain takes the whole grace period and ends. In the second the nodes go silent.
      - series: granary_ring_replicas{job="granary",instance="0",hashring="default",state="leaving"}
        values: 2x15 stale _x13 2x10 stale
      - series: granary_ring_replicas{job="granary",instance="0",hashring="default",state="lost"}
        values: _x41 2x40
      - series: granary_ring_replicas{job="granary",instance="0",hashring="other",state="active"}
        values: 3x90
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 49m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 52m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryDrainStuck",alertstate="firing",severity="warning",
              job="granary",hashring="default"}
            value: 1

  - name: GranaryNotReady
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_ready{instance="1"}', values: '1x10 0x50'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 22m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryNotReady",alertstate="firing",severity="warning",
              instance="1"}
            value: 1

  - name: GranaryRaftLogRecovering
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_raft_log_recovering{instance="0"}', values: '0x10 1x50'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 22m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryRaftLogRecovering",alertstate="firing",severity="warning",
              instance="0"}
            value: 1

  - name: GranaryDataDamaged
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x100'}
      - {series: 'granary_journal_damaged_frames{instance="0"}', values: '0x10 2x90'}
      - {series: 'granary_blocks_damaged{instance="1"}', values: '0x10 1x90'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 70m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 72m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryDataDamaged",alertstate="firing",severity="warning",
              instance="0"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranaryDataDamaged",alertstate="firing",severity="warning",
              instance="1"}
            value: 1

  - name: GranaryNoDiskToSpare
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_ring_disks_spare{hashring="default",instance="0"}', values: '1x9 0x50'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 24m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 26m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryNoDiskToSpare",alertstate="firing",severity="warning",
              hashring="default"}
            value: 1

  - name: GranaryZoneToleranceLost
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_ring_zone_aware{hashring="default",instance="0"}', values: '1x9 0x50'}
      - {series: 'granary_ring_zone_aware{hashring="one-zone",instance="0"}', values: '0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 39m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 41m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryZoneToleranceLost",alertstate="firing",severity="warning",
              hashring="default"}
            value: 1

  - name: GranarySamplesLost
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x20'}
      - {series: 'granary_ring_loss{hashring="default",instance="0"}', values: '0x9 1x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranarySamplesLost",alertstate="firing",severity="critical",
              hashring="default"}
            value: 1

  - name: GranaryBlocksNotCut
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x200'}
      - {series: 'granary_head_cut_failures_total{instance="0"}', values: '0x60 0+1x140'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 2h}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 125m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryBlocksNotCut",alertstate="firing",severity="warning",
              instance="0"}
            value: 1

  - name: GranaryBlocksNotUploaded
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x300'}
      - {series: 'granary_blocks_unshipped{instance="0"}', values: '0x60 3x240'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4h}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 242m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryBlocksNotUploaded",alertstate="firing",severity="warning",
              instance="0"}
            value: 1

  - name: GranaryBucketNotListed
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x120'}
      - {series: 'granary_bucket_list_age_seconds{instance="0"}', values: '20x60 60+60x59'}
      - {series: 'granary_bucket_list_age_seconds{instance="1"}', values: '20x60 60+60x59'}
      - {series: 'granary_lease_valid{instance="0"}', values: '1x120'}
      - {series: 'granary_lease_valid{instance="1"}', values: '1x60 0x59'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 75m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 85m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryBucketNotListed",alertstate="firing",severity="warning",
              instance="0"}
            value: 1

  - name: GranaryCompactionBehind
    interval: 5m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x300'}
      # One is stuck, one catches up, and one has work for two hours.
      - {series: 'granary_compaction_backlog_jobs{instance="0"}', values: '0x11 7x288'}
      - {series: 'granary_compaction_backlog_jobs{instance="1"}', values: '0x11 900-1x288'}
      - {series: 'granary_compaction_backlog_jobs{instance="2"}', values: '0x200 9x24 0x74'}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[18h])', eval_time: 18h}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20h
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryCompactionBehind",alertstate="firing",severity="warning",
              instance="0"}
            value: 1

  - name: GranaryCompactionFails
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x300'}
      - series: granary_compaction_jobs_total{instance="0",kind="compact",result="failure"}
        values: 1x9 2x59 3x59 4x59 5x59
      - series: granary_compaction_jobs_total{instance="0",kind="mark",result="failure"}
        values: 1x9 3x290
      - series: granary_compaction_jobs_total{instance="0",kind="mark",result="success"}
        values: 0+1x300
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3h}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 195m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryCompactionFails",alertstate="firing",severity="warning",
              instance="0",kind="compact",result="failure"}
            value: 1

  - name: GranaryBackupFails
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x60'}
      - {series: 'granary_backup_failing{job="granary",instance="0"}', values: '0x10 1x10 0x40'}
      - {series: 'granary_backup_failing{job="granary",instance="1"}', values: '0x20 1x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 40m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 42m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryBackupFails",alertstate="firing",severity="warning",
              job="granary"}
            value: 1

  - name: GranaryBlocksInTrash
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x30'}
      - {series: 'granary_bucket_trash_bytes{job="granary",instance="0"}', values: '0x10 4096x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryBlocksInTrash",alertstate="firing",severity="warning",
              job="granary"}
            value: 1

  - name: GranaryBucketContested
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x30'}
      - {series: 'granary_bucket_contested{job="granary",instance="0"}', values: '0x10 1x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryBucketContested",alertstate="firing",severity="critical",
              job="granary"}
            value: 1

  - name: GranaryBlocksSetAside
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x90'}
      - {series: 'granary_compaction_blocks_set_aside{job="granary",instance="0"}', values: '0x10 1x80'}
      - {series: 'granary_compaction_blocks_set_aside{job="granary",instance="1"}', values: '0x11 1x79'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 70m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 72m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryBlocksSetAside",alertstate="firing",severity="warning",
              job="granary"}
            value: 1

  - name: GranaryBucketRequestsFail
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x90'}
      - series: granary_bucket_requests_total{instance="0",operation="get",result="success"}
        values: 0+100x90
      - series: granary_bucket_requests_total{instance="0",operation="get",result="failure"}
        values: 0+5x90
      - series: granary_bucket_requests_total{instance="0",operation="delete",result="failure"}
        values: 0x10 1+1x79
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 70m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 75m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryBucketRequestsFail",alertstate="firing",severity="warning",
              instance="0",operation="delete"}
            value: 1

  - name: GranaryRetentionShortened
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x30'}
      - series: granary_bucket_shortened_retention_bytes{job="granary",instance="0"}
        values: 0x10 4096x19
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryRetentionShortened",alertstate="firing",severity="warning",
              job="granary"}
            value: 1

  - name: GranaryRetentionShortened without a bucket
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x30'}
      - series: granary_blocks_shortened_retention_bytes{job="granary",instance="0"}
        values: 0x10 4096x19
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryRetentionShortened",alertstate="firing",severity="warning",
              job="granary"}
            value: 1

  - name: GranaryRetentionShortened by a rule
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x30'}
      - {series: 'granary_retention_rules_pending{job="granary",instance="0"}', values: 0x10 1x19}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryRetentionShortened",alertstate="firing",severity="warning",
              job="granary"}
            value: 1

  - name: GranaryTenantDeletionStuck
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x390'}
      - {series: 'granary_tenants_deleting{job="granary",instance="0"}', values: '0x10 1x380'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 370m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 372m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryTenantDeletionStuck",alertstate="firing",severity="warning",
              job="granary"}
            value: 1

  - name: GranarySeriesDeletionStuck
    interval: 4m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x370'}
      - {series: 'granary_series_deletions_erasing{job="granary",instance="0"}', values: '1x370'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 23h}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 24h5m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranarySeriesDeletionStuck",alertstate="firing",severity="warning",
              job="granary"}
            value: 1

  - name: GranaryWritesSlow
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x60'}
      - series: granary_receive_request_duration_seconds_bucket{job="granary",le="0.064"}
        values: 0+1000x10 10980+980x49
      - series: granary_receive_request_duration_seconds_bucket{job="granary",le="2.048"}
        values: 0+1000x10 10980+980x49
      - series: granary_receive_request_duration_seconds_bucket{job="granary",le="4.096"}
        values: 0+1000x60
      - series: granary_receive_request_duration_seconds_bucket{job="granary",le="+Inf"}
        values: 0+1000x60
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryWritesSlow",alertstate="firing",severity="warning",
              job="granary"}
            value: 1

  - name: GranaryFilesDiffer
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x60'}
      - {series: 'granary_files_differ{job="granary",instance="0",file="users"}', values: '0x10 1x50'}
      - {series: 'granary_files_differ{job="granary",instance="1",file="users"}', values: '0x10 1x50'}
      - {series: 'granary_files_differ{job="granary",instance="0",file="limits"}', values: '0x10 1x5 0x45'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 27m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryFilesDiffer",alertstate="firing",severity="warning",
              job="granary",file="users"}
            value: 1

  - name: GranaryFileRefused
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_files_refused{instance="0",file="users"}', values: '0x10 1x50'}
      - {series: 'granary_files_refused{instance="0",file="limits"}', values: '0x10 1x2 0x48'}
      - {series: 'granary_files_refused{instance="0",file="rules"}', values: '0x10 1x50'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryFileRefused",alertstate="firing",severity="warning",
              instance="0",file="users"}
            value: 1

  - name: GranaryCertificateEnds
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x200'}
      # The tests begin at 0. These end a week and an hour later, and in 30 days.
      - series: granary_tls_certificate_expiry_seconds{instance="0",listener="http"}
        values: 608400x200
      - series: granary_tls_certificate_expiry_seconds{instance="0",listener="grpc"}
        values: 2592000x200
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 2h}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 122m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryCertificateEnds",alertstate="firing",severity="warning",
              instance="0",listener="http"}
            value: 1

  - name: GranarySenderTokenRefused
    interval: 30s
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x60'}
      # A short burst while a key rotates, and a sender that is stuck from the tenth minute on.
      - {series: 'granary_token_retries_total{job="granary",instance="0"}', values: '0 0 90x18 90+5x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 7m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranarySenderTokenRefused",alertstate="firing",severity="critical",
              job="granary"}
            value: 1

  - name: GranarySenderTokenRefused for a slow sender
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x30'}
      - {series: 'granary_token_retries_total{job="granary",instance="0"}', values: '0+1x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="GranarySenderTokenRefused"}', value: 1}

  - name: GranaryEndpointDown
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x20'}
      - {series: 'granary_endpoint_up{instance="0",endpoint="a:1"}', values: '1 0 0 1 0x16'}
      - {series: 'granary_endpoint_up{instance="0",endpoint="b:1"}', values: '1x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 6m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryEndpointDown",alertstate="firing",severity="warning",
              endpoint="a:1"}
            value: 1

  - name: GranaryIssuerUnreachable
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x20'}
      - {series: 'granary_issuer_failing_seconds{instance="0",issuer="sso"}', values: '0+60x20'}
      - {series: 'granary_issuer_failing_seconds{instance="0",issuer="kubernetes"}', values: '0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryIssuerUnreachable",alertstate="firing",severity="warning",
              instance="0",issuer="sso"}
            value: 1

  - name: GranaryRuleGroupsBehind
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x60'}
      - {series: 'granary_rule_groups_behind{job="granary",instance="0",tenant="a"}', values: '0x10 2x50'}
      - {series: 'granary_rule_groups_behind{job="granary",instance="1",tenant="a"}', values: '0x10 1x50'}
      - {series: 'granary_rule_groups_behind{job="granary",instance="0",tenant="b"}', values: '0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 11m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryRuleGroupsBehind",alertstate="firing",severity="critical",
              job="granary",tenant="a"}
            value: 1

  - name: one Alertmanager fails for all nodes, and then the other one for one node
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x60'}
      - series: granary_alertmanager_failing_seconds{job="granary",instance="0",alertmanager="x"}
        values: 0x10 30+60x49
      - series: granary_alertmanager_failing_seconds{job="granary",instance="1",alertmanager="x"}
        values: 0x10 30+60x49
      - series: granary_alertmanager_failing_seconds{job="granary",instance="0",alertmanager="y"}
        values: 0x60
      - series: granary_alertmanager_failing_seconds{job="granary",instance="1",alertmanager="y"}
        values: 0x20 30+60x39
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 11m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 21m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryAlertmanagerFails",alertstate="firing",severity="warning",
              job="granary",alertmanager="x"}
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 22m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryAlertmanagerFails",alertstate="firing",severity="warning",
              job="granary",alertmanager="x"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranaryAlertmanagerFails",alertstate="firing",severity="warning",
              job="granary",alertmanager="y"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranaryAllAlertmanagersFail",alertstate="firing",severity="critical",
              job="granary",instance="1"}
            value: 1

  - name: the rules of one tenant fail, and the sender of another one is late
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x60'}
      - series: granary_rule_evaluations_total{job="granary",instance="0",tenant="a",result="failed"}
        values: 0x10 1+1x49
      - series: granary_rule_evaluations_total{job="granary",instance="0",tenant="b",result="late"}
        values: 0x40 1 2x18
      - series: granary_rule_evaluations_total{job="granary",instance="0",tenant="c",result="ok"}
        values: 0+1x60
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryRulesFail",alertstate="firing",severity="warning",
              job="granary",tenant="a"}
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 42m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryRulesFail",alertstate="firing",severity="warning",
              job="granary",tenant="a"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranarySenderLate",alertstate="firing",severity="warning",
              job="granary",tenant="b"}
            value: 1

  - name: GranaryRecordedIncomplete names the times of the last outage
    interval: 1m
    input_series:
      - {series: 'granary_ready{job="granary",instance="0"}', values: '1x200'}
      - series: granary_rule_incomplete_start_timestamp_seconds{job="granary",instance="0",tenant="a"}
        values: _x5 60x195
      - series: granary_rule_incomplete_end_timestamp_seconds{job="granary",instance="0",tenant="a"}
        values: _x5 240x195
      - series: granary_rule_incomplete_start_timestamp_seconds{job="granary",instance="1",tenant="a"}
        values: _x128 7200x2
      - series: granary_rule_incomplete_end_timestamp_seconds{job="granary",instance="1",tenant="a"}
        values: _x128 7620x2
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryRecordedIncomplete",alertstate="firing",severity="warning",
              job="granary",tenant="a"}
            value: 1
    alert_rule_test:
      - {alertname: GranaryRecordedIncomplete, eval_time: 70m}
      - alertname: GranaryRecordedIncomplete
        eval_time: 150m
        exp_alerts:
          - exp_labels: {severity: warning, job: granary, tenant: a}
            exp_annotations:
              summary: >-
                Rules of tenant a have recorded from incomplete data from
                1970-01-01 02:00:00 +0000 UTC to 1970-01-01 02:07:00 +0000 UTC.
              description: >-
                When that hour has ended, run: granary rules backfill --replace --tenant=a
                --start=7200.000 --end=7620.000
              runbook_url: https://example.org/granary/runbooks#granaryrecordedincomplete

  - name: GranaryRuleFilesInvalid
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_rule_files_valid{instance="0"}', values: '1x10 0x50'}
      - {series: 'granary_rule_files_valid{instance="1"}', values: '1x60'}
      - {series: 'granary_alertmanager_files_valid{instance="0"}', values: '1x10 0x50'}
      - {series: 'granary_alertmanager_files_valid{instance="2"}', values: '1x10 0x50'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryRuleFilesInvalid",alertstate="firing",severity="warning",
              instance="0"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranaryRuleFilesInvalid",alertstate="firing",severity="warning",
              instance="2"}
            value: 1

  - name: GranaryRuleObjectRefused
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_rule_objects_refused{instance="0",tenant="a"}', values: '_x10 1x3 stale'}
      - {series: 'granary_rule_objects_refused{instance="1",tenant="a"}', values: '_x15 1x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryRuleObjectRefused",alertstate="firing",severity="warning",
              tenant="a"}
            value: 1

  - name: GranaryRuleObjectsUnreadable
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_rule_objects_failing_seconds{instance="0"}', values: '0x9 0+60x50'}
      - {series: 'granary_rule_objects_failing_seconds{instance="1"}', values: '0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryRuleObjectsUnreadable",alertstate="firing",
              severity="warning"}
            value: 1

  - name: GranaryAlertsUndelivered
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_rule_groups_unsent{instance="0"}', values: '0x10 2x50'}
      - {series: 'granary_rule_groups_unsent{instance="1"}', values: '0x60'}
      - {series: 'granary_alertmanager_refusals_total{instance="1"}', values: '0x10 1+1x50'}
      - {series: 'granary_alertmanager_refusals_total{instance="2"}', values: '7x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryAlertsUndelivered",alertstate="firing",severity="warning",
              instance="0"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranaryAlertsUndelivered",alertstate="firing",severity="warning",
              instance="1"}
            value: 1

  - name: GranaryMemoryHigh
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_memory_limit_bytes{instance="0"}', values: '100x60'}
      - {series: 'process_resident_memory_bytes{instance="0"}', values: '95x5 80x5 95x50'}
      - {series: 'process_resident_memory_bytes{instance="another program"}', values: '500x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryMemoryHigh",alertstate="firing",severity="warning",
              instance="0"}
            value: 1

  - name: GranaryTenantNearLimit and GranaryMetricLimited
    interval: 1m
    input_series:
      - {series: 'granary_ready{instance="0"}', values: '1x60'}
      - {series: 'granary_tenant_series_limit{instance="0",tenant="a"}', values: '100x60'}
      - {series: 'granary_tenant_series_limit{instance="1",tenant="a"}', values: '100x60'}
      - {series: 'granary_tenant_counted_series{instance="0",tenant="a"}', values: '40x20 46x40'}
      - {series: 'granary_tenant_counted_series{instance="1",tenant="a"}', values: '46x60'}
      - {series: 'granary_tenant_counted_series{instance="1",tenant="b"}', values: '900x60'}
      - series: >-
          granary_tenant_limited_metric_series{instance="0",tenant="a",metric="m",label="id",
          reason="limit_exploding_metrics"}
        values: _x21 9x39
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: >-
              ALERTS{alertname="GranaryTenantNearLimit",alertstate="firing",severity="warning",
              tenant="a"}
            value: 1
          - labels: >-
              ALERTS{alertname="GranaryMetricLimited",alertstate="firing",severity="warning",
              tenant="a",metric="m",label="id",reason="limit_exploding_metrics"}
            value: 1

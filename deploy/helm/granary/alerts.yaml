# Written by deploy/helm/generate; change deploy/alerts/granary.yaml instead.
groups:
  - name: granary
    rules:
      - alert: GranaryDown
        expr: absent(granary_ready)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            Prometheus cannot scrape any granary node. Check that the nodes are running.
          runbook_url: https://example.org/granary/runbooks#granarydown

      - alert: GranaryNoLease
        expr: max by (namespace, job) (granary_lease_valid) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            All writes are rejected because most voting nodes are down or unreachable. Start one of
            them with its disk.
          runbook_url: https://example.org/granary/runbooks#granarynolease

      - alert: GranaryHashringTakesNoWrites
        expr: max by (namespace, job, hashring) (granary_ring_writable) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            Hashring {{ $labels.hashring }} is rejecting all writes for its tenants. Start its
            missing nodes.
          runbook_url: https://example.org/granary/runbooks#granaryhashringtakesnowrites

      # A sender far below its rate limit may still have to spread a burst.
      - alert: GranaryWritesRefused
        expr: |
          sum by (namespace, job) (
            rate(granary_http_requests_total{handler="receive", code="503"}[5m])
            or -rate(granary_tenant_refusals_total{kind="retried", reason="ingestion_rate"}[5m])
          ) / sum by (namespace, job) (
            rate(granary_http_requests_total{handler="receive"}[5m])
          ) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of writes are rejected with 503. Check the log of a
            sending Prometheus for the reason.
          runbook_url: https://example.org/granary/runbooks#granarywritesrefused

      # A sender that waits makes too few requests for GranaryWritesRefused. A Collector gives up
      # after five minutes.
      - alert: GranaryTenantWritesRefused
        expr: |
          sum by (namespace, job, tenant, reason) (rate(granary_tenant_refusals_total{
            kind="retried", reason!~"not_ready|too_few_nodes|timeout|overloaded"
          }[3m])) * 60 > 0.9
          unless label_replace(
            0 < sum by (namespace, job, tenant) (rate(granary_tenant_samples_total[3m]))
              < max by (namespace, job, tenant) (granary_tenant_ingestion_rate_limit) / 2,
            "reason", "ingestion_rate", "", ""
          )
        for: 6m
        labels: {severity: warning}
        annotations:
          summary: >-
            Writes of tenant {{ $labels.tenant }} keep being rejected with 503
            ({{ $labels.reason }}), so its senders are falling behind.
          runbook_url: https://example.org/granary/runbooks#granarytenantwritesrefused

      # `increase` misses what a node has counted before its first scrape.
      - alert: GranarySamplesRejected
        expr: |
          sum by (namespace, job) (
            increase(granary_receive_samples_discarded_total[10m]) > 0
            or granary_receive_samples_discarded_total and time() - process_start_time_seconds < 600
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            About {{ $value | humanize }} samples were rejected in the last ten minutes, and are
            lost. See /tenants in the web UI for the tenant and the reason.
          runbook_url: https://example.org/granary/runbooks#granarysamplesrejected

      # An old and a new sender may overlap for a moment in a rolling restart.
      - alert: GranarySamplesConflict
        expr: sum by (namespace, job) (rate(granary_receive_samples_conflicting_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Several senders keep writing different values to the same series and timestamps, and
            only one value is stored. See /tenants in the web UI for the series.
          runbook_url: https://example.org/granary/runbooks#granarysamplesconflict

      - alert: GranaryWritesDropped
        expr: |
          sum by (namespace, job, code) (
            increase(granary_receive_requests_dropped_total[10m]) > 0
            or granary_receive_requests_dropped_total
              and ignoring (code) time() - process_start_time_seconds < 600
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Whole writes were rejected with {{ $labels.code }}, and most senders drop such
            samples. Check a node's log for the reason.
          runbook_url: https://example.org/granary/runbooks#granarywritesdropped

      # A limit for metrics that contains an explosion raises GranaryMetricLimited instead.
      - alert: GranaryManyWritesDropped
        expr: |
          sum by (namespace, job) (rate(granary_tenant_refusals_total{
            kind="rejected", reason!~"limit_exploding_metrics|max_global_series_per_metric"
          }[5m])) / sum by (namespace, job) (
            rate(granary_receive_samples_acknowledged_total[5m])
              + rate(granary_receive_samples_rejected_total[5m])
          ) > 0.01
          or sum by (namespace, job) (rate(granary_receive_requests_dropped_total[5m]))
            / sum by (namespace, job) (rate(granary_http_requests_total{handler="receive"}[5m]))
            > 0.01
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of samples or of writes are rejected, and the senders
            are dropping them. See /tenants in the web UI for the reason.
          runbook_url: https://example.org/granary/runbooks#granarymanywritesdropped

      - alert: GranarySeriesMerged
        expr: |
          sum by (namespace, job, tenant) (
            rate(granary_tenant_refusals_total{kind="merged", reason="resources"}[5m])
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            OTLP senders of tenant {{ $labels.tenant }} write to the same series, so their rates are
            wrong. See /tenants in the web UI for the attribute to promote.
          runbook_url: https://example.org/granary/runbooks#granaryseriesmerged

      - alert: GranaryQueriesFail
        expr: |
          sum by (namespace, job, code) (rate(granary_http_requests_total{
            handler=~"query.*|series|labels|label_values|metadata|read|federate|thanos_.*",
            code=~"5.."
          }[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Queries keep failing with {{ $labels.code }}. Run one of them to see the error.
          runbook_url: https://example.org/granary/runbooks#granaryqueriesfail

      - alert: GranaryQueriesRefused
        expr: |
          sum by (namespace, job) (rate(granary_http_requests_total{
            handler=~"query.*|series|labels|label_values|metadata|read|federate|thanos_.*",
            code=~"4.."
          }[5m])) / sum by (namespace, job) (rate(granary_http_requests_total{
            handler=~"query.*|series|labels|label_values|metadata|read|federate|thanos_.*"
          }[5m])) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of queries are rejected, or canceled by their clients.
            Check their status codes.
          runbook_url: https://example.org/granary/runbooks#granaryqueriesrefused

      - alert: GranaryAnswersIncomplete
        expr: sum by (namespace, job) (increase(granary_query_incomplete_answers_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Query results may have been missing samples. Run a query and read its error.
          runbook_url: https://example.org/granary/runbooks#granaryanswersincomplete

      - alert: GranaryDiskFull
        expr: |
          granary_disk_free_bytes < 1024 ^ 3 or granary_disk_free_bytes and granary_disk_full == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left, and stores
            no samples once the disk is full. Expand the volume.
          runbook_url: https://example.org/granary/runbooks#granarydiskfull

      - alert: GranaryDiskFillsUp
        expr: |
          granary_disk_free_bytes < 10 * 1024 ^ 3
            and predict_linear(granary_disk_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The disk of {{ $labels.instance }} will be full within a day. Expand the volume or
            reduce --tsdb.retention.
          runbook_url: https://example.org/granary/runbooks#granarydiskfillsup

      - alert: GranaryMemberMissing
        # For a moment a node may count twice: with its successor, or as live and drained.
        expr: |
          max_over_time(min_over_time(
            max by (namespace, job) (granary_members_live + granary_members_drained)[5m:1m]
          )[1d:10m])
            - max by (namespace, job) (granary_members_live + granary_members_drained) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} nodes that were up within the last day are down and were not drained. Start
            them before another node stops.
          runbook_url: https://example.org/granary/runbooks#granarymembermissing

      - alert: GranaryNoDiskToSpare
        expr: max by (namespace, job, hashring) (granary_ring_disks_spare) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            If one more disk fails, hashring {{ $labels.hashring }} loses samples or the cluster
            loses its majority. Run `granary ring show` for the reason.
          runbook_url: https://example.org/granary/runbooks#granarynodisktospare

      # A hashring that never had enough zones is not meant to survive one.
      - alert: GranaryZoneToleranceLost
        expr: |
          max by (namespace, job, hashring) (granary_ring_zone_aware) == 0
          and max by (namespace, job, hashring) (max_over_time(granary_ring_zone_aware[1d])) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            Hashring {{ $labels.hashring }} no longer survives the outage of a zone. Run
            `granary ring show` for the reason.
          runbook_url: https://example.org/granary/runbooks#granaryzonetolerancelost

      # A pod that is scaled away has 15 minutes for its drain. A leaving node that is silent
      # turns `lost` after --cluster.replace-after, so both states count.
      - alert: GranaryDrainStuck
        expr: |
          max by (namespace, job, hashring) (
            sum without (state) (granary_ring_replicas{state=~"leaving|lost"})
          ) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} leaving or lost nodes of hashring {{ $labels.hashring }} have not been
            removed. If they have stopped, query results may be missing samples. `granary ring show`
            lists them.
          runbook_url: https://example.org/granary/runbooks#granarydrainstuck

      - alert: GranaryOneCopy
        expr: |
          max by (namespace, job, hashring) (granary_ring_replication_factor) == 1
            and max by (namespace, job, hashring) (granary_ring_replicas{state="active"}) >= 3
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            Hashring {{ $labels.hashring }} has three or more nodes, but keeps only one copy of each
            sample. Run `granary ring set {{ $labels.hashring }} --replication-factor=2`.
          runbook_url: https://example.org/granary/runbooks#granaryonecopy

      - alert: GranarySamplesLost
        expr: max by (namespace, job, hashring) (granary_ring_loss) == 1
        labels: {severity: critical}
        annotations:
          summary: >-
            Hashring {{ $labels.hashring }} has lost more disks than a sample has copies. Query
            results may be missing samples until you accept the loss.
          runbook_url: https://example.org/granary/runbooks#granarysampleslost

      - alert: GranaryNotReady
        expr: granary_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} is not ready. Check the node's log for the reason.
          runbook_url: https://example.org/granary/runbooks#granarynotready

      - alert: GranaryLinkBroken
        expr: granary_peer_unreachable == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot reach the node {{ $labels.peer }}. `granary status` on
            that node shows the error.
          runbook_url: https://example.org/granary/runbooks#granarylinkbroken

      - alert: GranaryClockSkewed
        expr: abs(granary_clock_offset_seconds) > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off cluster time.
            Check NTP on its machine.
          runbook_url: https://example.org/granary/runbooks#granaryclockskewed

      - alert: GranaryActorFailed
        expr: increase(granary_actor_failures_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.actor }} actor on {{ $labels.instance }} failed. Check the node's log for
            the reason.
          runbook_url: https://example.org/granary/runbooks#granaryactorfailed

      - alert: GranaryRaftLogRecovering
        expr: granary_raft_log_recovering == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The Raft log of {{ $labels.instance }} was damaged, and no leader has sent the missing
            entries. Check that the other nodes are up.
          runbook_url: https://example.org/granary/runbooks#granaryraftlogrecovering

      - alert: GranaryDataDamaged
        expr: granary_journal_damaged_frames > 0 or granary_blocks_damaged > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} is missing samples that are not in the bucket yet. Check that all
            other nodes are up and can upload.
          runbook_url: https://example.org/granary/runbooks#granarydatadamaged

      - alert: GranaryBlocksNotCut
        expr: increase(granary_head_cut_failures_total[30m]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot write blocks, so its memory use and its journal keep
            growing. Check the node's log for the reason.
          runbook_url: https://example.org/granary/runbooks#granaryblocksnotcut

      - alert: GranaryBlocksNotUploaded
        expr: granary_blocks_unshipped > 0
        for: 3h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} blocks on {{ $labels.instance }} are waiting to be uploaded to the bucket.
            Check the node's log for the reason.
          runbook_url: https://example.org/granary/runbooks#granaryblocksnotuploaded

      # A node without a lease does not try to list the bucket.
      - alert: GranaryBucketNotListed
        expr: granary_bucket_list_age_seconds > 600 unless granary_lease_valid == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} has no current listing of the bucket, so queries of older data
            return warnings. Run `granary bucket show` for the reason.
          runbook_url: https://example.org/granary/runbooks#granarybucketnotlisted

      # A backlog that is large but falls, as after an update, is no fault.
      - alert: GranaryCompactionBehind
        expr: |
          min_over_time(granary_compaction_backlog_jobs[6h])
            >= (min_over_time(granary_compaction_backlog_jobs[6h] offset 6h) > 0)
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} compaction jobs are waiting for {{ $labels.instance }}, and the backlog is
            not shrinking. `granary bucket compact` lists them.
          runbook_url: https://example.org/granary/runbooks#granarycompactionbehind

      # A job that keeps failing runs once an hour.
      - alert: GranaryCompactionFails
        expr: increase(granary_compaction_jobs_total{result="failure"}[2h]) > 0
        for: 3h
        labels: {severity: warning}
        annotations:
          summary: >-
            Compaction jobs of kind {{ $labels.kind }} keep failing on {{ $labels.instance }}. Check
            the node's log for the reason.
          runbook_url: https://example.org/granary/runbooks#granarycompactionfails

      - alert: GranaryBackupFails
        expr: max by (namespace, job) (granary_backup_failing) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The backup of the cluster's rules, routes and deletions cannot be written.
          runbook_url: https://example.org/granary/runbooks#granarybackupfails

      - alert: GranaryBlocksInTrash
        expr: max by (namespace, job) (granary_bucket_trash_bytes) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Blocks of a deleted tenant have turned up, and will be deleted. `granary bucket trash`
            says when.
          runbook_url: https://example.org/granary/runbooks#granaryblocksintrash

      - alert: GranaryBucketContested
        expr: max by (namespace, job) (granary_bucket_contested) > 0
        labels: {severity: critical}
        annotations:
          summary: A cluster and a copy of its disks use the same bucket.
          runbook_url: https://example.org/granary/runbooks#granarybucketcontested

      - alert: GranaryBlocksSetAside
        expr: max by (namespace, job) (granary_compaction_blocks_set_aside) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            Compaction jobs could not read {{ $value }} blocks in the bucket. `granary bucket show`
            lists them.
          runbook_url: https://example.org/granary/runbooks#granaryblockssetaside

      - alert: GranaryBucketRequestsFail
        expr: |
          rate(granary_bucket_requests_total{result="failure"}[30m])
            / ignoring (result) sum without (result) (rate(granary_bucket_requests_total[30m]))
            > 0.1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the {{ $labels.operation }} requests from
            {{ $labels.instance }} to the bucket are failing. Check the node's log for the reason.
          runbook_url: https://example.org/granary/runbooks#granarybucketrequestsfail

      - alert: GranaryRetentionShortened
        expr: >-
          max by (namespace, job) (granary_bucket_shortened_retention_bytes) > 0
          or max by (namespace, job) (granary_blocks_shortened_retention_bytes) > 0
          or 0 * (max by (namespace, job) (granary_retention_rules_pending) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            A shorter retention hides or is about to delete
            {{ if $value }}{{ $value | humanize1024 }}B of {{ end }}history.
            Run `granary status` to see when, and how to keep it.
          runbook_url: https://example.org/granary/runbooks#granaryretentionshortened

      - alert: GranaryTenantDeletionStuck
        expr: max by (namespace, job) (granary_tenants_deleting) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: >-
            The deletion of {{ $value }} tenants is stuck. Run `granary tenant ls` for the reason.
          runbook_url: https://example.org/granary/runbooks#granarytenantdeletionstuck

      - alert: GranarySeriesDeletionStuck
        expr: max by (namespace, job) (granary_series_deletions_erasing) > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} deletions of series are stuck. Run `granary series ls` for the reason.
          runbook_url: https://example.org/granary/runbooks#granaryseriesdeletionstuck

      - alert: GranaryWritesSlow
        expr: |
          histogram_quantile(0.99, sum by (namespace, job, le) (
            rate(granary_receive_request_duration_seconds_bucket[5m])
          )) > 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            p99 write latency is {{ $value | humanizeDuration }}. Check which node has a slow disk
            or is out of CPU.
          runbook_url: https://example.org/granary/runbooks#granarywritesslow

      - alert: GranaryMemoryHigh
        expr: process_resident_memory_bytes / granary_memory_limit_bytes > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit, and
            may be killed.
          runbook_url: https://example.org/granary/runbooks#granarymemoryhigh

      - alert: GranaryTenantNearLimit
        expr: |
          sum by (namespace, job, tenant) (granary_tenant_counted_series)
            / max by (namespace, job, tenant) (granary_tenant_series_limit) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its
            head_series_limit. At the limit, all of its new series are rejected.
          runbook_url: https://example.org/granary/runbooks#granarytenantnearlimit

      - alert: GranaryMetricLimited
        expr: |
          sum by (namespace, job, tenant, metric, label, reason) (
            granary_tenant_limited_metric_series
          ) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            New series of {{ $labels.metric }} of tenant {{ $labels.tenant }} are rejected
            ({{ $labels.reason }}). The label {{ $labels.label }} has the most new values.
          runbook_url: https://example.org/granary/runbooks#granarymetriclimited

      - alert: GranaryFilesDiffer
        expr: max by (namespace, job, file) (granary_files_differ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} nodes have a different {{ $labels.file }} file than the leader. Give all
            nodes the same file.
          runbook_url: https://example.org/granary/runbooks#granaryfilesdiffer

      # GranaryRuleFilesInvalid covers the files of rules and Alertmanagers.
      - alert: GranaryFileRefused
        expr: granary_files_refused{file!~"rules|alertmanagers"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} refuses its changed {{ $labels.file }} file and still uses the
            previous version. `granary status` on that node shows the reason.
          runbook_url: https://example.org/granary/runbooks#granaryfilerefused

      - alert: GranaryCertificateEnds
        expr: granary_tls_certificate_expiry_seconds - time() < 7 * 24 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.listener }} certificate of {{ $labels.instance }} expires in
            {{ $value | humanizeDuration }}. Replace its file; no restart is needed.
          runbook_url: https://example.org/granary/runbooks#granarycertificateends

      # The second half is for a sender that retries only about once a minute.
      - alert: GranarySenderTokenRefused
        expr: |-
          sum by (namespace, job) (increase(granary_token_retries_total[5m])) > 10
          or
          sum by (namespace, job) (increase(granary_token_retries_total[5m])) > 0
          and sum by (namespace, job) (increase(granary_token_retries_total[5m] offset 10m)) > 0
        for: 6m
        labels: {severity: critical}
        annotations:
          summary: >-
            A sender keeps retrying with a JWT that is not accepted, so its samples do not arrive.
            The nodes' logs have its address and the reason.
          runbook_url: https://example.org/granary/runbooks#granarysendertokenrefused

      - alert: GranaryEndpointDown
        expr: count by (namespace, job, endpoint) (granary_endpoint_up == 0)
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} nodes cannot read endpoint {{ $labels.endpoint }}. Queries that need it are
            incomplete, and recording rules that need it wait.
          runbook_url: https://example.org/granary/runbooks#granaryendpointdown

      - alert: GranaryIssuerUnreachable
        expr: granary_issuer_failing_seconds > 300
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} has not fetched the keys of issuer {{ $labels.issuer }} for
            {{ $value | humanizeDuration }}. Tokens with new keys get a 503.
          runbook_url: https://example.org/granary/runbooks#granaryissuerunreachable

      # The metric counts a group only when it is two minutes behind.
      - alert: GranaryRuleGroupsBehind
        expr: sum by (namespace, job, tenant) (granary_rule_groups_behind) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} rule groups of tenant {{ $labels.tenant }} are more than two minutes
            behind, so their alerts are delayed. See /alerts in the web UI for what they are waiting
            for.
          runbook_url: https://example.org/granary/runbooks#granaryrulegroupsbehind

      - alert: GranaryAllAlertmanagersFail
        expr: min by (namespace, job, instance) (granary_alertmanager_failing_seconds) >= 60
        labels: {severity: critical}
        annotations:
          summary: >-
            No Alertmanager has accepted alerts from {{ $labels.instance }} for
            {{ $value | humanizeDuration }}. Check the node's log for the reason.
          runbook_url: https://example.org/granary/runbooks#granaryallalertmanagersfail

      - alert: GranaryAlertmanagerFails
        expr: max by (namespace, job, alertmanager) (granary_alertmanager_failing_seconds) >= 60
        labels: {severity: warning}
        annotations:
          summary: >-
            Requests to Alertmanager {{ $labels.alertmanager }} have been failing for
            {{ $value | humanizeDuration }}. Check that it is running.
          runbook_url: https://example.org/granary/runbooks#granaryalertmanagerfails

      - alert: GranaryAlertsUndelivered
        expr: |
          granary_rule_groups_unsent > 0 or increase(granary_alertmanager_refusals_total[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Alerts are firing on {{ $labels.instance }}, but no Alertmanager is configured for them
            or accepts them. Check the node's log for the reason.
          runbook_url: https://example.org/granary/runbooks#granaryalertsundelivered

      - alert: GranaryRulesFail
        expr: |
          sum by (namespace, job, tenant) (
            increase(granary_rule_evaluations_total{result="failed"}[10m])
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Rules of tenant {{ $labels.tenant }} keep failing. See /alerts in the web UI for the
            errors.
          runbook_url: https://example.org/granary/runbooks#granaryrulesfail

      # An evaluation counts as late only once a sender is 90 seconds behind.
      - alert: GranarySenderLate
        expr: |
          sum by (namespace, job, tenant) (
            increase(granary_rule_evaluations_total{result="late"}[10m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Samples that the rules of tenant {{ $labels.tenant }} read are late or have stopped. See
            /alerts in the web UI for the sender.
          runbook_url: https://example.org/granary/runbooks#granarysenderlate

      - alert: GranaryRecordedIncomplete
        expr: |
          max by (namespace, job, tenant) (
            last_over_time(granary_rule_incomplete_end_timestamp_seconds[1h])
          ) > time() - 3600
        labels: {severity: warning}
        annotations:
          summary: >-
            Rules of tenant {{ $labels.tenant }} have recorded from incomplete data from
            {{ range printf `min(last_over_time(granary_rule_incomplete_start_timestamp_seconds{
            namespace=%q, job=%q, tenant=%q}[1h])
            and last_over_time(granary_rule_incomplete_end_timestamp_seconds[1h]) > time() - 3600)`
            $labels.namespace $labels.job $labels.tenant | query }}{{ .Value | humanizeTimestamp }}{{ end }}
            to {{ $value | humanizeTimestamp }}.
          description: >-
            When that hour has ended, run: granary rules backfill --replace --tenant={{ $labels.tenant }}
            {{ range printf `min(last_over_time(granary_rule_incomplete_start_timestamp_seconds{
            namespace=%q, job=%q, tenant=%q}[1h])
            and last_over_time(granary_rule_incomplete_end_timestamp_seconds[1h]) > time() - 3600)`
            $labels.namespace $labels.job $labels.tenant | query }}--start={{ printf "%.3f" .Value }}{{ end }}
            --end={{ printf "%.3f" $value }}
          runbook_url: https://example.org/granary/runbooks#granaryrecordedincomplete

      - alert: GranaryRuleFilesInvalid
        expr: granary_rule_files_valid == 0 or granary_alertmanager_files_valid == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} rejected a rule file or an Alertmanager configuration, and still
            uses the previous one. Check the node's log for the reason.
          runbook_url: https://example.org/granary/runbooks#granaryrulefilesinvalid

      # Only the node that follows the objects knows of these two, and a restart changes it.
      - alert: GranaryRuleObjectRefused
        expr: max by (namespace, job, tenant) (max_over_time(granary_rule_objects_refused[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} PrometheusRule objects of tenant {{ $labels.tenant }} are refused, so their
            changes have no effect. `granary rules ls` shows the reasons.
          runbook_url: https://example.org/granary/runbooks#granaryruleobjectrefused

      - alert: GranaryRuleObjectsUnreadable
        expr: max by (namespace, job) (granary_rule_objects_failing_seconds) >= 300
        labels: {severity: warning}
        annotations:
          summary: >-
            The PrometheusRule objects have been unreadable for {{ $value | humanizeDuration }}.
            Their rules still run, but changes have no effect.
          runbook_url: https://example.org/granary/runbooks#granaryruleobjectsunreadable

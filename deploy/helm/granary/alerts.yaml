# Written by deploy/helm/generate; change deploy/alerts/granary.yaml instead.
groups:
  - name: granary
    rules:
      - alert: GranaryDown
        expr: absent(granary_ready)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No node of granary answers Prometheus. See whether the nodes run.
          runbook_url: https://example.org/granary/runbooks#granarydown

      - alert: GranaryNoLease
        expr: max by (namespace, job) (granary_lease_valid) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            All writes are refused, as most of the voting nodes are down or out of reach. Start one
            of them with its disk.
          runbook_url: https://example.org/granary/runbooks#granarynolease

      - alert: GranaryHashringTakesNoWrites
        expr: max by (namespace, job, hashring) (granary_ring_writable) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            Hashring {{ $labels.hashring }} refuses all writes of its tenants. Start its missing
            nodes.
          runbook_url: https://example.org/granary/runbooks#granaryhashringtakesnowrites

      - alert: GranaryWritesRefused
        expr: |
          sum by (namespace, job) (
            rate(granary_http_requests_total{handler="receive", code="503"}[5m])
          ) / sum by (namespace, job) (
            rate(granary_http_requests_total{handler="receive"}[5m])
          ) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the writes are refused with 503. Read the reason
            in the log of a Prometheus that writes.
          runbook_url: https://example.org/granary/runbooks#granarywritesrefused

      # Senders do not repeat a write that got 4xx. With 499 the sender left first, and repeats it.
      - alert: GranaryWritesDropped
        expr: |
          sum by (namespace, job, code) (
            increase(granary_http_requests_total{handler="receive", code=~"4..", code!="499"}[10m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Writes got {{ $labels.code }}, and their senders dropped samples. Read the reason in the
            log of a node.
          runbook_url: https://example.org/granary/runbooks#granarywritesdropped

      - alert: GranaryManyWritesDropped
        expr: |
          sum by (namespace, job) (
            rate(granary_http_requests_total{handler="receive", code=~"4..", code!="499"}[5m])
          ) / sum by (namespace, job) (
            rate(granary_http_requests_total{handler="receive"}[5m])
          ) > 0.01
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the writes get 4xx, and their senders drop samples.
            Read the reason in the log of a node.
          runbook_url: https://example.org/granary/runbooks#granarymanywritesdropped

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
            Queries keep failing with {{ $labels.code }}. Run one of them and read its error.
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
            {{ $value | humanizePercentage }} of the queries are refused, or their clients give up.
            See with which code.
          runbook_url: https://example.org/granary/runbooks#granaryqueriesrefused

      - alert: GranaryAnswersIncomplete
        expr: sum by (namespace, job) (increase(granary_query_incomplete_answers_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Answers may have lacked samples. Run a query and read its warning.
          runbook_url: https://example.org/granary/runbooks#granaryanswersincomplete

      - alert: GranaryDiskFull
        expr: granary_disk_free_bytes < 1024 ^ 3
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left and refuses writes
            when it is full. Make the volume larger.
          runbook_url: https://example.org/granary/runbooks#granarydiskfull

      - alert: GranaryDiskFillsUp
        expr: |
          granary_disk_free_bytes < 10 * 1024 ^ 3
            and predict_linear(granary_disk_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The disk of {{ $labels.instance }} will be full within a day. Make the volume larger, or
            --tsdb.retention shorter.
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
            {{ $value }} fewer nodes are up than within the last day, without a drain. Start them
            before another one stops.
          runbook_url: https://example.org/granary/runbooks#granarymembermissing

      - alert: GranaryNoDiskToSpare
        expr: max by (namespace, job, hashring) (granary_ring_disks_spare) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Hashring {{ $labels.hashring }} would lose samples, or the cluster its majority, with the
            next disk. `granary ring show` says why.
          runbook_url: https://example.org/granary/runbooks#granarynodisktospare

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
            {{ $value }} leaving or lost nodes of hashring {{ $labels.hashring }} are not removed. If
            they have stopped, answers may lack samples. `granary ring show` names them.
          runbook_url: https://example.org/granary/runbooks#granarydrainstuck

      - alert: GranaryOneCopy
        expr: |
          max by (namespace, job, hashring) (granary_ring_replication_factor) == 1
            and max by (namespace, job, hashring) (granary_ring_replicas{state="active"}) >= 3
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            Hashring {{ $labels.hashring }} has three nodes or more, but one copy of each sample. Run
            `granary ring set {{ $labels.hashring }} --replication-factor=2`.
          runbook_url: https://example.org/granary/runbooks#granaryonecopy

      - alert: GranarySamplesLost
        expr: max by (namespace, job, hashring) (granary_ring_loss) == 1
        labels: {severity: critical}
        annotations:
          summary: >-
            Hashring {{ $labels.hashring }} lost more disks than a sample has copies. Answers may
            lack samples until you accept that.
          runbook_url: https://example.org/granary/runbooks#granarysampleslost

      - alert: GranaryNotReady
        expr: granary_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready. Read the reason in its log."
          runbook_url: https://example.org/granary/runbooks#granarynotready

      - alert: GranaryActorFailed
        expr: increase(granary_actor_failures_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.actor }} actor of {{ $labels.instance }} failed. Read the reason in its
            log.
          runbook_url: https://example.org/granary/runbooks#granaryactorfailed

      - alert: GranaryRaftLogRecovering
        expr: granary_raft_log_recovering == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The Raft log of {{ $labels.instance }} was damaged, and no leader has sent what it
            lacks. See whether the other nodes are up.
          runbook_url: https://example.org/granary/runbooks#granaryraftlogrecovering

      - alert: GranaryDataDamaged
        expr: granary_journal_damaged_frames > 0 or granary_blocks_damaged > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} lacks samples, and the bucket does not have them yet. See
            whether all other nodes are up and can upload.
          runbook_url: https://example.org/granary/runbooks#granarydatadamaged

      - alert: GranaryBlocksNotCut
        expr: increase(granary_head_cut_failures_total[30m]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot write blocks, so that its memory and its journal grow.
            Read the reason in its log.
          runbook_url: https://example.org/granary/runbooks#granaryblocksnotcut

      - alert: GranaryBlocksNotUploaded
        expr: granary_blocks_unshipped > 0
        for: 3h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} blocks of {{ $labels.instance }} wait for the bucket. Read the reason in
            its log.
          runbook_url: https://example.org/granary/runbooks#granaryblocksnotuploaded

      - alert: GranaryBucketNotListed
        expr: granary_bucket_list_age_seconds > 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} does not know the blocks of the bucket. Answers over older times
            have warnings. `granary bucket show` has the reason.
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
            {{ $value }} jobs in the bucket wait for {{ $labels.instance }}, and their number does not
            fall. `granary bucket compact` shows them.
          runbook_url: https://example.org/granary/runbooks#granarycompactionbehind

      # A job that keeps failing runs once an hour.
      - alert: GranaryCompactionFails
        expr: increase(granary_compaction_jobs_total{result="failure"}[2h]) > 0
        for: 3h
        labels: {severity: warning}
        annotations:
          summary: >-
            Jobs of the kind {{ $labels.kind }} keep failing on {{ $labels.instance }}. Read the
            reason in its log.
          runbook_url: https://example.org/granary/runbooks#granarycompactionfails

      - alert: GranaryBlocksSetAside
        expr: max by (namespace, job) (granary_compaction_blocks_set_aside) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            Jobs could not read {{ $value }} blocks in the bucket. `granary bucket show` names
            them.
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
            {{ $value | humanizePercentage }} of the requests of {{ $labels.instance }} to
            {{ $labels.operation }} objects fail. Read the reason in its log.
          runbook_url: https://example.org/granary/runbooks#granarybucketrequestsfail

      - alert: GranaryTenantDeletionStuck
        expr: max by (namespace, job) (granary_tenants_deleting) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: >-
            The deletion of {{ $value }} tenants does not end. `granary tenant ls` says why.
          runbook_url: https://example.org/granary/runbooks#granarytenantdeletionstuck

      - alert: GranaryWritesSlow
        expr: |
          histogram_quantile(0.99, sum by (namespace, job, le) (
            rate(granary_receive_request_duration_seconds_bucket[5m])
          )) > 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            One of a hundred writes takes {{ $value | humanizeDuration }} or more. See which node
            has a slow disk or no CPU left.
          runbook_url: https://example.org/granary/runbooks#granarywritesslow

      - alert: GranaryFilesDiffer
        expr: max by (namespace, job, file) (granary_files_differ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} nodes have another file of {{ $labels.file }} than the leader. Give all nodes
            the same one.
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
            The {{ $labels.listener }} certificate of {{ $labels.instance }} ends in
            {{ $value | humanizeDuration }}. Replace its file; no restart is needed.
          runbook_url: https://example.org/granary/runbooks#granarycertificateends

      # The metric counts a group only when it is two minutes behind.
      - alert: GranaryRuleGroupsBehind
        expr: sum by (namespace, job, tenant) (granary_rule_groups_behind) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} rule groups of tenant {{ $labels.tenant }} are over two minutes behind, so
            their alerts are late. The page /alerts says what they wait for.
          runbook_url: https://example.org/granary/runbooks#granaryrulegroupsbehind

      - alert: GranaryAllAlertmanagersFail
        expr: min by (namespace, job, instance) (granary_alertmanager_failing_seconds) >= 60
        labels: {severity: critical}
        annotations:
          summary: >-
            No Alertmanager has taken the alerts of {{ $labels.instance }} for
            {{ $value | humanizeDuration }}. Read the reason in its log.
          runbook_url: https://example.org/granary/runbooks#granaryallalertmanagersfail

      - alert: GranaryAlertmanagerFails
        expr: max by (namespace, job, alertmanager) (granary_alertmanager_failing_seconds) >= 60
        labels: {severity: warning}
        annotations:
          summary: >-
            Requests to the Alertmanager {{ $labels.alertmanager }} have failed for
            {{ $value | humanizeDuration }}. See whether it runs.
          runbook_url: https://example.org/granary/runbooks#granaryalertmanagerfails

      - alert: GranaryAlertsUndelivered
        expr: |
          granary_rule_groups_unsent > 0 or increase(granary_alertmanager_refusals_total[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Alerts fire on {{ $labels.instance }}, and no Alertmanager is there for them or takes
            them. Read the reason in its log.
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
            Rules of tenant {{ $labels.tenant }} keep failing. Read their errors on the page /alerts.
          runbook_url: https://example.org/granary/runbooks#granaryrulesfail

      # A sender that restarts is late for some minutes.
      - alert: GranarySenderLate
        expr: |
          sum by (namespace, job, tenant) (
            increase(granary_rule_evaluations_total{result="late"}[10m])
          ) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            Rules of tenant {{ $labels.tenant }} keep running on incomplete data. The page /alerts
            names the late sender.
          runbook_url: https://example.org/granary/runbooks#granarysenderlate

      - alert: GranaryRuleFilesInvalid
        expr: granary_rule_files_valid == 0 or granary_alertmanager_files_valid == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} refuses a file of rules or of Alertmanagers, and the old ones go
            on. Read the reason in its log.
          runbook_url: https://example.org/granary/runbooks#granaryrulefilesinvalid

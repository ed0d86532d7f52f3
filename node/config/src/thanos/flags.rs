//! The flags of Thanos 0.43, and some of earlier releases. A row has names without their dashes,
//! separated by spaces, and a text for all of them.

/// Flags that granary has too, with what differs.
pub(super) const SAME: &[(&str, &str)] = &[
    (
        "log.level log.format http-grace-period objstore.config objstore.config-file tsdb.path \
         tsdb.retention receive.tenant-header receive.default-tenant-id receive.tenant-label-name \
         query.timeout query.max-concurrent query.lookback-delta query.default-evaluation-interval \
         query.auto-downsampling query.partial-response alert.query-url eval-interval \
         alertmanagers.url",
        "none",
    ),
    (
        "receive.relabel-config receive.relabel-config-file receive.split-tenant-label-name",
        "see docs/how-to/relabel.md",
    ),
    ("query-frontend.log-queries-longer-than", "see docs/how-to/stop-a-query.md"),
    ("rule-file", "rules belong to the default tenant, unless you write TENANT=GLOB"),
    (
        "alertmanagers.config alertmanagers.config-file",
        "only Alertmanager's API v2 is supported; see docs/how-to/rules-and-alerts.md",
    ),
    (
        "http-address remote-write.address",
        "the default is loopback. Other addresses need users in --http.config, or --http.anonymous",
    ),
    (
        "grpc-address",
        "only for traffic between nodes, and 0.0.0.0 requires --cluster.advertise-address. Point \
         Thanos Query at --thanos.address; see docs/how-to/read-from-thanos-and-prometheus.md",
    ),
    (
        "http.config",
        "also applies to remote write and --thanos.address; see docs/how-to/let-users-in.md",
    ),
    (
        "grpc-server-tls-cert grpc-server-tls-key grpc-server-tls-client-ca \
         remote-write.client-server-name",
        "only for traffic between nodes; set all four or none. The certificate also serves as the \
         client certificate. The StoreAPI uses the certificates in --http.config",
    ),
    ("label", "added to series only with --query.external-labels"),
    (
        "query.replica-label",
        "replaces the default, which is receive_replica, prometheus_replica and __replica__",
    ),
    (
        "query.enforce-tenancy",
        "a query without the header is refused instead of using the default tenant",
    ),
    (
        "receive.replication-factor",
        "with 2, a write waits for both copies. It never lowers the copies of an existing hashring",
    ),
    (
        "receive.tenant-certificate-field",
        "also applies to queries, and needs client_ca_file in --http.config",
    ),
    (
        "receive.hashrings-file receive.hashrings",
        "only routes are used: nodes find each other through --cluster.seeds, and select their \
         hashring with --hashring. See docs/how-to/add-a-tenant.md",
    ),
    (
        "web.route-prefix web.external-prefix",
        "the admin API, health checks and metrics also work without the prefix",
    ),
    ("receive.limits-config-file", "supports additional keys; see docs/how-to/limit-tenants.md"),
    ("tsdb.min-block-duration tsdb.max-block-duration", "must be equal, and divide a day"),
    (
        "retention.resolution-raw retention.resolution-5m retention.resolution-1h",
        "must be the same on all nodes; see docs/how-to/retention.md",
    ),
    ("delete-delay", "the longest value of all nodes applies; see docs/how-to/retention.md"),
    (
        "endpoint endpoint.sd-config endpoint.sd-config-file",
        "series belong to the default tenant, unless you name another; see \
         docs/how-to/query-other-stores.md",
    ),
    ("sync-block-duration", "the default is 30s"),
    ("min-time max-time", "ignored: every node reads the bucket as needed"),
];

/// Flags that granary lacks, with what to do.
pub(super) const FLAGS: &[(&str, &str)] = &[
    ("help-long", "use --help"),
    ("version", "run `granary version`"),
    ("debug.name", "use --node.name"),
    ("tracing.config tracing.config-file", "remove it: granary sends no traces"),
    (
        "request.logging-config request.logging-config-file log.request.decision \
         query-frontend.slow-query-logs-user-header query-frontend.force-query-stats",
        "use --query-frontend.log-queries-longer-than; other requests are only counted in /metrics",
    ),
    (
        "enable-auto-gomemlimit auto-gomemlimit.ratio chunk-pool-size",
        "not needed: all budgets are shares of --memory.limit, by default the container's memory",
    ),
    ("enable-feature", "remove it: granary has no feature flags"),
    ("grpc-grace-period", "use --http-grace-period, which applies to all ports"),
    (
        "grpc-server-tls-min-version grpc-server-tls-ciphers grpc-server-tls-curves \
         grpc-client-tls-min-version remote-write.client-tls-min-version grpc-client-tls-secure \
         grpc-client-tls-skip-verify remote-write.client-tls-secure \
         remote-write.client-tls-skip-verify",
        "not needed: nodes always use mutual TLS 1.3, with --cluster.secret-file or certificates",
    ),
    (
        "grpc-client-tls-cert grpc-client-tls-key grpc-client-tls-ca remote-write.client-tls-cert \
         remote-write.client-tls-key remote-write.client-tls-ca",
        "use --cluster.secret-file, or --grpc-server-tls-cert, --grpc-server-tls-key and \
         --grpc-server-tls-client-ca, which serve both directions",
    ),
    ("grpc-client-server-name", "use --remote-write.client-server-name"),
    (
        "remote-write.server-tls-cert remote-write.server-tls-key \
         remote-write.server-tls-client-ca remote-write.server-tls-min-version",
        "use cert_file, key_file, client_ca_file and min_version under tls_server_config in \
         --http.config",
    ),
    (
        "remote-write.server-tls-ciphers remote-write.server-tls-curves",
        "remove it: ciphers and curves are not configurable",
    ),
    (
        "grpc-server-max-connection-age grpc-compression grpc.proxy-strategy \
         receive.grpc-compression receive.grpc-service-config receive.replication-protocol \
         receive.capnproto-address receive.replica-header receive.forward.async-workers \
         receive.lazy-retrieval-max-buffered-responses query.lazy-retrieval-max-buffered-responses \
         receive-forward-max-backoff receive.artificial-max-delay",
        "not needed: nodes use their own protocol on --grpc-address",
    ),
    (
        "receive.hashrings-algorithm",
        "not needed: the nodes agree on their hashrings, and spread copies over --node.zone",
    ),
    ("receive.hashrings-file-refresh-interval", "not needed: nodes reload the file every 10s"),
    ("receive.local-endpoint", "use --cluster.advertise-address"),
    ("receive-forward-timeout", "use --receive.request-timeout"),
    ("receive.limits-config", "put the content in a file, and use --receive.limits-config-file"),
    ("receive.limits-config-reload-timer", "not needed: nodes reload the file every 10s"),
    (
        "receive.otlp-enable-target-info receive.otlp-promote-resource-attributes",
        "use promote_resource_attributes in --receive.otlp-config-file; target_info is always \
         written",
    ),
    (
        "tsdb.out-of-order.time-window",
        "use --receive.accept-age: samples may arrive in any order within it",
    ),
    (
        "tsdb.out-of-order.cap-max tsdb.allow-overlapping-blocks",
        "not needed: samples may arrive in any order, and blocks may overlap",
    ),
    ("tsdb.too-far-in-future.time-window", "use --receive.accept-ahead"),
    ("tsdb.block-duration", "use --tsdb.min-block-duration"),
    ("tsdb.max-retention-bytes", "granary deletes blocks only by age: use --tsdb.retention"),
    (
        "tsdb.wal-compression tsdb.write-queue-size tsdb.memory-snapshot-on-shutdown",
        "not needed: granary has its own write-ahead log",
    ),
    ("tsdb.no-lockfile", "not needed: the lock on --tsdb.path is released when the process exits"),
    ("tsdb.max-exemplars", "set max_exemplars in --receive.limits-config-file"),
    ("tsdb.enable-native-histograms", "remove it: granary always stores them"),
    (
        "tsdb.head.expanded-postings-cache-size tsdb.block.expanded-postings-cache-size \
         matcher-cache-size",
        "not needed: granary has no such cache",
    ),
    (
        "hash-func shipper.upload-concurrency shipper.allow-out-of-order-uploads \
         shipper.ignore-unequal-block-size shipper.meta-file-name shipper.skip-corrupted-blocks \
         shipper.upload-compacted",
        "not needed: a node uploads each block that it cuts; `granary bucket verify` checks them",
    ),
    (
        "endpoint-strict store store-strict",
        "use --endpoint: a query always reports an endpoint that is down. A node reads its own \
         cluster and the bucket without one",
    ),
    (
        "endpoint-group endpoint-group-strict store.sd-files",
        "use --endpoint.sd-config-file, which has the key group",
    ),
    (
        "endpoint.sd-config-reload-interval endpoint.info-timeout store.sd-interval \
         store.sd-dns-interval store.sd-dns-resolver store.unhealthy-timeout",
        "not needed: nodes reload the file, look up names and check each endpoint every few seconds",
    ),
    (
        "rule rule-strict target metadata exemplar rule.partial-response target.partial-response \
         metric-metadata.partial-response exemplar.partial-response status.partial-response",
        "remove it: metadata and exemplars come from every --endpoint. granary does not list the \
         rules, alerts or targets of other servers",
    ),
    (
        "query query.config query.config-file query.sd-files query.sd-interval \
         query.sd-dns-interval query.http-method grpc-query-endpoint remote-write.config \
         remote-write.config-file",
        "not needed: rules read and write the series of their tenant in the cluster",
    ),
    (
        "alert.label-drop alert.relabel-config alert.relabel-config-file",
        "use alert_relabel_configs in --alertmanagers.config-file",
    ),
    ("alertmanagers.send-timeout", "use timeout in --alertmanagers.config-file"),
    (
        "resend-delay alertmanagers.sd-dns-interval alert.query-template",
        "remove it: alerts repeat after a minute, names are looked up every 30 s, and links go to \
         the web UI",
    ),
    (
        "for-outage-tolerance for-grace-period restore-ignored-label rule-concurrent-evaluation",
        "not needed: a group resumes with its previous state",
    ),
    ("rule-query-offset", "not needed: rules wait for late samples. Groups support query_offset"),
    ("store.response-timeout", "use --query.timeout"),
    ("store.limits.request-samples store.grpc.series-sample-limit", "use --query.max-samples"),
    (
        "store.limits.request-series store.grpc.touched-series-limit \
         store.grpc.downloaded-bytes-limit",
        "use --query.max-bytes, or max_fetched_chunk_bytes_per_query in \
         --receive.limits-config-file",
    ),
    ("store.grpc.series-max-concurrency query.max-concurrent-select", "use --query.max-concurrent"),
    ("query.tenant-header", "use --receive.tenant-header, which also applies to queries"),
    ("query.tenant-label-name", "use --receive.tenant-label-name, which also applies to queries"),
    (
        "query.tenant-certificate-field",
        "use --receive.tenant-certificate-field, which also applies to queries",
    ),
    (
        "query.default-tenant-id",
        "remove it: a query without the header sees all tenants of its user, unless \
         --query.enforce-tenancy refuses it",
    ),
    (
        "query.promql-engine query.mode query.disable-fallback query.partition-label \
         query.distributed-with-overlapping-interval",
        "not needed: granary has one engine, and distributes large queries by itself",
    ),
    ("query.enable-x-functions", "remove it: granary has no xrate, xincrease and xdelta"),
    (
        "deduplication.func deduplication.replica-label",
        "not needed: copies are merged exactly, and HA pairs by --query.replica-label",
    ),
    (
        "query.dynamic-lookback-delta query.instant.default.max_source_resolution",
        "use --query.auto-downsampling, or the max_source_resolution parameter",
    ),
    ("query.default-step", "remove it: send the step parameter with range queries"),
    (
        "query.metadata.default-time-range",
        "remove it: send start and end with label and series requests",
    ),
    ("query.active-query-path", "not needed: a node records its running queries in --tsdb.path"),
    (
        "query.conn-metric.label query.telemetry.request-duration-seconds-quantiles \
         query.telemetry.request-samples-quantiles \
         query.telemetry.request-series-seconds-quantiles",
        "remove it: granary has its own metrics; see docs/metrics.md",
    ),
    ("selector-label", "use --label with --query.external-labels"),
    (
        "selector.relabel-config selector.relabel-config-file",
        "remove it: every node reads all blocks of the bucket. Users in --http.config restrict who \
         sees which tenant",
    ),
    ("web.prefix-header", "let the proxy strip the prefix: the web UI works under any path"),
    (
        "web.disable-cors",
        "not needed: only origins that match --web.cors.origin may read responses",
    ),
    (
        "web.disable bucket-web-label block-viewer.global.sync-block-interval \
         block-viewer.global.sync-block-timeout",
        "remove it: /blocks in the web UI is always on, and shows blocks by tenant",
    ),
    ("disable-admin-operations", "do not give any user the admin permission in --http.config"),
    ("data-dir", "use --tsdb.path"),
    (
        "index-cache-size index-cache.config index-cache.config-file store.caching-bucket.config \
         store.caching-bucket.config-file",
        "use --store.cache-bytes and --store.disk-cache-bytes: each node has its own cache",
    ),
    (
        "cache-index-header store.enable-index-header-lazy-reader \
         store.index-header-lazy-reader-idle-timeout store.index-header-lazy-download-strategy \
         store.index-header-posting-offsets-in-mem-sampling store.enable-lazy-expanded-postings \
         store.posting-group-max-key-series-ratio debug.series-batch-size \
         debug.estimated-max-series-size debug.estimated-max-chunk-size",
        "not needed: a node reads the parts of an index that a query needs, and keeps them within \
         --store.cache-bytes",
    ),
    (
        "block-discovery-strategy block-sync-concurrency block-meta-fetch-concurrency \
         consistency-delay ignore-deletion-marks-delay",
        "not needed: one node lists the bucket and shares the result every --sync-block-duration",
    ),
    (
        "wait wait-interval compact.cleanup-interval compact.progress-interval compact.concurrency \
         compact.blocks-fetch-concurrency downsample.concurrency block-files-concurrency \
         debug.max-compaction-level",
        "not needed: the nodes share the compaction jobs, see docs/how-to/retention.md",
    ),
    (
        "downsampling.disable",
        "granary always downsamples: set --retention.resolution-5m and --retention.resolution-1h \
         to 1d to expire those blocks early",
    ),
    (
        "objstore-parquet.config objstore-parquet.config-file",
        "remove it: granary does not support Parquet",
    ),
];

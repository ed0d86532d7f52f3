//! Settings of the query edge.

use std::time::Duration;

use proto::labels::{METRIC_NAME, TEMPORALITY_LABEL};
use proto::{MatchOp, Matcher};

use super::table::DefaultValue::{Computed, Text, Unset};
use super::table::{Kind, Section, Setting};
use super::value::{
    Reason, duration, duration_text, label_name, lasting, size, size_or_zero, size_text, switch,
    within,
};

/// Largest limit that can be set for the samples of a query.
const SAMPLES_MAX: u64 = 1_000_000_000_000;
/// Largest limit that can be set for queries at the same time.
const QUERIES_MAX: usize = 10_000;
/// By default, queries may hold the memory of the node divided by this.
const MEMORY_SHARE: u64 = 5;
/// The replica labels of granary's nodes, of the Prometheus Operator, and of HA pairs that were set
/// up for Cortex or Mimir.
pub const DEFAULT_REPLICA_LABELS: [&str; 3] =
    ["receive_replica", "prometheus_replica", "__replica__"];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueryConfig {
    /// Memory for the results of range queries.
    pub cache_bytes_max: u64,
    pub timeout: Duration,
    /// Most samples that one query may hold in memory.
    pub samples_max: u64,
    /// Memory of all queries, and of reads for other nodes, together.
    pub bytes_max: u64,
    /// How far back an instant selector looks for the newest sample.
    pub lookback: Duration,
    /// Step of subqueries that name none.
    pub subquery_step: Duration,
    /// Most queries that are evaluated at the same time.
    pub concurrent_max: usize,
    /// Labels by which only replicas or the servers of an HA pair differ.
    pub replica_labels: Vec<String>,
    /// A query sees only the tenant that its header names, and must name one.
    pub enforce_tenancy: bool,
    /// Requests that name no resolution get downsampled data where it is fine enough.
    pub auto_downsampling: bool,
    /// If data is missing, answer with the rest and a warning.
    pub partial_response: bool,
    /// Series show the labels of `--label` that do not tell nodes apart, as in Thanos.
    pub external_labels: bool,
    /// Pattern of the origins whose pages may read answers.
    pub cors_origin: Option<String>,
    /// Start of the paths of the page and the query API, such as `/granary`; empty for none.
    pub route_prefix: String,
    /// The same as browsers see it.
    pub external_prefix: String,
}

pub(super) const QUERY: Section = Section {
    heading: "Queries",
    check: |_| Ok(()),
    settings: &[
        Setting {
            name: "query.timeout",
            kind: Kind::Duration,
            default: Text("2m"),
            example: "30s",
            help: "Timeout for a query.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.query.timeout, lasting),
            get: |config| vec![duration_text(config.query.timeout)],
        },
        Setting {
            name: "query.max-samples",
            kind: Kind::Count,
            default: Text("50000000"),
            example: "10000000",
            help: "Maximum number of samples that one query may hold in memory.",
            more: "",
            hidden: false,
            set: |config, values| {
                values.put(&mut config.query.samples_max, |text| within(text, 1, SAMPLES_MAX))
            },
            get: |config| vec![config.query.samples_max.to_string()],
        },
        Setting {
            name: "query.max-bytes",
            kind: Kind::Size,
            default: Computed("a fifth of --memory.limit", |config, _| {
                config.query.bytes_max = config.memory_bytes / MEMORY_SHARE;
                Ok(())
            }),
            example: "2GiB",
            help: "Memory for all queries, including reads for other nodes.",
            more: "A single query may use at most half of it.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.bytes_max, size),
            get: |config| vec![size_text(config.query.bytes_max)],
        },
        Setting {
            name: "query.cache-bytes-max",
            kind: Kind::Size,
            default: Computed("a 64th of --memory.limit", |config, _| {
                config.query.cache_bytes_max = config.memory_bytes / 64;
                Ok(())
            }),
            example: "512MiB",
            help: "Memory for the cached results of range queries; 0 turns the cache off.",
            more: "One result may use at most an eighth of it. The parameter nocache=1 bypasses \
                   the cache for one query.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.cache_bytes_max, size_or_zero),
            get: |config| vec![size_text(config.query.cache_bytes_max)],
        },
        Setting {
            name: "query.max-concurrent",
            kind: Kind::Count,
            default: Text("20"),
            example: "8",
            help: "Maximum number of concurrent queries.",
            more: "The same number of reads for other nodes may run in addition.",
            hidden: false,
            set: |config, values| {
                values.put(&mut config.query.concurrent_max, |text| within(text, 1, QUERIES_MAX))
            },
            get: |config| vec![config.query.concurrent_max.to_string()],
        },
        Setting {
            name: "query.lookback-delta",
            kind: Kind::Duration,
            default: Text("5m"),
            example: "15m",
            help: "How far back an instant selector looks for the latest sample.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.query.lookback, lasting),
            get: |config| vec![duration_text(config.query.lookback)],
        },
        Setting {
            name: "query.default-evaluation-interval",
            kind: Kind::Duration,
            default: Text("1m"),
            example: "30s",
            help: "Default step of subqueries, as in `rate(x[5m])[1h:]`.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.query.subquery_step, lasting),
            get: |config| vec![duration_text(config.query.subquery_step)],
        },
        Setting {
            name: "query.replica-label",
            kind: Kind::Names,
            default: Text("receive_replica,prometheus_replica,__replica__"),
            example: "replica",
            help: "Label that distinguishes replicas, for deduplication; repeatable.",
            more: "Labels given here replace the defaults, so list those that you still need. If \
                stored series have a default label that is missing here, the node warns about it.",
            hidden: false,
            set: |config, values| values.put_list(&mut config.query.replica_labels, replica_labels),
            get: |config| config.query.replica_labels.clone(),
        },
        Setting {
            name: "query.enforce-tenancy",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Require a tenant header on queries, and restrict them to that tenant.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.query.enforce_tenancy, switch),
            get: |config| vec![config.query.enforce_tenancy.to_string()],
        },
        Setting {
            name: "query.auto-downsampling",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Default max_source_resolution to auto, which is a fifth of the step.",
            more: "Queries over long ranges then read downsampled blocks where they exist.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.auto_downsampling, switch),
            get: |config| vec![config.query.auto_downsampling.to_string()],
        },
        Setting {
            name: "query.distributed",
            kind: Kind::Bool,
            default: Text("true"),
            example: "false",
            help: "Have other nodes evaluate parts of large queries and rules.",
            more: "If this is off, the node fetches all samples and evaluates its queries alone. \
                   It still evaluates parts for other nodes.",
            hidden: false,
            set: |config, values| values.put(&mut config.distributes_queries, switch),
            get: |config| vec![config.distributes_queries.to_string()],
        },
        Setting {
            name: "query.omit-tenant-label",
            kind: Kind::Bool,
            default: Unset,
            example: "false",
            help: "Leave the tenant label out of queries that read one tenant, and out of the \
                   series of default-tenant.",
            more: "That is the default, except for /federate. Series then have the labels that \
                   they were sent with, as in Prometheus and Mimir. The StoreAPI always has the \
                   label. The parameter tenant_label overrides this flag.",
            hidden: false,
            set: |config, values| {
                values.put(&mut config.omits_tenant_label, |text| switch(text).map(Some))
            },
            get: |config| Vec::from_iter(config.omits_tenant_label.map(|it| it.to_string())),
        },
        Setting {
            name: "query-frontend.log-queries-longer-than",
            kind: Kind::Duration,
            default: Text("10s"),
            example: "2s",
            help: "Log queries that take longer than this.",
            more: "0 logs no slow queries, and a negative value such as -1s logs all queries. \
                   Failed queries are logged too, up to ten a second.",
            hidden: false,
            set: |config, values| values.put(&mut config.slow_query, slow_query),
            get: |config| match config.slow_query {
                Some(Duration::ZERO) => vec!["-1s".to_owned()],
                slow => vec![duration_text(slow.unwrap_or_default())],
            },
        },
        Setting {
            name: "query.partial-response",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Return an incomplete or wrong result with a warning, instead of an error.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.query.partial_response, switch),
            get: |config| vec![config.query.partial_response.to_string()],
        },
        Setting {
            name: "query.external-labels",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Add the labels of --label to all series in results, as Thanos does.",
            more: "Otherwise they appear only in block metadata. Set this on every node.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.external_labels, switch),
            get: |config| vec![config.query.external_labels.to_string()],
        },
        Setting {
            name: "web.cors.origin",
            kind: Kind::Text,
            default: Unset,
            example: "https://grafana.example.org",
            help: "Regular expression for the origins that may query from a browser (CORS).",
            more: "It must match the whole origin. By default, no other site may read responses.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.cors_origin, pattern),
            get: |config| config.query.cors_origin.iter().cloned().collect(),
        },
        Setting {
            name: "web.enable-admin-api",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Allow anyone to delete series and tenants if authentication is disabled.",
            more: "With users in --http.config, this flag has no effect. Deleting series then \
                   requires the delete permission, and deleting a tenant admin.",
            hidden: false,
            set: |config, values| values.put(&mut config.has_admin_api, switch),
            get: |config| vec![config.has_admin_api.to_string()],
        },
        Setting {
            name: "web.mimir-compatibility",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Also accept the paths and the tenant header of Mimir and Cortex.",
            more: "X-Scope-OrgID and THANOS-TENANT then meet --query.enforce-tenancy, like \
                   --receive.tenant-header.",
            hidden: false,
            set: |config, values| values.put(&mut config.accepts_mimir, switch),
            get: |config| vec![config.accepts_mimir.to_string()],
        },
        Setting {
            name: "web.external-prefix",
            kind: Kind::Text,
            default: Text("/"),
            example: "/granary",
            help: "Path prefix under which browsers reach the web UI.",
            more: "If a proxy strips the prefix, also set --web.route-prefix=/.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.external_prefix, prefix),
            get: |config| vec![prefix_text(&config.query.external_prefix)],
        },
        Setting {
            name: "web.route-prefix",
            kind: Kind::Text,
            default: Computed("that of --web.external-prefix", |config, _| {
                config.query.route_prefix.clone_from(&config.query.external_prefix);
                Ok(())
            }),
            example: "/granary",
            help: "Path prefix under which --http-address serves the web UI and the query API.",
            more: "Health checks, metrics and the admin API are also served without it. Remote \
                write has no prefix.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.route_prefix, prefix),
            get: |config| vec![prefix_text(&config.query.route_prefix)],
        },
        Setting {
            name: "endpoint",
            kind: Kind::HostPorts,
            default: Unset,
            example: "team-a=dnssrv+_grpc._tcp.prometheus-operated.team-a.svc",
            help: "Another store that queries read, as [TENANT=]ADDRESS; repeatable.",
            more: "It can be a Thanos sidecar, Receive, Store Gateway or Query, or another granary \
                cluster. Its series belong to that tenant, or to the default tenant. With `*=` \
                they keep the tenants of their labels. With the prefix dns+, dnssrv+ or \
                dnssrvnoa+, every address of the name is read.",
            hidden: false,
            set: |config, values| values.put_list(&mut config.endpoints, super::endpoints::list),
            get: |config| config.endpoints.clone(),
        },
        Setting {
            name: "endpoint.sd-config",
            kind: Kind::Yaml,
            default: Unset,
            example: "endpoints: [{address: sidecar:10901, tenant: team-a}]",
            help: "Other stores with their TLS settings and tokens, in Thanos' YAML format.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.endpoints_config, super::value::not_empty),
            get: |config| super::rules::unless_empty(&config.endpoints_config),
        },
        Setting {
            name: "endpoint.sd-config-file",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/endpoints.yml",
            help: "File with other stores, in Thanos' YAML format.",
            more: "Nodes reload it when it changes.",
            hidden: false,
            set: |config, values| values.put(&mut config.endpoints_file, super::value::path),
            get: |config| super::value::path_text(&config.endpoints_file),
        },
    ],
};

fn slow_query(text: &str) -> Result<Option<Duration>, Reason> {
    let time = duration(text.strip_prefix('-').unwrap_or(text))?;
    Ok((!time.is_zero()).then_some(if text.starts_with('-') { Duration::ZERO } else { time }))
}

/// Names of labels, separated by commas. Unlike external labels, they may begin with `__`.
fn replica_labels(text: &str) -> Result<Vec<String>, Reason> {
    let names = Vec::from_iter(text.split(',').map(|name| name.trim().to_owned()));
    for name in &names {
        if [METRIC_NAME, TEMPORALITY_LABEL].contains(&name.as_str()) {
            return Err(format!("has the reserved label name {name:?}"));
        }
        label_name(name.strip_prefix("__").unwrap_or(name))?;
    }
    Ok(names)
}

/// A path with a slash before each part, and none at its end. Users of Thanos write `.` for none.
fn prefix(text: &str) -> Result<String, String> {
    let mut path = String::new();
    for part in text.split('/').filter(|part| !["", "."].contains(part)) {
        let is_plain =
            part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte));
        if !is_plain || part == ".." {
            return Err(
                "is no path such as /granary: it may have letters, digits and - . _ ~".into()
            );
        }
        path.extend(["/", part]);
    }
    Ok(path)
}

fn prefix_text(path: &str) -> String {
    if path.is_empty() { "/".to_owned() } else { path.to_owned() }
}

fn pattern(text: &str) -> Result<Option<String>, String> {
    Matcher::new("origin", MatchOp::Regex, text).map_err(|error| error.to_string())?;
    Ok(Some(text.to_owned()))
}

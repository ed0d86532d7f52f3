//! Settings of the query edge.

use std::time::Duration;

use proto::{MatchOp, Matcher};

use super::table::DefaultValue::{Computed, Text, Unset};
use super::table::{Kind, Section, Setting};
use super::value::{duration_text, label_names, lasting, size, size_text, switch, within};

/// Largest limit that can be set for the samples of a query.
const SAMPLES_MAX: u64 = 1_000_000_000_000;
/// Largest limit that can be set for queries at the same time.
const QUERIES_MAX: usize = 10_000;
/// By default, queries may hold the memory of the node divided by this.
const MEMORY_SHARE: u64 = 5;

/// The query edge.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueryConfig {
    /// Deadline of a query.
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
            help: "Deadline of a query.",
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
            help: "Most samples that one query may hold.",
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
            help: "Memory of all queries and of reads for other nodes.",
            more: "One query may hold half of it.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.bytes_max, size),
            get: |config| vec![size_text(config.query.bytes_max)],
        },
        Setting {
            name: "query.max-concurrent",
            kind: Kind::Count,
            default: Text("20"),
            example: "8",
            help: "Most queries at the same time.",
            more: "As many reads for other nodes run beside them.",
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
            help: "How far back an instant selector looks.",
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
            help: "Step of subqueries that name none, such as `rate(x[5m])[1h:]`.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.query.subquery_step, lasting),
            get: |config| vec![duration_text(config.query.subquery_step)],
        },
        Setting {
            name: "query.replica-label",
            kind: Kind::Names,
            default: Text("receive_replica,prometheus_replica"),
            example: "replica",
            help: "Label that only tells replicas apart; may be given again.",
            more: "",
            hidden: false,
            set: |config, values| values.put_list(&mut config.query.replica_labels, label_names),
            get: |config| config.query.replica_labels.clone(),
        },
        Setting {
            name: "query.enforce-tenancy",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Queries must name a tenant by header and see no other.",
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
            help: "Requests without max_source_resolution get auto: a fifth of the step.",
            more: "Long ranges are then read from downsampled blocks, if there are any.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.auto_downsampling, switch),
            get: |config| vec![config.query.auto_downsampling.to_string()],
        },
        Setting {
            name: "query.partial-response",
            kind: Kind::Bool,
            default: Text("true"),
            example: "false",
            help: "Answer with what is there, with a warning, when some is not.",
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
            help: "Show the labels of --label on all series, as Thanos does.",
            more: "Without it they are only in the metadata of blocks. Set it on every node.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.external_labels, switch),
            get: |config| vec![config.query.external_labels.to_string()],
        },
        Setting {
            name: "web.cors.origin",
            kind: Kind::Text,
            default: Unset,
            example: "https://grafana.example.org",
            help: "Regular expression of the sites whose pages may query.",
            more: "It must match the whole origin. Without it, no other site may read answers.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.cors_origin, pattern),
            get: |config| config.query.cors_origin.iter().cloned().collect(),
        },
        Setting {
            name: "web.external-prefix",
            kind: Kind::Text,
            default: Text("/"),
            example: "/granary",
            help: "Path below which browsers find the page.",
            more: "If the proxy strips it, add --web.route-prefix=/.",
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
            help: "Path below which --http-address serves the page and the query API.",
            more: "Health, metrics and the admin API answer without it too. Remote write has no \
                prefix.",
            hidden: false,
            set: |config, values| values.put(&mut config.query.route_prefix, prefix),
            get: |config| vec![prefix_text(&config.query.route_prefix)],
        },
    ],
};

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

//! Settings of the write edge.

use std::path::PathBuf;
use std::time::Duration;

use cluster::state::REPLICATION_FACTOR_MAX;
use proto::TenantName;
use proto::record::RECORD_BYTES_MAX;

use super::error::{ConfigError, refuse};
use super::table::DefaultValue::{Computed, Text, Unset};
use super::table::{Kind, Section, Setting};
use super::value::{
    Reason, duration, duration_text, header_name, label_name, lasting, path, path_text, size,
    size_text, switch, tenant, within,
};
use super::{Config, PeerTrust};

/// Budgets count the bytes of an encoded record this many times, as decoding makes it larger.
pub const DECODED_FACTOR: usize = 4;
/// With so much memory the budgets have their full size; with less they shrink in proportion.
const MEMORY_FULL: u64 = 8 << 30;
/// Below this they shrink no further, or ordinary requests would be too large.
const MEMORY_LEAST: u64 = 512 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReceiveConfig {
    /// HTTP header that names the tenant; a valid header name, in the case it was given.
    pub tenant_header: String,
    /// Tenant of requests without that header.
    pub default_tenant: TenantName,
    /// Label that shows the tenant in answers and blocks; a valid label name.
    pub tenant_label: String,
    /// Field of a client's certificate that names its tenant.
    pub tenant_certificate_field: Option<TenantField>,
    /// File with the limits of tenants; empty for none.
    pub limits_file: PathBuf,
    /// File that says how OTLP is translated; empty for none.
    pub otlp_file: PathBuf,
    /// File with the routes of tenants; empty for none.
    pub hashrings_file: PathBuf,
    /// The text of such a file, in place of it.
    pub hashrings: Option<String>,
    /// Copies of each sample, at least 1. A hashring keeps the number that it was created with.
    pub replication_factor: u32,
    /// Oldest sample that is accepted, back from cluster time.
    pub accept_age: Duration,
    /// Newest sample that is accepted, ahead of cluster time.
    pub accept_ahead: Duration,
    /// Whether a start timestamp becomes a sample of value 0.
    pub start_timestamps: bool,
    /// Largest request body before decompression.
    pub request_bytes_max: u64,
    /// Largest request body after decompression.
    pub decoded_bytes_max: u64,
    /// Memory for all client requests in flight; at least one largest request.
    pub inflight_bytes_max: u64,
    /// Memory for the writes in flight of all other nodes; four largest requests at least.
    pub peer_bytes_max: u64,
    pub request_timeout: Duration,
    /// Time after which a write also goes to a fallback if an owner has not answered; less than the
    /// deadline.
    pub fallback_after: Duration,
}

/// A field of a client's certificate that names its tenant. The names are those of Thanos.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantField {
    CommonName,
    Organization,
    OrganizationalUnit,
}

impl TenantField {
    pub const ALL: [TenantField; 3] =
        [TenantField::CommonName, TenantField::Organization, TenantField::OrganizationalUnit];

    /// Its name in `--receive.tenant-certificate-field`.
    pub fn name(self) -> &'static str {
        match self {
            TenantField::CommonName => "commonName",
            TenantField::Organization => "organization",
            TenantField::OrganizationalUnit => "organizationalUnit",
        }
    }
}

pub(super) const RECEIVE: Section = Section {
    heading: "Receiving",
    check,
    settings: &[
        Setting {
            name: "receive.tenant-header",
            kind: Kind::Text,
            default: Text("THANOS-TENANT"),
            example: "X-Scope-OrgID",
            help: "HTTP header that names the tenant.",
            more: "THANOS-TENANT and X-Scope-OrgID count too, and must not name another one.",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.tenant_header, header_name),
            get: |config| vec![config.receive.tenant_header.clone()],
        },
        Setting {
            name: "receive.tenant-certificate-field",
            kind: Kind::Text,
            default: Unset,
            example: "commonName",
            help: "Client certificate field that names the tenant: commonName, organization or \
                organizationalUnit.",
            more: "Clients with a certificate signed by client_ca_file in --http.config can then \
                write and read that tenant without an entry in users.",
            hidden: false,
            set: |config, values| {
                values.put(&mut config.receive.tenant_certificate_field, tenant_field)
            },
            get: |config| {
                let field = config.receive.tenant_certificate_field;
                field.map(|field| field.name().to_owned()).into_iter().collect()
            },
        },
        Setting {
            name: "receive.limits-config-file",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/limits.yml",
            help: "File with per-tenant limits, in the format of Thanos Receive.",
            more: "All nodes need the same file. It is reloaded when it changes.",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.limits_file, path),
            get: |config| path_text(&config.receive.limits_file),
        },
        Setting {
            name: "receive.relabel-config",
            kind: Kind::Yaml,
            default: Unset,
            example: "[{action: labeldrop, regex: request_id}]",
            help: "Relabel rules for the series of all senders, in Prometheus' syntax.",
            more: "They apply before the metric_relabel_configs of --receive.limits-config-file.",
            hidden: false,
            set: |config, values| values.put(&mut config.relabel_config, text),
            get: |config| given(&config.relabel_config),
        },
        Setting {
            name: "receive.relabel-config-file",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/relabel.yml",
            help: "File with relabel rules, as for --receive.relabel-config.",
            more: "All nodes need the same file. It is reloaded when it changes.",
            hidden: false,
            set: |config, values| values.put(&mut config.relabel_file, path),
            get: |config| path_text(&config.relabel_file),
        },
        Setting {
            name: "receive.split-tenant-label-name",
            kind: Kind::Text,
            default: Unset,
            example: "team",
            help: "Label that names the tenant of a series, instead of the tenant header.",
            more: "The label is removed. The sender needs the write permission for each tenant \
                that it names.",
            hidden: false,
            set: |config, values| values.put(&mut config.split_tenant_label, label_name_or_empty),
            get: |config| given(&config.split_tenant_label),
        },
        Setting {
            name: "receive.otlp-config-file",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/otlp.yml",
            help: "File that configures OTLP translation, like the otlp section of prometheus.yml.",
            more: "The tenants section accepts the same keys for individual tenants. All nodes \
                need the same file. It is reloaded when it changes.",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.otlp_file, path),
            get: |config| path_text(&config.receive.otlp_file),
        },
        Setting {
            name: "receive.hashrings-file",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/hashrings.json",
            help: "File that assigns tenants to hashrings, in the format of Thanos Receive.",
            more: "Its endpoints are ignored. It is reloaded when it changes, and takes effect \
                once all nodes have the same routes. `granary tenant route` overrides it.",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.hashrings_file, path),
            get: |config| path_text(&config.receive.hashrings_file),
        },
        Setting {
            name: "receive.hashrings",
            kind: Kind::Text,
            default: Unset,
            example: r#"[{"hashring":"hashring-0","tenants":["a"]}]"#,
            help: "Content of --receive.hashrings-file, as an alternative to the file.",
            more: "",
            hidden: false,
            set: |config, values| {
                values.put(&mut config.receive.hashrings, |text| Ok(Some(text.to_owned())))
            },
            get: |config| config.receive.hashrings.iter().cloned().collect(),
        },
        Setting {
            name: "receive.default-tenant-id",
            kind: Kind::Text,
            default: Text("default-tenant"),
            example: "anonymous",
            help: "Tenant for writes that have no tenant header.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.default_tenant, tenant),
            get: |config| vec![config.receive.default_tenant.to_string()],
        },
        Setting {
            name: "receive.tenant-label-name",
            kind: Kind::Text,
            default: Text("tenant_id"),
            example: "tenant",
            help: "Label that identifies the tenant in query results and blocks.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.tenant_label, label_name),
            get: |config| vec![config.receive.tenant_label.clone()],
        },
        Setting {
            name: "receive.replication-factor",
            kind: Kind::Count,
            default: Computed("2 with any --cluster flag, else 1", |config, surroundings| {
                let in_cluster = surroundings.given.keys().any(|name| name.starts_with("cluster."));
                config.receive.replication_factor = if in_cluster { 2 } else { 1 };
                Ok(())
            }),
            example: "2",
            help: "Number of copies of each sample.",
            more: "With 2, an acknowledged write has been fsynced on two nodes. An existing \
                hashring keeps more copies once all its nodes ask for more. To keep fewer, use \
                `granary ring set`.",
            hidden: false,
            set: |config, values| {
                values.put(&mut config.receive.replication_factor, |text| {
                    within(text, 1, REPLICATION_FACTOR_MAX)
                })
            },
            get: |config| vec![config.receive.replication_factor.to_string()],
        },
        Setting {
            name: "receive.accept-age",
            kind: Kind::Duration,
            default: Text("12h"),
            example: "1d",
            help: "Maximum age of accepted samples.",
            more: "Samples within this range may arrive out of order.",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.accept_age, duration),
            get: |config| vec![duration_text(config.receive.accept_age)],
        },
        Setting {
            name: "receive.accept-ahead",
            kind: Kind::Duration,
            default: Text("10m"),
            example: "1m",
            help: "How far in the future sample timestamps may be.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.accept_ahead, duration),
            get: |config| vec![duration_text(config.receive.accept_ahead)],
        },
        Setting {
            name: "receive.start-timestamps",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Store a sample of 0 at the start timestamp of a counter or histogram.",
            more: "This lets rate count the first increase of a new counter. Enable it only for \
                senders whose counters really begin at 0: observable counters of OpenTelemetry \
                SDKs often do not. The key start_timestamps in --receive.limits-config-file \
                overrides it per tenant.",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.start_timestamps, switch),
            get: |config| vec![config.receive.start_timestamps.to_string()],
        },
        Setting {
            name: "receive.request-timeout",
            kind: Kind::Duration,
            default: Text("10s"),
            example: "30s",
            help: "Timeout for a write request.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.request_timeout, lasting),
            get: |config| vec![duration_text(config.receive.request_timeout)],
        },
        Setting {
            name: "receive.fallback-after",
            kind: Kind::Duration,
            default: Text("500ms"),
            example: "250ms",
            help: "Also write to another node if a replica takes longer than this.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.fallback_after, lasting),
            get: |config| vec![duration_text(config.receive.fallback_after)],
        },
        Setting {
            name: "receive.request-bytes-max",
            kind: Kind::Size,
            default: Computed("16MiB, less below 4GiB of memory", |config, _| {
                config.receive.request_bytes_max = in_proportion(config, 32 << 20).min(16 << 20);
                Ok(())
            }),
            example: "32MiB",
            help: "Maximum size of a write request before decompression.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.request_bytes_max, size),
            get: |config| vec![size_text(config.receive.request_bytes_max)],
        },
        Setting {
            name: "receive.decoded-bytes-max",
            kind: Kind::Size,
            default: Computed("64MiB, less below 4GiB of memory", |config, _| {
                config.receive.decoded_bytes_max = in_proportion(config, 128 << 20).min(64 << 20);
                Ok(())
            }),
            example: "32MiB",
            help: "Maximum size of a write request after decompression.",
            more: "A node forwards at most 64MiB of one write to another node, so do not set it \
                higher in a cluster.",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.decoded_bytes_max, size),
            get: |config| vec![size_text(config.receive.decoded_bytes_max)],
        },
        Setting {
            name: "receive.inflight-bytes-max",
            kind: Kind::Size,
            default: Computed("256MiB, less below 8GiB of memory", |config, _| {
                config.receive.inflight_bytes_max = in_proportion(config, 256 << 20);
                Ok(())
            }),
            example: "1GiB",
            help: "Memory for in-flight writes from clients.",
            more: "It is shared among tenants, and a single tenant can use about three quarters of \
                it. When it is used up, writes are refused with 503. It must be at least the sum \
                of --receive.request-bytes-max and --receive.decoded-bytes-max.",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.inflight_bytes_max, size),
            get: |config| vec![size_text(config.receive.inflight_bytes_max)],
        },
        Setting {
            name: "receive.peer-bytes-max",
            kind: Kind::Size,
            default: Computed("512MiB, less below 8GiB of memory", |config, _| {
                config.receive.peer_bytes_max = in_proportion(config, 512 << 20);
                Ok(())
            }),
            example: "1GiB",
            help: "Memory for in-flight writes from other nodes.",
            more: "It is shared among all other nodes and all tenants. When it is used up, those \
                nodes send their copies elsewhere. It must be at least four times \
                --receive.decoded-bytes-max.",
            hidden: false,
            set: |config, values| values.put(&mut config.receive.peer_bytes_max, size),
            get: |config| vec![size_text(config.receive.peer_bytes_max)],
        },
    ],
};

fn text(text: &str) -> Result<String, Reason> {
    Ok(text.to_owned())
}

fn label_name_or_empty(text: &str) -> Result<String, Reason> {
    if text.is_empty() { Ok(String::new()) } else { label_name(text) }
}

fn given(text: &str) -> Vec<String> {
    Vec::from_iter((!text.is_empty()).then(|| text.to_owned()))
}

/// What a budget of `full` bytes has with the memory of this node, in whole MiB.
fn in_proportion(config: &Config, full: u64) -> u64 {
    let memory = config.memory_bytes.clamp(MEMORY_LEAST, MEMORY_FULL);
    ((full >> 20) * (memory >> 20) / (MEMORY_FULL >> 20)) << 20
}

fn tenant_field(text: &str) -> Result<Option<TenantField>, Reason> {
    let field = TenantField::ALL.into_iter().find(|field| field.name() == text);
    let field = field.ok_or("is none of commonName, organization, organizationalUnit")?;
    Ok(Some(field))
}

fn check(config: &Config) -> Result<(), ConfigError> {
    let receive = &config.receive;
    if receive.request_bytes_max > receive.decoded_bytes_max {
        return refuse(format!(
            "--receive.request-bytes-max={} is more than --receive.decoded-bytes-max={}: a \
             request is larger when decompressed; raise the second one",
            size_text(receive.request_bytes_max),
            size_text(receive.decoded_bytes_max)
        ));
    }
    check_budgets(receive)?;
    if receive.hashrings.is_some() && !receive.hashrings_file.as_os_str().is_empty() {
        let text = "--receive.hashrings and --receive.hashrings-file are both given: keep one";
        return refuse(text.to_owned());
    }
    if receive.fallback_after >= receive.request_timeout {
        return refuse(format!(
            "--receive.fallback-after={} leaves no time before --receive.request-timeout={}: \
             lower the first one",
            duration_text(receive.fallback_after),
            duration_text(receive.request_timeout)
        ));
    }
    Ok(())
}

/// The warning about writes that a node takes, and may be unable to replicate.
pub(super) fn beyond_records(config: &Config) -> Option<String> {
    let decoded = config.receive.decoded_bytes_max;
    let record = RECORD_BYTES_MAX as u64;
    (decoded > record && config.cluster.trust() != PeerTrust::Nobody).then(|| {
        format!(
            "--receive.decoded-bytes-max={} is more than the {limit} that a node passes on to \
             another one: a larger write may get 503 each time it is sent; lower it to {limit}",
            size_text(decoded),
            limit = size_text(record)
        )
    })
}

/// A budget must have room for the largest request, or the node would always refuse that.
fn check_budgets(receive: &ReceiveConfig) -> Result<(), ConfigError> {
    let body = receive.request_bytes_max;
    let decoded = receive.decoded_bytes_max;
    // A body is kept until it is decompressed; what a peer sends grows when it is decoded.
    let own = body.saturating_add(decoded);
    let peer = decoded.saturating_mul(DECODED_FACTOR as u64);
    let budgets = [
        ("--receive.inflight-bytes-max", receive.inflight_bytes_max, own),
        ("--receive.peer-bytes-max", receive.peer_bytes_max, peer),
    ];
    for (flag, budget, request) in budgets {
        if budget < request {
            return refuse(format!(
                "{flag}={} has no room for one request of --receive.request-bytes-max={} and \
                 --receive.decoded-bytes-max={}: raise it to {} or more",
                size_text(budget),
                size_text(body),
                size_text(decoded),
                size_text(request)
            ));
        }
    }
    Ok(())
}

//! Settings of rules and alerts.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use proto::TenantName;
use reqwest::Url;

use super::error::{ConfigError, refuse};
use super::rule_objects::NamespaceTenant;
use super::table::DefaultValue::{Text, Unset};
use super::table::{Kind, Section, Setting};
use super::value::{Reason, duration, duration_text, not_empty, path, path_text, switch, tenant};
use super::{Config, MASK};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RulesConfig {
    pub files: Vec<RulePattern>,
    /// Interval of a group that names none.
    pub interval: Duration,
    /// How long a group with alerts waits for a sample that is due.
    pub alert_wait: Duration,
    /// The same for other groups.
    pub record_wait: Duration,
    /// How long a recording rule waits while all its inputs are silent.
    pub silence_wait: Duration,
    /// How long a group with alerts catches up before it takes the newest time.
    pub backlog_wait: Duration,
    /// `--alertmanagers.url`; they may hold passwords.
    pub alertmanager_urls: Vec<String>,
    /// `--alertmanagers.config`; it may hold secrets.
    pub alertmanagers: String,
    /// `--alertmanagers.config-file`; empty for none.
    pub alertmanagers_file: PathBuf,
    /// Where people reach the page; empty if that is unknown.
    pub query_url: String,
}

/// One `--rule-file`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RulePattern {
    /// `None` for the default tenant.
    pub tenant: Option<TenantName>,
    /// A path, or a pattern of paths.
    pub glob: String,
}

impl fmt::Display for RulePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.tenant {
            Some(tenant) => write!(f, "{tenant}={}", self.glob),
            None => f.write_str(&self.glob),
        }
    }
}

fn patterns(text: &str) -> Result<Vec<RulePattern>, Reason> {
    // No tenant has a slash, so `./a=b.yml` is a path.
    let (named, glob) = match text.split_once('=').filter(|(name, _)| !name.contains('/')) {
        Some((name, glob)) => (Some(tenant(name)?), glob),
        None => (None, text),
    };
    glob::Pattern::new(glob).map_err(|error| format!("is no pattern of paths: {error}"))?;
    Ok(vec![RulePattern { tenant: named, glob: not_empty(glob)? }])
}

fn interval(text: &str) -> Result<Duration, Reason> {
    let time = Some(duration(text)?).filter(|time| !time.is_zero() && time.subsec_nanos() == 0);
    time.ok_or_else(|| "must be 1s or more, in whole seconds".to_owned())
}

fn web_url(text: &str) -> Result<Url, Reason> {
    let url = Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
    url.ok_or_else(|| "is no URL that begins with http:// or https://".to_owned())
}

/// Splits `dns+http://host:9093` into `dns+` and the URL.
pub fn alertmanager_url(text: &str) -> Result<(&'static str, Url), Reason> {
    let lookup =
        ["dns+", "dnssrv+", "dnssrvnoa+"].into_iter().find(|known| text.starts_with(known));
    let lookup = lookup.unwrap_or_default();
    Ok((lookup, web_url(&text[lookup.len()..])?))
}

fn alertmanager_urls(text: &str) -> Result<Vec<String>, Reason> {
    text.split(',')
        .map(str::trim)
        .map(|url| alertmanager_url(url).map(|_| url.to_owned()))
        .collect()
}

fn query_url(text: &str) -> Result<String, Reason> {
    web_url(text).map(|_| text.trim_end_matches('/').to_owned())
}

/// A URL that is safe to show.
pub(super) fn without_login(url: &str) -> String {
    match url.split_once("://").zip(url.rsplit_once('@')) {
        Some(((scheme, _), (_, rest))) => format!("{scheme}://{MASK}@{rest}"),
        None => url.to_owned(),
    }
}

pub(super) fn unless_empty(text: &str) -> Vec<String> {
    Vec::from_iter((!text.is_empty()).then(|| text.to_owned()))
}

pub(super) const RULES: Section = Section {
    heading: "Rules and alerts",
    check,
    settings: &[
        Setting {
            name: "rule-file",
            kind: Kind::Patterns,
            default: Unset,
            example: "team-a=/etc/granary/rules/*.yml",
            help: "Rule files of a tenant, or of the default tenant; repeatable.",
            more: "Accepts Prometheus rule files and PrometheusRule objects. Nodes reload them \
                when they change. A change takes effect once more than half of the nodes with \
                this flag have it.",
            hidden: false,
            set: |config, values| values.put_list(&mut config.rules.files, patterns),
            get: |config| config.rules.files.iter().map(ToString::to_string).collect(),
        },
        Setting {
            name: "rules.kubernetes",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Evaluate the PrometheusRule objects of the Kubernetes cluster.",
            more: "The pod needs a ClusterRole that may list and watch prometheusrules, and create \
                events. Once no node has this flag, their groups are removed.",
            hidden: false,
            set: |config, values| values.put(&mut config.rule_objects.is_enabled, switch),
            get: |config| vec![config.rule_objects.is_enabled.to_string()],
        },
        Setting {
            name: "rules.kubernetes-selector",
            kind: Kind::Text,
            default: Unset,
            example: "release=kube-prometheus-stack",
            help: "Label selector for the PrometheusRule objects, as for kubectl.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.rule_objects.selector, not_empty),
            get: |config| unless_empty(&config.rule_objects.selector),
        },
        Setting {
            name: "rules.kubernetes-namespace",
            kind: Kind::Names,
            default: Unset,
            example: "monitoring=cluster",
            help: "The tenant that a namespace's objects feed, as NAMESPACE=TENANT; repeatable.",
            more: "NAMESPACE can be a glob, and TENANT can contain `{namespace}`. A name wins over \
                a glob, and a longer glob over a shorter one. Other namespaces, and those with an \
                empty TENANT, are ignored. While no entry has a TENANT, each other namespace \
                feeds the tenant with its name.",
            hidden: false,
            set: |config, values| {
                values.put_list(&mut config.rule_objects.namespaces, NamespaceTenant::parse_list)
            },
            get: |config| config.rule_objects.namespaces.iter().map(ToString::to_string).collect(),
        },
        Setting {
            name: "eval-interval",
            kind: Kind::Duration,
            default: Text("1m"),
            example: "30s",
            help: "Default evaluation interval for rule groups.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.rules.interval, interval),
            get: |config| vec![duration_text(config.rules.interval)],
        },
        Setting {
            name: "rules.alert-wait",
            kind: Kind::Duration,
            default: Text("10s"),
            example: "30s",
            help: "How long alerting rules, and the rules that they read, wait for late samples.",
            more: "After that, missing data can fire an alert, but does not resolve one for 5 \
                minutes.",
            hidden: false,
            set: |config, values| values.put(&mut config.rules.alert_wait, duration),
            get: |config| vec![duration_text(config.rules.alert_wait)],
        },
        Setting {
            name: "rules.record-wait",
            kind: Kind::Duration,
            default: Text("1m"),
            example: "10m",
            help: "How long other recording rules wait for late samples.",
            more: "They keep waiting while a late sender is catching up.",
            hidden: false,
            set: |config, values| values.put(&mut config.rules.record_wait, duration),
            get: |config| vec![duration_text(config.rules.record_wait)],
        },
        Setting {
            name: "rules.silence-wait",
            kind: Kind::Duration,
            default: Text("15m"),
            example: "1h",
            help: "How long a recording rule waits while all of its inputs are silent.",
            more: "It catches up when the backlog arrives. Alerts, and rules that report absence, \
                stay on time.",
            hidden: false,
            set: |config, values| values.put(&mut config.rules.silence_wait, duration),
            get: |config| vec![duration_text(config.rules.silence_wait)],
        },
        Setting {
            name: "rules.backlog-wait",
            kind: Kind::Duration,
            default: Text("5m"),
            example: "15m",
            help: "How long a group with alerts catches up before it skips to the present.",
            more: "Other groups catch up as far back as --receive.accept-age.",
            hidden: false,
            set: |config, values| values.put(&mut config.rules.backlog_wait, duration),
            get: |config| vec![duration_text(config.rules.backlog_wait)],
        },
        Setting {
            name: "rules.tenant-federation",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Accept rule groups with source_tenants through the API.",
            more: "Their author must be able to read all of these tenants. Leave it off if a proxy \
                sends the rules of several tenants as one user. Rule files do not need it.",
            hidden: false,
            set: |config, values| values.put(&mut config.federates_rules, switch),
            get: |config| vec![config.federates_rules.to_string()],
        },
        Setting {
            name: "alertmanagers.url",
            kind: Kind::Urls,
            default: Unset,
            example: "dns+http://alertmanager:9093",
            help: "URL of an Alertmanager for the alerts of all tenants; repeatable.",
            more: "With the prefix dns+, dnssrv+ or dnssrvnoa+, alerts go to every address of the \
                name.",
            hidden: false,
            set: |config, values| {
                values.put_list(&mut config.rules.alertmanager_urls, alertmanager_urls)
            },
            get: |config| config.rules.alertmanager_urls.clone(),
        },
        Setting {
            name: "alertmanagers.config",
            kind: Kind::Yaml,
            default: Unset,
            example: "alertmanagers: [{static_configs: [am:9093]}]",
            help: "Alertmanager configuration, in Thanos' YAML format.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.rules.alertmanagers, not_empty),
            get: |config| unless_empty(&config.rules.alertmanagers),
        },
        Setting {
            name: "alertmanagers.config-file",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/alertmanagers.yml",
            help: "File with the Alertmanager configuration, in Thanos' YAML format.",
            more: "Nodes reload it when it changes.",
            hidden: false,
            set: |config, values| values.put(&mut config.rules.alertmanagers_file, path),
            get: |config| path_text(&config.rules.alertmanagers_file),
        },
        Setting {
            name: "alert.query-url",
            kind: Kind::Url,
            default: Unset,
            example: "https://granary.example.com",
            help: "External URL of the web UI, for the links in alerts.",
            more: "Available in templates as $externalURL.",
            hidden: false,
            set: |config, values| values.put(&mut config.rules.query_url, query_url),
            get: |config| unless_empty(&config.rules.query_url),
        },
    ],
};

fn check(config: &Config) -> Result<(), ConfigError> {
    let RulesConfig { alertmanager_urls, alertmanagers, alertmanagers_file, .. } = &config.rules;
    let absent = [
        alertmanager_urls.is_empty(),
        alertmanagers.is_empty(),
        alertmanagers_file.as_os_str().is_empty(),
    ];
    if absent.iter().filter(|is_absent| !**is_absent).count() > 1 {
        return refuse(
            "--alertmanagers.url, --alertmanagers.config and --alertmanagers.config-file exclude \
             each other: keep one",
        );
    }
    Ok(())
}

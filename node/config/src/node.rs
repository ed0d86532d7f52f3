//! The settings for what the node is.

use std::collections::BTreeMap;

use super::Config;
use super::error::{ConfigError, refuse};
use super::table::DefaultValue::{Computed, Text, Unset};
use super::table::{Kind, Section, Setting, Surroundings, Values};
use super::value::{Reason, label_text, labels, name, name_or_empty, size, size_text};

/// The default external label, whose value is the node's name.
const NODE_LABEL: &str = "receive_replica";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Roles {
    /// Takes writes and owns shards.
    pub receive: bool,
    /// Changes nothing: every node serves blocks out of the bucket.
    pub store: bool,
    /// Announced to the cluster only: every node answers queries.
    pub query: bool,
    /// Runs jobs in the bucket.
    pub compact: bool,
    pub rule: bool,
}

impl Roles {
    pub fn names(self) -> Vec<String> {
        let all = [
            ("receive", self.receive),
            ("store", self.store),
            ("query", self.query),
            ("compact", self.compact),
            ("rule", self.rule),
        ];
        all.iter().filter(|(_, on)| *on).map(|(name, _)| (*name).to_owned()).collect()
    }
}

pub(super) const NODE: Section = Section {
    heading: "Node",
    check: check_node,
    settings: &[
        Setting {
            name: "config.file",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/granary.yml",
            help: "YAML file to read settings from.",
            more: "Keys are the flag names without the dashes, and values can be lists. Flags take \
                precedence over environment variables, and both over the file. Unknown keys are \
                errors.",
            hidden: false,
            set: |_, _| Ok(()),
            get: |_| Vec::new(),
        },
        Setting {
            name: "node.name",
            kind: Kind::Text,
            default: Computed("the host name", name_by_host),
            example: "granary-0",
            help: "Name of this node, unique in the cluster.",
            more: "An empty node that starts with the name of a lost node replaces it. It becomes \
                ready once the other nodes have uploaded their copies of the lost samples.",
            hidden: false,
            set: |config, values| values.put(&mut config.node_name, name),
            get: |config| vec![config.node_name.clone()],
        },
        Setting {
            name: "node.zone",
            kind: Kind::Text,
            default: Text(""),
            example: "eu-1a",
            help: "Availability zone of this node. With enough zones, a hashring survives the loss of one.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.node_zone, name_or_empty),
            get: |config| vec![config.node_zone.clone()],
        },
        Setting {
            name: "node.zone-from-kubernetes",
            kind: Kind::Text,
            default: Unset,
            example: "worker-7",
            help: "Kubernetes node whose zone label sets --node.zone, if that is empty.",
            more: "For pods before Kubernetes 1.35. The service account needs permission to get \
                nodes. If the API server is down, the node uses the zone from its last start.",
            hidden: false,
            set: |config, values| values.put(&mut config.kubernetes_node, name_or_empty),
            get: |config| match config.kubernetes_node.as_str() {
                "" => Vec::new(),
                machine => vec![machine.to_owned()],
            },
        },
        Setting {
            name: "role",
            kind: Kind::Names,
            default: Text("receive,query,compact,rule"),
            example: "query",
            help: "Roles of this node: receive, query, compact, rule.",
            more: "receive accepts writes and owns shards, query evaluates a share of other nodes' \
                queries over the bucket, compact runs compaction jobs, and rule evaluates rules \
                and requires receive. Every node accepts queries, regardless of its roles. \
                store is accepted but has no effect.",
            hidden: false,
            set: |config, values| set_roles(config, values),
            get: |config| config.roles.names(),
        },
        Setting {
            name: "label",
            kind: Kind::Labels,
            default: Computed("receive_replica=\"<node name>\"", label_by_name),
            example: "receive_replica=\"a\"",
            help: "External label of this node's blocks; repeatable.",
            more: "Replaces the default label. Series show these labels only with \
                --query.external-labels.",
            hidden: false,
            set: |config, values| set_labels(config, values),
            get: |config| {
                config.external_labels.iter().map(|(name, value)| label_text(name, value)).collect()
            },
        },
        Setting {
            name: "hashring",
            kind: Kind::Text,
            default: Text("default"),
            example: "hashring-0",
            help: "Hashring that this node belongs to.",
            more: "Use `granary tenant route` to route a tenant to a hashring other than default.",
            hidden: false,
            set: |config, values| values.put(&mut config.hashring, name),
            get: |config| vec![config.hashring.clone()],
        },
        Setting {
            name: "memory.limit",
            kind: Kind::Size,
            default: Computed("memory of the container, or of the machine", |config, machine| {
                config.memory_bytes = machine.inputs.memory_bytes;
                Ok(())
            }),
            example: "8GiB",
            help: "Memory that the node may use.",
            more: "The defaults of all memory budgets are derived from it.",
            hidden: false,
            set: |config, values| values.put(&mut config.memory_bytes, size),
            get: |config| vec![size_text(config.memory_bytes)],
        },
    ],
};

fn check_node(config: &Config) -> Result<(), ConfigError> {
    let label = &config.receive.tenant_label;
    match config.external_labels.contains_key(label) {
        false => Ok(()),
        true => refuse(format!(
            "--label {label} would hide the tenant, which is shown by \
             --receive.tenant-label-name={label}: rename one of them"
        )),
    }
}

/// The warning about labels that Thanos would show on all series.
pub(super) fn hidden_labels(config: &Config) -> Option<String> {
    let shared = config.external_labels.iter().filter(|(name, value)| {
        let is_replica = *name == NODE_LABEL || config.query.replica_labels.contains(name);
        !is_replica && **value != config.node_name
    });
    let shared: Vec<String> = shared.map(|(name, value)| label_text(name, value)).collect();
    (!shared.is_empty() && !config.query.external_labels).then(|| {
        format!(
            "--label {} is only in the metadata of blocks, while Thanos shows it on all series: \
             set --query.external-labels for that, or name it in --query.replica-label if it only \
             tells nodes apart",
            shared.join(",")
        )
    })
}

fn name_by_host(config: &mut Config, surroundings: &Surroundings<'_>) -> Result<(), ConfigError> {
    let host_name = &surroundings.inputs.host_name;
    match name(host_name) {
        Ok(name) => config.node_name = name,
        Err(reason) => {
            return refuse(format!(
                "the host name {host_name:?} {reason}, so it cannot name the node: set --node.name"
            ));
        }
    }
    Ok(())
}

fn set_roles(config: &mut Config, values: &Values<'_>) -> Result<(), ConfigError> {
    let mut names = Vec::new();
    values.put_list(&mut names, role_names)?;
    if names.is_empty() {
        return refuse("role is an empty list: leave it out for the default");
    }
    for name in names {
        match name {
            Role::Receive => config.roles.receive = true,
            Role::Store => config.roles.store = true,
            Role::Query => config.roles.query = true,
            Role::Compact => config.roles.compact = true,
            Role::Rule => config.roles.rule = true,
        }
    }
    if config.roles.rule && !config.roles.receive {
        return refuse("the role rule needs the role receive: rules write their results");
    }
    Ok(())
}

enum Role {
    Receive,
    Store,
    Query,
    Compact,
    Rule,
}

fn role_names(text: &str) -> Result<Vec<Role>, Reason> {
    text.split(',').map(|name| role(name.trim())).collect()
}

fn role(name: &str) -> Result<Role, Reason> {
    match name {
        "receive" => Ok(Role::Receive),
        "store" => Ok(Role::Store),
        "query" => Ok(Role::Query),
        "compact" => Ok(Role::Compact),
        "rule" => Ok(Role::Rule),
        _ => Err(format!(
            "names the unknown role {name:?}; known are receive, store, query, compact, rule"
        )),
    }
}

fn label_by_name(config: &mut Config, _: &Surroundings<'_>) -> Result<(), ConfigError> {
    config.external_labels = BTreeMap::from([(NODE_LABEL.to_owned(), config.node_name.clone())]);
    Ok(())
}

fn set_labels(config: &mut Config, values: &Values<'_>) -> Result<(), ConfigError> {
    put_labels(&mut config.external_labels, values)?;
    if config.external_labels.is_empty() {
        return refuse(
            "label is an empty list, but blocks need an external label: leave it out for \
             receive_replica=\"<node name>\"",
        );
    }
    Ok(())
}

pub(super) fn put_labels(
    field: &mut BTreeMap<String, String>,
    values: &Values<'_>,
) -> Result<(), ConfigError> {
    let mut given = Vec::new();
    values.put_list(&mut given, labels)?;
    for (name, value) in given {
        if field.contains_key(&name) {
            let flag = values.setting.flag();
            return refuse(format!("{flag} {name} is given twice: leave one out"));
        }
        field.insert(name, value);
    }
    Ok(())
}

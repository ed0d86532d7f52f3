//! Settings of the listeners.

use std::net::SocketAddr;

use super::Config;
use super::error::{ConfigError, refuse};
use super::node::put_labels;
use super::table::DefaultValue::{Text, Unset};
use super::table::{Kind, Section, Setting};
use super::value::{duration, duration_text, label_text, listen, path, path_text, switch};

pub(super) const LISTENERS: Section = Section {
    heading: "Listeners",
    check: check_listeners,
    settings: &[
        Setting {
            name: "http-address",
            kind: Kind::Listen,
            default: Text("127.0.0.1:10902"),
            example: "0.0.0.0:10902",
            help: "Listen address for queries, the web UI, the admin API and /metrics.",
            more: "`:10902` listens on all interfaces with IPv4 and IPv6, and `0.0.0.0:10902` with \
                IPv4 only. Port 0 selects a free port.",
            hidden: false,
            set: |config, values| values.put(&mut config.http_address, listen),
            get: |config| vec![config.http_address.to_string()],
        },
        Setting {
            name: "grpc-address",
            kind: Kind::Listen,
            default: Text("127.0.0.1:10901"),
            example: "0.0.0.0:10901",
            help: "Listen address for gRPC from other nodes.",
            more: "Thanos Query must use --thanos.address instead. Port 0 selects a free port.",
            hidden: false,
            set: |config, values| values.put(&mut config.grpc_address, listen),
            get: |config| vec![config.grpc_address.to_string()],
        },
        Setting {
            name: "remote-write.address",
            kind: Kind::Listen,
            default: Text("127.0.0.1:19291"),
            example: "0.0.0.0:19291",
            help: "Listen address for remote write and OTLP over HTTP.",
            more: "Send remote write to /api/v1/receive, /api/v1/write or /api/v1/push, and OTLP \
                to /v1/metrics. Port 0 selects a free port.",
            hidden: false,
            set: |config, values| values.put(&mut config.remote_write_address, listen),
            get: |config| vec![config.remote_write_address.to_string()],
        },
        Setting {
            name: "thanos.address",
            kind: Kind::Listen,
            default: Unset,
            example: "0.0.0.0:10903",
            help: "Listen address for the StoreAPI, which Thanos Query uses.",
            more: "Disabled by default. It serves the whole cluster's data, with the users and \
                certificates of --http.config. Port 0 selects a free port.",
            hidden: false,
            set: |config, values| {
                values.put(&mut config.thanos_address, |text| listen(text).map(Some))
            },
            get: |config| config.thanos_address.iter().map(SocketAddr::to_string).collect(),
        },
        Setting {
            name: "thanos.label",
            kind: Kind::Labels,
            default: Unset,
            example: "store=\"granary\"",
            help: "Label that the StoreAPI announces to Thanos Query; repeatable.",
            more: "Set it if one Thanos Query reads from another: without a label, the upper one may \
                skip granary. It is not added to series. Thanos skips granary for queries that \
                match on another value, so choose a name that no series has.",
            hidden: false,
            set: |config, values| put_labels(&mut config.thanos_labels, values),
            get: |config| {
                config.thanos_labels.iter().map(|(name, value)| label_text(name, value)).collect()
            },
        },
        Setting {
            name: "http.config",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/web.yml",
            help: "File with the users and TLS settings for both HTTP ports and --thanos.address.",
            more: "This is Prometheus' web configuration file, extended by the key `users` for \
                authentication and permissions. The node reloads it when it changes.",
            hidden: false,
            set: |config, values| values.put(&mut config.http_config, path),
            get: |config| path_text(&config.http_config),
        },
        Setting {
            name: "http.anonymous",
            kind: Kind::Bool,
            default: Text("false"),
            example: "true",
            help: "Give full access to anyone who can reach the HTTP ports.",
            more: "Without this flag, a node that other machines can reach requires users. It also \
                applies to --thanos.address.",
            hidden: false,
            set: |config, values| values.put(&mut config.http_anonymous, switch),
            get: |config| vec![config.http_anonymous.to_string()],
        },
        Setting {
            name: "http-grace-period",
            kind: Kind::Duration,
            default: Text("2m"),
            example: "30s",
            help: "How long to wait for requests in flight when the node shuts down.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.http_grace_period, duration),
            get: |config| vec![duration_text(config.http_grace_period)],
        },
    ],
};

impl Config {
    /// Refuses a port for clients that other machines can reach if nobody has to log in there.
    ///
    /// # Errors
    /// The text says what to do.
    pub fn check_logins(&self, has_users: bool) -> Result<(), String> {
        let ports = [
            ("--http-address", self.http_address),
            ("--remote-write.address", self.remote_write_address),
        ];
        let thanos = self.thanos_address.map(|address| ("--thanos.address", address));
        let reachable =
            ports.into_iter().chain(thanos).find(|(_, address)| !address.ip().is_loopback());
        match reachable {
            Some((flag, address)) if !has_users && !self.http_anonymous => Err(format!(
                "{flag}={address} can be reached from other machines, and nobody has to log in: \
                 name users in --http.config, or allow everyone with --http.anonymous"
            )),
            _ => Ok(()),
        }
    }
}

fn check_listeners(config: &Config) -> Result<(), ConfigError> {
    // The file may turn out to name no users when the node starts.
    let has_file = !config.http_config.as_os_str().is_empty();
    config.check_logins(has_file).or_else(refuse)?;
    let mut listeners = vec![
        ("--http-address", config.http_address),
        ("--grpc-address", config.grpc_address),
        ("--remote-write.address", config.remote_write_address),
    ];
    listeners.extend(config.thanos_address.map(|address| ("--thanos.address", address)));
    for (at, (flag, address)) in listeners.iter().enumerate() {
        for (other_flag, other) in &listeners[..at] {
            if covers(*other, *address) || covers(*address, *other) {
                return refuse(format!(
                    "{other_flag} and {flag} are both {address}: give one another port"
                ));
            }
        }
    }
    Ok(())
}

/// Whether a listener on `wide` also receives the connections to `narrow`.
fn covers(wide: SocketAddr, narrow: SocketAddr) -> bool {
    let is_wildcard = wide.ip().is_unspecified() && (wide.is_ipv6() || narrow.is_ipv4());
    wide.port() != 0 && wide.port() == narrow.port() && (is_wildcard || wide == narrow)
}

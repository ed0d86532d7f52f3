//! The files that operators change while a node runs. A start, a reload and `config check` all read
//! them here.

use std::sync::Arc;
use std::time::Duration;

use config::Config;
use env::error::NodeError;
use env::{Clients, Env, LoadedFiles, PeerTls, Refusals, Reloader};
use read::local::shown_labels;
use read::sources::endpoints::file::EndpointsFile;
use ruler::alertmanagers::Configured;
use tenants::hashrings_file::HashringsFile;
use tenants::limits_file::Limits;
use tenants::otlp_file::OtlpFile;
use tenants::relabel_file::RelabelFile;
use tenants::rule_files::RuleFiles;
use tokio::signal::unix::Signal;
use tokio::sync::watch;

use super::changes;

const ALERTMANAGERS: &str = "alertmanagers";

struct Kind {
    /// The label `file` of metrics.
    name: &'static str,
    /// Reads it again, and returns whether to log `change`.
    reload: fn(&OperatorFiles) -> Result<bool, String>,
    change: &'static str,
}

/// The files of which the audit log names the changed keys: their kind, their text, and whether it
/// shows the values. An OTLP file may be a whole `prometheus.yml`, with its passwords.
type Compared = (&'static str, fn(&OperatorFiles) -> Option<String>, bool);

const COMPARED: [Compared; 4] = [
    ("users", |files| Some(files.clients.users.rights()), true),
    ("limits", |files| files.limits.text(), true),
    ("relabel", |files| files.limits.relabel_file().text(), true),
    ("otlp", |files| files.otlp.text(), false),
];

const KINDS: [Kind; 9] = [
    Kind {
        name: "secret",
        reload: |files| {
            let before = (files.tls.hash(), files.tls.certificate_ends_at());
            files.tls.reload()?;
            Ok(before != (files.tls.hash(), files.tls.certificate_ends_at()))
        },
        change: "the secrets or the certificate between nodes have changed",
    },
    Kind {
        name: "users",
        reload: |files| files.clients.reload(),
        change: "users or certificates of the HTTP ports have changed",
    },
    Kind {
        name: "limits",
        reload: |files| files.limits.reload(),
        change: "the limits of tenants have changed",
    },
    Kind {
        name: "relabel",
        reload: |files| files.limits.relabel_file().reload(),
        change: "the relabel rules for all tenants have changed",
    },
    Kind {
        name: "hashrings",
        reload: |files| files.hashrings.reload(),
        change: "the hashrings file has changed",
    },
    Kind { name: "otlp", reload: |files| files.otlp.reload(), change: "the OTLP file has changed" },
    Kind {
        name: "rules",
        reload: |files| files.rule_files.reload(),
        change: "the rule files have changed",
    },
    Kind {
        name: "endpoints",
        reload: |files| files.endpoints.reload(),
        change: "the endpoints or their credentials have changed",
    },
    Kind {
        name: ALERTMANAGERS,
        reload: |files| files.alertmanagers.reload(),
        change: "the files of the Alertmanagers have changed",
    },
];

/// Secrets, certificates, users, limits, routes, rules, endpoints and Alertmanagers.
pub struct OperatorFiles {
    tls: PeerTls,
    clients: Clients,
    pub limits: Arc<Limits>,
    hashrings: Arc<HashringsFile>,
    otlp: Arc<OtlpFile>,
    rule_files: Arc<RuleFiles>,
    pub(super) endpoints: Arc<EndpointsFile>,
    alertmanagers: Arc<Configured>,
    loaded: watch::Sender<LoadedFiles>,
}

impl OperatorFiles {
    /// Reads all files. Opens no connection and creates nothing.
    pub fn open(config: &Config) -> Result<OperatorFiles, String> {
        let tls = PeerTls::open(config.cluster.trust())?;
        let clients = Clients::open(&config.http_config, config.receive.tenant_certificate_field)?;
        config.check_logins(!clients.users.is_empty())?;
        let limits = Limits::open(&config.receive.limits_file)?;
        let limits = limits.deduplicating(&config.query.replica_labels)?;
        let tenant_label = &config.receive.tenant_label;
        let added = [tenant_label.clone(), format!("exported_{tenant_label}")];
        let limits = limits.showing(shown_labels(config).into_keys().chain(added).collect())?;
        let files = OperatorFiles {
            tls,
            clients,
            limits: Arc::new(limits.with_relabel_file(RelabelFile::open(config)?)),
            hashrings: Arc::new(HashringsFile::open(&config.receive)?),
            otlp: Arc::new(OtlpFile::open(&config.receive.otlp_file)?),
            rule_files: Arc::new(RuleFiles::open(config)?),
            endpoints: Arc::new(EndpointsFile::open(config)?),
            alertmanagers: Arc::new(Configured::open(&config.rules)?),
            loaded: watch::Sender::default(),
        };
        files.publish_hashes();
        Ok(files)
    }

    /// The production environment of a node that uses these files.
    pub(super) fn env(&self) -> Result<Env, NodeError> {
        let loaded = self.loaded.subscribe();
        Ok(Env {
            hashrings: self.hashrings.clone(),
            otlp: self.otlp.clone(),
            rule_files: self.rule_files.clone(),
            alertmanagers: self.alertmanagers.clone(),
            ..Env::production(&self.tls, &self.clients, self.limits.clone(), loaded)?
        })
    }

    /// What a running node refuses of the files that it could start with.
    pub fn refusals_at_start(&self) -> Refusals {
        self.refusals(|_| None)
    }

    /// Reads all files again. The last valid version of a refused file stays in effect.
    fn reload(&self) -> Refusals {
        let refusals = self.refusals(|kind| {
            let compared = COMPARED.iter().find(|(name, ..)| *name == kind.name);
            let before = compared.and_then(|(_, text, _)| text(self)).unwrap_or_default();
            let reloaded = (kind.reload)(self);
            if reloaded == Ok(true) {
                let changes = compared.map(|(_, text, shows_values)| {
                    changes::between(&before, &text(self).unwrap_or_default(), *shows_values)
                });
                tracing::info!(audit = true, changes, "{}", kind.change);
            }
            reloaded.err()
        });
        self.publish_hashes();
        refusals
    }

    fn refusals(&self, error_of: impl Fn(&Kind) -> Option<String>) -> Refusals {
        let mut refusals = Refusals::from_iter(KINDS.iter().map(|k| (k.name, error_of(k))));
        // A broken file of targets does not keep the other Alertmanagers from being loaded.
        let of_alertmanagers = refusals.entry(ALERTMANAGERS).or_default();
        if of_alertmanagers.is_none() {
            *of_alertmanagers = self.alertmanagers.target_file_error();
        }
        refusals
    }

    fn publish_hashes(&self) {
        let loaded = LoadedFiles::of(&self.tls, &self.clients, &self.limits)
            .with_routes(&self.hashrings)
            .with_otlp(&self.otlp)
            .with_endpoints(self.endpoints.text())
            .with_rules(&self.rule_files);
        self.loaded.send_replace(loaded);
    }

    /// Reloads after each interval, on SIGHUP and on request.
    pub(super) async fn keep_current(
        self: Arc<OperatorFiles>,
        mut reloader: Reloader,
        interval: Duration,
        mut hangup: Signal,
    ) {
        reloader.publish(self.refusals_at_start());
        loop {
            tokio::select! {
                () = tokio::time::sleep(interval) => {}
                Some(()) = hangup.recv() => tracing::info!("SIGHUP: reading the files again"),
                () = reloader.wait_request() => {}
            }
            // Thousands of rules take a while to parse.
            let files = self.clone();
            match tokio::task::spawn_blocking(move || files.reload()).await {
                Ok(refusals) => reloader.publish(refusals),
                Err(error) => reloader.fail(&error.to_string()),
            }
        }
    }
}

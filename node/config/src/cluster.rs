//! Settings about the other nodes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use cluster::options::SEEDS_MAX;
use cluster::state::NAME_BYTES_MAX;
use cluster::{Seed, Timings};

use super::Config;
use super::error::{ConfigError, refuse};
use super::table::DefaultValue::{Computed, Text, Unset};
use super::table::{Kind, Section, Setting, Surroundings};
use super::value::{duration, duration_text, host_port, name, path, path_text, seeds, within};

/// Most nodes that a cluster can be founded with.
const NODES_MAX: usize = 1000;
/// Shortest silence after which a disk may count as lost.
const REPLACE_AFTER_MIN: Duration = Duration::from_secs(10);
/// Longest election timeout: an election must end within a lease.
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(4);

/// Whom a node trusts as another one of its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum PeerTrust {
    /// Nobody: the node is alone.
    #[default]
    Nobody,
    /// Nodes with the same secret, which is in this file.
    Secret(PathBuf),
    /// Nodes with certificates of the operator's own PKI.
    Pki(PeerPki),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerPki {
    /// The node's certificate, with those that lead to the CA.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The CA of all nodes.
    pub client_ca: PathBuf,
    /// The name that all certificates carry.
    pub name: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// gRPC addresses (`host:port`) of nodes to look for a cluster at. Without any, the node founds
    /// its own.
    pub seeds: Vec<String>,
    /// Number of nodes that must have found each other before they found a cluster; more than half
    /// of the seeds.
    pub bootstrap_expect: Option<usize>,
    /// gRPC address (`host:port`) that the other nodes dial. Port 0 stands for the port that the
    /// gRPC listener got.
    pub advertise_address: String,
    /// A node that has been silent for this long is lost, although no other one has its name.
    pub replace_after: Duration,
    /// Silence of the leader after which a node may start an election.
    pub election_timeout: Duration,
    /// The secret that all nodes share; empty for none.
    pub secret_file: PathBuf,
    /// Certificates in place of the secret; its fields are empty for none.
    pub pki: PeerPki,
    /// Entries of Raft's log between two snapshots. Not a flag: only the simulator changes it.
    pub snapshot_entries: u64,
}

impl Default for ClusterConfig {
    fn default() -> ClusterConfig {
        ClusterConfig {
            seeds: Vec::new(),
            bootstrap_expect: None,
            advertise_address: String::new(),
            replace_after: Timings::default().replace_after,
            election_timeout: Timings::default().election_min,
            secret_file: PathBuf::new(),
            pki: PeerPki::default(),
            snapshot_entries: cluster::options::SNAPSHOT_ENTRIES,
        }
    }
}

impl ClusterConfig {
    pub fn trust(&self) -> PeerTrust {
        match (self.secret_file.as_os_str().is_empty(), self.pki == PeerPki::default()) {
            (false, _) => PeerTrust::Secret(self.secret_file.clone()),
            (true, false) => PeerTrust::Pki(self.pki.clone()),
            (true, true) => PeerTrust::Nobody,
        }
    }
}

pub(super) const CLUSTER: Section = Section {
    heading: "Cluster",
    check,
    settings: &[
        Setting {
            name: "cluster.seeds",
            kind: Kind::HostPorts,
            default: Unset,
            example: "granary-0:10901,granary-1:10901,granary-2:10901",
            help: "gRPC addresses through which the node finds the cluster.",
            more: "Use the same list on every node, including the node's own address. Without \
                seeds, the node forms its own cluster. A node that joins an existing cluster \
                can use DNS discovery: dns+HOST:PORT, dnssrv+SERVICE or dnssrvnoa+SERVICE.",
            hidden: false,
            set: |config, values| values.put_list(&mut config.cluster.seeds, seeds),
            get: |config| config.cluster.seeds.clone(),
        },
        Setting {
            name: "cluster.bootstrap-expect",
            kind: Kind::Count,
            default: Unset,
            example: "3",
            help: "Bootstrap the cluster once this many nodes have joined.",
            more: "It must be more than half of the seeds, so that they cannot form two clusters. \
                A cluster that began as a single node serves only once it has had this many.",
            hidden: false,
            set: |config, values| {
                values.put(&mut config.cluster.bootstrap_expect, |text| {
                    within(text, 1, NODES_MAX).map(Some)
                })
            },
            get: |config| config.cluster.bootstrap_expect.iter().map(usize::to_string).collect(),
        },
        Setting {
            name: "cluster.advertise-address",
            kind: Kind::HostPort,
            default: Computed("--grpc-address", advertise_grpc_address),
            example: "granary-0.granary:10901",
            help: "gRPC address at which other nodes reach this node.",
            more: "Required if --grpc-address listens on all interfaces.",
            hidden: false,
            set: |config, values| values.put(&mut config.cluster.advertise_address, host_port),
            get: |config| vec![config.cluster.advertise_address.clone()],
        },
        Setting {
            name: "cluster.secret-file",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/secret",
            help: "File with the secret that all nodes share.",
            more: "Generate it with `openssl rand -hex 32`. Nodes connect over TLS, and only to \
                nodes with this secret. To rotate it without downtime, use two lines: the node \
                presents the first and trusts both.",
            hidden: false,
            set: |config, values| values.put(&mut config.cluster.secret_file, path),
            get: |config| path_text(&config.cluster.secret_file),
        },
        Setting {
            name: "grpc-server-tls-cert",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/node.crt",
            help: "TLS certificate for traffic between nodes, instead of a secret.",
            more: "All nodes then need certificates from one CA that contain the same server name.",
            hidden: false,
            set: |config, values| values.put(&mut config.cluster.pki.certificate, path),
            get: |config| path_text(&config.cluster.pki.certificate),
        },
        Setting {
            name: "grpc-server-tls-key",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/node.key",
            help: "Private key for --grpc-server-tls-cert.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.cluster.pki.key, path),
            get: |config| path_text(&config.cluster.pki.key),
        },
        Setting {
            name: "grpc-server-tls-client-ca",
            kind: Kind::Path,
            default: Unset,
            example: "/etc/granary/ca.crt",
            help: "CA that signed the certificates of all nodes.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.cluster.pki.client_ca, path),
            get: |config| path_text(&config.cluster.pki.client_ca),
        },
        Setting {
            name: "remote-write.client-server-name",
            kind: Kind::Text,
            default: Unset,
            example: "granary.example.org",
            help: "Server name that the certificates of all nodes contain.",
            more: "",
            hidden: false,
            set: |config, values| values.put(&mut config.cluster.pki.name, name),
            get: |config| {
                Some(config.cluster.pki.name.clone())
                    .into_iter()
                    .filter(|name| !name.is_empty())
                    .collect()
            },
        },
        Setting {
            name: "cluster.replace-after",
            kind: Kind::Duration,
            default: Text("10m"),
            example: "30m",
            help: "Treat a node as lost after it has been down this long.",
            more: "The other nodes then upload their data and continue without it. A replacement \
                node with the same name does not wait for this. At least 10s.",
            hidden: false,
            set: |config, values| values.put(&mut config.cluster.replace_after, duration),
            get: |config| vec![duration_text(config.cluster.replace_after)],
        },
        Setting {
            name: "cluster.election-timeout",
            kind: Kind::Duration,
            default: Text("1s"),
            example: "4s",
            help: "Elect a new leader after the leader has been unreachable this long.",
            more: "From 1s to 4s. A round trip between two nodes plus an fsync must take less than \
                3/16 of this: 187ms by default, and 750ms at most. Raise it on all nodes if \
                they are far apart or have slow disks.",
            hidden: false,
            set: |config, values| values.put(&mut config.cluster.election_timeout, duration),
            get: |config| vec![duration_text(config.cluster.election_timeout)],
        },
    ],
};

fn check(config: &Config) -> Result<(), ConfigError> {
    let replace_after = config.cluster.replace_after;
    if replace_after < REPLACE_AFTER_MIN {
        return refuse(format!(
            "--cluster.replace-after={} would take a restart for a lost disk: set it to 10s or \
             more",
            duration_text(replace_after)
        ));
    }
    let election_timeout = config.cluster.election_timeout;
    if !(Timings::default().election_min..=ELECTION_TIMEOUT_MAX).contains(&election_timeout) {
        let given = duration_text(election_timeout);
        return refuse(format!("--cluster.election-timeout={given} is not between 1s and 4s"));
    }
    check_trust(&config.cluster)?;
    check_bootstrap(&config.cluster)?;
    check_advertised(&config.cluster)
}

/// Nodes always prove to each other that they belong together.
fn check_trust(cluster: &ClusterConfig) -> Result<(), ConfigError> {
    let PeerPki { certificate, key, client_ca, name } = &cluster.pki;
    let parts = [
        ("--grpc-server-tls-cert", !certificate.as_os_str().is_empty()),
        ("--grpc-server-tls-key", !key.as_os_str().is_empty()),
        ("--grpc-server-tls-client-ca", !client_ca.as_os_str().is_empty()),
        ("--remote-write.client-server-name", !name.is_empty()),
    ];
    let given = parts.iter().find(|(_, is_given)| *is_given);
    let missing = parts.iter().find(|(_, is_given)| !is_given);
    match (cluster.trust(), given, missing) {
        (PeerTrust::Secret(_), Some((flag, _)), _) => {
            refuse(format!("--cluster.secret-file and {flag} exclude each other: leave one out"))
        }
        (PeerTrust::Pki(_), Some((given, _)), Some((missing, _))) => {
            refuse(format!("{given} needs {missing}, too"))
        }
        (PeerTrust::Nobody, ..) if !cluster.seeds.is_empty() => refuse(
            "--cluster.seeds needs a secret that all nodes share: make one with `openssl rand -hex \
             32 > secret`, and name the file in --cluster.secret-file on all nodes",
        ),
        _ => Ok(()),
    }
}

fn check_bootstrap(cluster: &ClusterConfig) -> Result<(), ConfigError> {
    let seeds = &cluster.seeds;
    let distinct: BTreeSet<&String> = seeds.iter().collect();
    if distinct.len() < seeds.len() {
        return refuse("--cluster.seeds names an address twice: name every node once");
    }
    if seeds.len() > SEEDS_MAX {
        return refuse(format!("--cluster.seeds has {} entries, at most {SEEDS_MAX}", seeds.len()));
    }
    let Some(expect) = cluster.bootstrap_expect else {
        return Ok(());
    };
    if seeds.is_empty() {
        return refuse(format!(
            "--cluster.bootstrap-expect={expect} needs to know the nodes: set \
             --cluster.seeds=HOST:PORT,... to the gRPC addresses of all of them"
        ));
    }
    Seed::check_founding(seeds).or_else(refuse)?;
    if expect <= seeds.len() / 2 {
        return refuse(format!(
            "--cluster.bootstrap-expect={expect} of {} seeds could found two clusters: set it to \
             {} or more, more than half of --cluster.seeds",
            seeds.len(),
            seeds.len() / 2 + 1
        ));
    }
    // The seeds need not name this node.
    if expect > seeds.len() + 1 {
        return refuse(format!(
            "--cluster.bootstrap-expect={expect} waits for more nodes than the {} of \
             --cluster.seeds: name all of them there",
            seeds.len()
        ));
    }
    Ok(())
}

/// A node that others know by a loopback address cannot be in a cluster with another host.
fn check_advertised(cluster: &ClusterConfig) -> Result<(), ConfigError> {
    let own = &cluster.advertise_address;
    if own.len() > NAME_BYTES_MAX {
        return refuse(format!(
            "--cluster.advertise-address has {} bytes, at most {NAME_BYTES_MAX}",
            own.len()
        ));
    }
    if is_loopback(own) != Some(true) {
        return Ok(());
    }
    match cluster.seeds.iter().find(|seed| is_loopback(seed) == Some(false)) {
        None => Ok(()),
        Some(seed) => refuse(format!(
            "the seed {seed} is on another host, where nobody can dial {own}: set --grpc-address \
             and --cluster.advertise-address to an address of this host"
        )),
    }
}

/// `None` if the host is given by its name.
fn is_loopback(address: &str) -> Option<bool> {
    address.parse::<SocketAddr>().ok().map(|address| address.ip().is_loopback())
}

fn advertise_grpc_address(config: &mut Config, _: &Surroundings<'_>) -> Result<(), ConfigError> {
    let address = config.grpc_address;
    if address.ip().is_unspecified() {
        return refuse(format!(
            "--grpc-address={address} is every interface, which other nodes cannot dial: set \
             --cluster.advertise-address=HOST:{} to the address of this host",
            address.port()
        ));
    }
    config.cluster.advertise_address = address.to_string();
    Ok(())
}

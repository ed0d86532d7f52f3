//! The labels of the node's metrics.

use prometheus_client::encoding::EncodeLabelSet;

/// Labels of a counted HTTP request.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct RequestLabels {
    /// The kind of request: `receive`, `query`, ...
    pub handler: &'static str,
    /// Status code of the response.
    pub code: u16,
}

/// Labels of a refused write request.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct CodeLabels {
    /// Status code of the response.
    pub code: u16,
}

/// Labels of a kind of HTTP request.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct HandlerLabels {
    /// As in [`RequestLabels`].
    pub handler: &'static str,
}

/// Labels of what a write had beside its samples.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct KindLabels {
    /// `exemplar`, `metadata`.
    pub kind: &'static str,
}

/// Labels of a counted attempt.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct ResultLabels {
    /// `durable`, `unavailable`, `success`, `failure`.
    pub result: &'static str,
}

/// Labels of an issuer of tokens.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct IssuerLabels {
    /// Its name in the users file.
    pub issuer: String,
}

/// Another store that queries read.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct EndpointLabels {
    /// Its address.
    pub endpoint: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct JobLabels {
    /// `compact`, `grow`, `downsample`, `mark`, `unmark`, `delete`, `clean`, `disk`.
    pub kind: &'static str,
    /// `success`, `failure`.
    pub result: &'static str,
}

/// Labels of a request to the bucket.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct BucketRequestLabels {
    /// `get`, `head`, `put`, `list`, `delete`.
    pub operation: &'static str,
    /// `success`, `failure`.
    pub result: &'static str,
}

/// Labels of a hashring.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct RingLabels {
    /// Its name.
    pub hashring: String,
}

/// Labels of the replicas of a hashring.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct ReplicaLabels {
    /// Name of the hashring.
    pub hashring: String,
    /// `joining`, `active`, `leaving`, `lost`.
    pub state: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct TenantLabels {
    /// Its name, or `<other>`.
    pub tenant: String,
}

/// Labels of counted members.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct LiveLabels {
    /// Whether the leader hears them.
    pub live: bool,
}

/// Labels of another node.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct PeerLabels {
    /// Its name.
    pub peer: String,
}

/// Labels of a kind of file that all nodes need alike.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct FileLabels {
    /// `users`, `limits`, `secret`.
    pub file: String,
}

/// Labels of a port with TLS.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct ListenerLabels {
    /// `http` for both HTTP ports, `grpc`.
    pub listener: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct ActorLabels {
    /// `ingest`, `replication`, `compaction`, `upload`.
    pub actor: &'static str,
}

/// Labels of a worker of an actor.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct WorkerLabels {
    /// `cut`, `retention`, `listing`, ...
    pub worker: &'static str,
}

/// Labels of an evaluation of a rule group.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct EvaluationLabels {
    /// As in [`TenantLabels`].
    pub tenant: String,
    /// `ok`, `late`, `failed`, `skipped`.
    pub result: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct AlertmanagerLabels {
    /// Its URL.
    pub alertmanager: String,
}

//! The flags of `granary import`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, ValueEnum};

use crate::arguments::{LoginFlag, NodeFlags, example};
use crate::bucket::BucketFlag;
use crate::correction::CorrectionFlags;
use crate::times;

/// Import the history of Prometheus, Mimir, Cortex or VictoriaMetrics
#[derive(Args)]
#[command(long_about = "\
    Import the history of Prometheus, Mimir, Cortex or VictoriaMetrics.\n\n\
    The source can keep running. A second run with the same tenant and labels\n\
    uploads only what is missing from the bucket.")]
#[command(mut_arg("replace", |replace| replace
    .help("Replace the stored samples of --match from --start to --end")
    .requires_all(["selectors", "start", "end", "node"])))]
#[command(group = ArgGroup::new("narrowed").args(["from", "replace"]).multiple(true))]
#[command(mut_args = times::explain, after_long_help = example(
    "  granary import --objstore.config-file=bucket.yml --tenant=team-a \\\n    \
     --label=cluster=eu /var/lib/prometheus/data\n  \
     granary import --objstore.config-file=bucket.yml --from=mimir mimir-bucket.yml"
))]
pub(crate) struct ImportFlags {
    /// Prometheus data directory, snapshot or block; text or gzip file; - for stdin
    #[arg(value_name = "PATH", required = true)]
    pub paths: Vec<PathBuf>,
    /// PATH is a bucket file or directory; for VictoriaMetrics, a URL or an export
    #[arg(long, value_name = "SYSTEM")]
    pub from: Option<SourceSystem>,
    #[command(flatten)]
    pub bucket: BucketFlag,
    /// Target tenant [default with --from: each tenant of the source]
    #[arg(long, value_name = "NAME", required_unless_present = "from")]
    pub tenant: Option<String>,
    /// Only this tenant or account, optionally with a new name; repeatable
    #[arg(long, value_name = "OLD[=NEW]", requires = "from")]
    pub source_tenant: Vec<String>,
    /// First time; blocks are imported whole
    #[arg(long, value_name = "TIME", requires = "narrowed")]
    pub start: Option<String>,
    /// End of the times [default: now]
    #[arg(long, value_name = "TIME", requires = "narrowed")]
    pub end: Option<String>,
    /// Only these series of a running VictoriaMetrics, or to replace; repeatable
    #[arg(long = "match", value_name = "SELECTOR", requires = "narrowed")]
    pub selectors: Vec<String>,
    /// Also read the days or blocks that an earlier run has imported
    #[arg(long, requires = "from")]
    pub reread: bool,
    /// Credentials for VictoriaMetrics, in promtool's format
    #[arg(long = "source.http.config.file", value_name = "PATH", requires = "from")]
    pub source_login_file: Option<String>,
    /// Also import results of times for which the cluster evaluates the same rules
    #[arg(long)]
    pub keep_rule_results: bool,
    /// Only show the tenants, times and bytes that would be imported
    #[arg(long)]
    pub dry_run: bool,
    /// A label for all series that lack it; may be given again
    #[arg(long, value_name = "NAME=VALUE")]
    pub label: Vec<String>,
    /// External label of Thanos blocks to drop; repeatable
    #[arg(long, value_name = "LABEL")]
    pub without_label: Vec<String>,
    /// The cluster's tenant label [default: that of --node, else tenant_id]
    #[arg(long = "receive.tenant-label-name", env = "GRANARY_RECEIVE_TENANT_LABEL_NAME")]
    #[arg(value_name = "LABEL")]
    pub tenant_label: Option<String>,
    /// Unit of the timestamps in a file [default: detected]
    #[arg(long, value_name = "UNIT")]
    pub timestamp_unit: Option<TimestampUnit>,
    /// Unix time for samples in a file that have no timestamp
    #[arg(long, value_name = "SECONDS")]
    pub default_timestamp: Option<u32>,
    /// Where samples are sorted and blocks are relabeled [default: $TMPDIR, else /tmp]
    #[arg(long, value_name = "PATH")]
    pub tmp_dir: Option<PathBuf>,
    /// Node to check the bucket, retention and rules against
    #[arg(long, value_name = "URL")]
    node: Option<String>,
    #[command(flatten)]
    login: LoginFlag,
    #[command(flatten)]
    pub correction: CorrectionFlags,
}

impl ImportFlags {
    pub(super) fn node(&self) -> Option<NodeFlags> {
        Some(NodeFlags { node: self.node.clone()?, login: self.login.clone() })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "lower")]
pub(crate) enum SourceSystem {
    Mimir,
    Cortex,
    VictoriaMetrics,
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum TimestampUnit {
    S,
    Ms,
    Us,
    Ns,
}

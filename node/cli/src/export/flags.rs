//! The flags of `granary export`.

use std::path::PathBuf;

use clap::{Args, value_parser};

use crate::arguments::{NodeFlags, example, first_given};
use crate::times;

const CONCURRENCY: u32 = 16;
const REQUEST_SAMPLES: u32 = 10_000;

/// Write a tenant's samples as Prometheus blocks or OpenMetrics, or send them
#[derive(Args)]
#[command(long_about = "\
    Write a tenant's samples as Prometheus blocks or OpenMetrics, or send them.\n\n\
    It fails rather than leave anything out, unless a flag allows that. A second run\n\
    goes on where the first one stopped.")]
#[command(mut_args = times::explain, after_long_help = example(
    "  granary export --tenant=team-a ./team-a\n  \
     granary export --tenant=team-a --start=-30d http://victoria:8428/api/v1/write"
))]
pub(crate) struct ExportFlags {
    /// Directory for blocks, file or - for OpenMetrics, or URL for remote write
    pub target: String,
    /// Tenant
    #[arg(long, value_name = "NAME")]
    pub tenant: String,
    /// What is written [default: remote-write for a URL, else blocks]
    #[arg(long, value_parser = ["blocks", "openmetrics", "remote-write"])]
    pub format: Option<String>,
    /// Only these series; repeatable
    #[arg(long = "match", value_name = "SELECTOR")]
    pub selectors: Vec<String>,
    /// First time [default: all]
    #[arg(long, value_name = "TIME")]
    pub start: Option<String>,
    /// End of the times, exclusive [default: now]
    #[arg(long, value_name = "TIME")]
    pub end: Option<String>,
    /// Export each server of an HA pair with its replica label
    #[arg(long)]
    pub keep_replicas: bool,
    /// Go on if nodes or blocks are missing, or a restore is due
    #[arg(long)]
    pub allow_incomplete: bool,
    /// Export the mean of each window where raw samples are gone
    #[arg(long)]
    pub allow_downsampled: bool,
    /// Go on if the servers of an HA pair disagree on a counter
    #[arg(long)]
    pub allow_false_resets: bool,
    /// Leave out stale markers, which OpenMetrics cannot hold
    #[arg(long)]
    pub drop_stale_markers: bool,
    /// Leave out native histograms
    #[arg(long)]
    pub drop_native_histograms: bool,
    /// Confirm that the receiver stores native histograms
    #[arg(long, conflicts_with = "drop_native_histograms")]
    pub send_native_histograms: bool,
    /// Count the samples that the receiver refuses, and send the others
    #[arg(long)]
    pub keep_going: bool,
    /// Count accepted samples as stored, even if the receiver may drop them
    #[arg(long)]
    pub trust_receiver: bool,
    /// Most requests at a time, for remote write
    #[arg(long, value_name = "REQUESTS", default_value_t = CONCURRENCY)]
    #[arg(value_parser = value_parser!(u32).range(1..=256))]
    pub concurrency: u32,
    /// Most samples in a request, for remote write
    #[arg(long, value_name = "SAMPLES", default_value_t = REQUEST_SAMPLES)]
    #[arg(value_parser = value_parser!(u32).range(1..=100_000))]
    pub request_samples: u32,
    /// Tenant header for remote write
    #[arg(long, value_name = "NAME")]
    pub target_tenant: Option<String>,
    /// Credentials for remote write, in promtool's format
    #[arg(long = "target.http.config.file", value_name = "PATH")]
    pub target_login_file: Option<String>,
    /// Records the progress [default: beside the output, or ./TENANT.export.json]
    #[arg(long, value_name = "PATH")]
    pub state_file: Option<PathBuf>,
    #[command(flatten)]
    pub node: NodeFlags,
}

impl ExportFlags {
    /// A given flag that applies only to remote write.
    pub(super) fn of_remote_write(&self) -> Option<&'static str> {
        first_given(&[
            ("send-native-histograms", self.send_native_histograms),
            ("target-tenant", self.target_tenant.is_some()),
            ("target.http.config.file", self.target_login_file.is_some()),
            ("keep-going", self.keep_going),
            ("trust-receiver", self.trust_receiver),
            ("concurrency", self.concurrency != CONCURRENCY),
            ("request-samples", self.request_samples != REQUEST_SAMPLES),
        ])
    }

    /// A given flag that leaves out samples. Blocks take whole chunks.
    pub(super) fn of_samples(&self) -> Option<&'static str> {
        first_given(&[
            ("drop-stale-markers", self.drop_stale_markers),
            ("drop-native-histograms", self.drop_native_histograms),
        ])
    }

    /// What a later run must repeat. The other flags may change, to get past an error.
    pub(super) fn to_repeat(&self) -> Vec<String> {
        let mut all = vec![format!("--tenant={}", self.tenant)];
        all.extend(self.selectors.iter().map(|selector| format!("--match={selector}")));
        for (name, value) in [
            ("start", &self.start),
            ("end", &self.end),
            ("format", &self.format),
            ("target-tenant", &self.target_tenant),
        ] {
            all.extend(value.iter().map(|value| format!("--{name}={value}")));
        }
        all.extend(self.keep_replicas.then(|| "--keep-replicas".to_owned()));
        all
    }
}

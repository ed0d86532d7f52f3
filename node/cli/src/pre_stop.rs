//! `granary pre-stop`: a pod that is scaled away drains its node.
//!
//! SIGTERM does not tell a restart from a scale-down. The StatefulSet does: its `replicas` changes
//! before its pods are deleted.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use api::responses::ring::Rings;
use api::responses::status::NodeStatus;
use clap::Args;
use client::kubernetes::{Pod, SERVICE_ACCOUNT};
use config::value::duration;
use config::{LogConfig, LogFormat, LogLevel};
use serde::de::IgnoredAny;

use super::CliError;
use super::admin::Question;
use super::arguments::{NodeFlags, example};

/// Pause between two looks. A removed node serves nothing, so the pod should end soon after.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Pause after an error. A new leader, or a node that restarts, may end it.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Errors in a row until it gives up.
const ERRORS_MAX: u32 = 60;

/// Drain this pod's node on scale-down; for the preStop hook of a StatefulSet
#[derive(Args)]
#[command(mut_arg("node", |node| node.help("HTTP address of this pod's node")))]
#[command(after_long_help = example(
    "  granary pre-stop --http.config.file=/etc/granary/login.yml"
))]
pub(super) struct PreStopFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// Name of this pod [default: $POD_NAME, else $HOSTNAME]
    #[arg(long, value_name = "NAME")]
    pod: Option<String>,
    /// How long to wait for Services to stop sending requests to the pod
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    delay: String,
    #[arg(long, hide = true, default_value = SERVICE_ACCOUNT)]
    service_account: PathBuf,
}

enum Drain {
    UnderWay,
    Done,
    /// Without a bucket it would last until the node's samples have expired.
    Cancelled,
}

pub(super) fn run(flags: &PreStopFlags) -> Result<String, CliError> {
    drain_if_scaled_away(flags).inspect_err(|error| {
        if open_log_of_node().is_some() {
            tracing::error!(%error, "the preStop hook has failed");
        }
    })
}

/// Logs to the container's output, if its first process is the node. The hook's own output reaches
/// only the log of the kubelet.
fn open_log_of_node() -> Option<()> {
    let program = std::fs::read_link("/proc/1/exe").ok()?;
    std::env::current_exe().ok().filter(|own| *own == program)?;
    let flags = String::from_utf8(std::fs::read("/proc/1/cmdline").ok()?).ok()?;
    let is_json = flags.replace('\0', "=").contains("--log.format=json")
        || std::env::var("GRANARY_LOG_FORMAT").is_ok_and(|format| format == "json");
    let format = if is_json { LogFormat::Json } else { LogFormat::Logfmt };
    let output = File::options().append(true).open("/proc/1/fd/2").ok()?;
    telemetry::logs::start_with(&LogConfig { level: LogLevel::Error, format }, output).then_some(())
}

fn drain_if_scaled_away(flags: &PreStopFlags) -> Result<String, CliError> {
    let PreStopFlags { node, pod, delay, service_account: account } = flags;
    let pod = pod_of(pod.clone())?;
    let delay =
        duration(delay).map_err(|why| CliError::Usage(format!("--delay: {delay:?} {why}")))?;
    let runtime = super::runtime()?;
    // Requests still arrive for a moment after the pod has left its Services.
    let (replicas, ()) =
        runtime.block_on(async { tokio::join!(pod.replicas(account), tokio::time::sleep(delay)) });
    let name = &pod.stateful_set;
    let replicas = replicas.map_err(|error| {
        CliError::Failed(format!("no drain, since the replicas of {name} are unknown: {error}"))
    })?;
    if !pod.is_scaled_away(replicas) {
        return Ok(format!("no drain: {name} has {replicas} replicas\n"));
    }
    drain(node).map_err(|why| {
        CliError::Failed(format!(
            "the node stops without a drain, so answers may lack its samples until you scale \
             {name} up again: {why}"
        ))
    })?;
    Ok("the node is removed, and no sample is missing without it\n".to_owned())
}

fn pod_of(given: Option<String>) -> Result<Pod, CliError> {
    let of_variables = ["POD_NAME", "HOSTNAME"].iter().find_map(|name| std::env::var(name).ok());
    let name = given.or(of_variables).unwrap_or_default();
    Pod::of_name(&name).ok_or_else(|| {
        CliError::Usage(format!("--pod: {name:?} is no pod of a StatefulSet, such as granary-3"))
    })
}

/// The pod's grace period is the time limit.
fn drain(node: &NodeFlags) -> Result<(), String> {
    let mut errors = 0;
    loop {
        match advance(node) {
            Ok(Drain::Done) => return Ok(()),
            Ok(Drain::Cancelled) => return Err("the cluster has no bucket".to_owned()),
            Ok(Drain::UnderWay) => errors = 0,
            Err(CliError::Usage(text)) => return Err(text),
            Err(error) if errors == ERRORS_MAX => return Err(error.to_string()),
            Err(_) => errors += 1,
        }
        std::thread::sleep(if errors == 0 { LOOK_EVERY } else { RETRY_PAUSE });
    }
}

/// Looks at the node, and starts its drain unless that is under way.
fn advance(node: &NodeFlags) -> Result<Drain, CliError> {
    let rings: Rings = Question::get(node, &["ring"])?.answer_of()?;
    if rings.has_left {
        return Ok(Drain::Done);
    }
    let own = rings.node.as_str();
    let mut replicas = rings.hashrings.iter().flat_map(|ring| &ring.nodes);
    if replicas.any(|it| it.id == rings.node && it.removal_ms.is_some()) {
        Question::post(node, &["nodes", own, "undrain"])?.answer_of::<IgnoredAny>()?;
        return Ok(Drain::Cancelled);
    }
    let status: NodeStatus = Question::get(node, &["status"])?.answer_of()?;
    let member = status.cluster.members.iter().find(|member| member.id == rings.node);
    if member.is_some_and(|member| member.state != "leaving") {
        Question::post(node, &["nodes", own, "drain"])?.answer_of::<IgnoredAny>()?;
    }
    Ok(Drain::UnderWay)
}

//! `granary cluster ...`.

use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Subcommand;
use cluster::Survivor;
use cluster::kv::SledStore;
use journal::Blocking;
use journal::files::OsFiles;
use proto::ClusterId;
use run::process::{Owner, lock_directory};

use super::CliError;
use super::admin::Question;
use super::arguments::{AdminFlags, example};

const RECOVER: &str = "  granary cluster recover --tsdb.path=/var/lib/granary";

/// Recover a cluster that has lost its majority or all of its disks
#[derive(Subcommand)]
#[command(after_long_help = example(RECOVER))]
pub(super) enum ClusterCommand {
    /// Recover from one surviving node after most voters are permanently lost
    #[command(long_about = "\
        Recover from one surviving node after most voters are permanently lost.\n\n\
        Without a quorum, all writes and queries fail.\n\
        This makes one node the only voter of a new cluster with the old\n\
        members and hashrings. Stop the node first, and run this on its machine.")]
    #[command(after_long_help = example(RECOVER))]
    Recover {
        /// Data directory of the node
        #[arg(long = "tsdb.path")]
        path: PathBuf,
        /// Skip confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Rebuild a cluster whose disks are all lost from its bucket
    #[command(long_about = "\
        Rebuild a cluster whose disks are all lost from its bucket.\n\n\
        Start new nodes with the same flags and bucket first. They take over the history,\n\
        rules, routes, deletions and bucket settings, and the command lists what is missing.")]
    #[command(after_long_help = example(
        "  granary cluster restore 0123456789abcdef0123456789abcdef"
    ))]
    Restore {
        #[command(flatten)]
        admin: AdminFlags,
        /// ID of the lost cluster; omit it to list the candidates
        cluster: Option<String>,
        /// Continue if the lost cluster ran in the last minutes, or if its backup is damaged
        #[arg(long)]
        force: bool,
    },
}

pub(super) fn text_of(command: ClusterCommand) -> Result<String, CliError> {
    match command {
        ClusterCommand::Recover { path, yes } => recover(&path, yes),
        ClusterCommand::Restore { admin, cluster, force } => {
            Question::post(&admin, &["cluster", "restore"])?
                .with_all("from", cluster)
                .with_all("force", force.then_some("true"))
                .ask(admin.output, super::restore::report)
        }
    }
}

fn recover(path: &Path, yes: bool) -> Result<String, CliError> {
    if !path.join("cluster").is_dir() {
        return Err(CliError::Usage(format!("{} is no data directory of a node", path.display())));
    }
    // Under `sudo`, the new files must belong to the node's user.
    if let Some(owner) = Owner::of_data_directory(path)
        && !owner.try_assume(path)
    {
        eprintln!("warning: {}", owner.warning(path));
    }
    let _lock = lock_directory(path).map_err(failed)?;
    let dir = path.join("cluster");
    let kv = SledStore::open(&dir.join("state")).map_err(failed)?;
    let survivor = Survivor::open(Arc::new(OsFiles), &dir, &kv, Blocking::inline());
    let survivor = survivor.map_err(failed)?;
    let node = survivor.node_id();
    let (term, index) = survivor.last_entry();
    eprintln!(
        "The last entry of node {node} is {index} of term {term}. Use the survivor with the highest \
         one, and only if\nmost voters are gone for good."
    );
    if survivor.is_damaged() {
        eprintln!("Its log is damaged and has lost entries: use another survivor if there is one.");
    }
    if !yes && !is_confirmed()? {
        return Err(CliError::Failed("nothing was changed".to_owned()));
    }
    let recovered = super::runtime()?.block_on(survivor.recover(ClusterId(rand::random())));
    let cluster = recovered.map_err(failed)?;
    Ok(format!(
        "node {node} goes on as cluster {cluster}. Start it, then the other survivors: they find it \
         by\n--cluster.seeds. Then remove those that are gone: granary ring remove NODE...\n"
    ))
}

pub(super) fn is_confirmed() -> Result<bool, CliError> {
    eprint!("Continue? (yes/no) ");
    std::io::stderr().flush().map_err(failed)?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(failed)?;
    Ok(answer.trim() == "yes")
}

fn failed(error: impl Display) -> CliError {
    CliError::Failed(error.to_string())
}

//! `granary cluster ...`.

use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use clap::ArgMatches;
use cluster::Survivor;
use cluster::kv::SledStore;
use journal::Blocking;
use journal::files::OsFiles;
use proto::ClusterId;
use run::process::{Owner, lock_directory};

use super::CliError;

/// Makes the node of a data directory the only voter of a new cluster with the old agreed state.
pub(super) fn recover(arguments: &ArgMatches) -> Result<String, CliError> {
    let path = arguments.get_one::<String>("tsdb.path").map(String::as_str).unwrap_or_default();
    let path = Path::new(path);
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
    if !arguments.get_flag("yes") && !is_confirmed()? {
        return Err(CliError::Failed("nothing was changed".to_owned()));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let recovered = runtime.map_err(failed)?.block_on(survivor.recover(ClusterId(rand::random())));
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

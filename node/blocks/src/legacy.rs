//! What earlier releases have left in a data directory.

use config::Config;
use env::Env;
use env::error::NodeError;
use ulid::Ulid;

/// Earlier builds used a bucket in the data directory if none was configured. It may have the only
/// copy of blocks past their retention, so the node must not start without it.
pub(crate) fn refuse_former_bucket(config: &Config, env: &Env) -> Result<(), NodeError> {
    let path = config.tsdb.path.join("bucket");
    // Most nodes do not have this directory.
    let entries = env.files.list(&path).unwrap_or_default();
    let blocks = entries.iter().filter(|entry| entry.name.parse::<Ulid>().is_ok()).count();
    if blocks == 0 {
        return Ok(());
    }
    let path = path.display();
    Err(NodeError::Config(format!(
        "{path} has {blocks} blocks that an earlier build put there, since no bucket was named. \
         Name it to go on reading them: \
         --objstore.config='{{type: FILESYSTEM, config: {{directory: {path}}}}}'. \
         In a cluster copy them into the bucket of all nodes first. Or move the directory away, \
         if nobody needs what is older than --tsdb.retention"
    )))
}

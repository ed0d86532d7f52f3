//! `--node.zone-from-kubernetes`: takes the zone from the label of the pod's machine.

use std::path::Path;

use client::kubernetes::{self, SERVICE_ACCOUNT};
use config::value::name_or_empty;
use config::{Config, read_file};

/// The last zone that was found, in the data directory.
const ZONE_FILE: &str = "zone";

/// Sets the node's zone, unless it has one or is not told to look.
pub(super) async fn resolve(config: &mut Config) -> Result<(), String> {
    let machine = &config.kubernetes_node;
    if machine.is_empty() || !config.node_zone.is_empty() {
        return Ok(());
    }
    let found = kubernetes::zone_of(Path::new(SERVICE_ACCOUNT), machine).await;
    let zone = found_or_saved(found, &config.tsdb.path);
    config.node_zone =
        zone.map_err(|why| format!("--node.zone-from-kubernetes={machine}: {why}"))?;
    Ok(())
}

/// A node must be able to restart while the API server is down, as it may be in a zone outage. It
/// must not start without its zone, which would make its hashring count nodes.
#[allow(clippy::disallowed_methods, reason = "this runs before the node has its seams")]
fn found_or_saved(found: Result<String, String>, data: &Path) -> Result<String, String> {
    let file = data.join(ZONE_FILE);
    match found.and_then(|zone| name_or_empty(&zone)) {
        // Rewriting the file on a full disk would leave it empty.
        Ok(zone) if read_file(&file).is_ok_and(|saved| saved == zone) => Ok(zone),
        Ok(zone) => {
            let saved = std::fs::create_dir_all(data).and_then(|()| std::fs::write(&file, &zone));
            if let Err(error) = saved {
                tracing::warn!(%error, "the next start needs the API server to find the zone");
            }
            Ok(zone)
        }
        Err(why) => {
            let saved = read_file(&file).ok().and_then(|zone| name_or_empty(zone.trim()).ok());
            let Some(zone) = saved.filter(|zone| !zone.is_empty()) else { return Err(why) };
            tracing::warn!(why, zone, "using the zone of the last start");
            Ok(zone)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_start_needs_the_api_server() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let down = || Err("it is down".to_owned());
        assert_eq!(found_or_saved(down(), &data), down());
        for zone in ["eu-1a", "eu-1b"] {
            assert_eq!(found_or_saved(Ok(zone.to_owned()), &data).unwrap(), zone);
            assert_eq!(found_or_saved(down(), &data).unwrap(), zone);
        }
    }
}

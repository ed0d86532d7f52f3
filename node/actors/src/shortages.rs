//! Replication's worker that tells the cluster what this machine has run out of, or lost.

use std::sync::Arc;
use std::time::Duration;

use cluster::Shortages;
use env::server::apps::HttpListener;

use super::Services;
use super::damage_repair::has_lasting_damage;
use super::periodic::{Passed, Periodic};

const CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct ShortagesActor {
    pub services: Services,
    pub listeners: [Arc<dyn HttpListener>; 2],
}

impl Periodic for ShortagesActor {
    type State = ();

    async fn pass(&self, _: &mut ()) -> Passed {
        let Services { cluster, head, metrics, .. } = &self.services;
        let mut shortages = Shortages {
            files: self.listeners.iter().any(|listener| listener.is_full()),
            ..Shortages::default()
        };
        // The journal also waits if it cannot open its next segment.
        shortages.disk = head.journal().is_out_of_space() && !shortages.files;
        shortages.samples = has_lasting_damage(&self.services);
        metrics.disk_full.set(shortages.disk.into());
        cluster.report_shortages(shortages);
        Ok(CHECK_EVERY)
    }
}

//! The health of each host: whether its node runs, and which faults touch it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::NodeId;
use ulid::Ulid;

use crate::host::Host;
use crate::nemesis::{Nemesis, Reach};

/// The health of a host. Times are true times in milliseconds.
#[derive(Clone, Debug, Default)]
pub struct HostHealth {
    /// Every node that ever ran on it.
    pub nodes: BTreeSet<NodeId>,
    /// Since when it has had no process.
    pub down_since_ms: Option<i64>,
    /// Since when no node has run on it.
    pub idle_since_ms: Option<i64>,
    /// Its blocks with damaged chunks.
    pub damaged_blocks: Vec<String>,
    /// Whether blocks were damaged since all its samples were last read.
    pub has_unread_damage: bool,
    /// Whether it has an old copy of its disk.
    pub has_old_disk: bool,
    /// Whether operations on its disk fail now.
    pub is_disk_failing: bool,
    /// Since when its node has run, and the number of its start.
    pub running_since: Option<(i64, u64)>,
    /// Since when no fault has been on it.
    pub calm_since_ms: Option<i64>,
    /// When a fault last took durable data from it.
    pub damaged_ms: Option<i64>,
    damages: usize,
    had_failing_disk: bool,
    /// Whether its node has taken a block for damaged since its disk first failed. A read error at
    /// the start is enough for that, and the cluster then counts the copy as lost.
    had_unreadable_block: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Health {
    /// By host.
    pub hosts: Vec<HostHealth>,
    /// Since when no fault has been on the bucket.
    pub bucket_calm_since_ms: Option<i64>,
    /// When blocks were last merged into one that lists lacked at first.
    pub unlisted_ms: BTreeMap<Ulid, i64>,
}

impl Health {
    /// Ends the calm of all that faults touch.
    pub fn disturb(&mut self, reach: &Reach) {
        self.bucket_calm_since_ms.take_if(|_| reach.bucket);
        for (index, health) in self.hosts.iter_mut().enumerate() {
            health.calm_since_ms.take_if(|_| reach.hosts.contains(&index));
        }
    }

    /// Updates the health of all hosts.
    pub fn update(&mut self, hosts: &[Arc<Host>], nemesis: &Nemesis, now_ms: i64) {
        let reach = nemesis.reach();
        let calm = !reach.bucket;
        self.bucket_calm_since_ms = calm.then(|| self.bucket_calm_since_ms.unwrap_or(now_ms));
        self.hosts.resize_with(hosts.len(), HostHealth::default);
        for (index, (host, health)) in hosts.iter().zip(&mut self.hosts).enumerate() {
            let calm = !reach.hosts.contains(&index);
            health.calm_since_ms = calm.then(|| health.calm_since_ms.unwrap_or(now_ms));
            let down = !host.has_process();
            health.down_since_ms = down.then(|| health.down_since_ms.unwrap_or(now_ms));
            let record = nemesis.host(index);
            health.has_old_disk = nemesis.is_outdated(index, host);
            health.is_disk_failing = nemesis.has_failing_disk(index);
            health.had_failing_disk |= health.is_disk_failing;
            health.update_running(host, now_ms);
            if record.damages > health.damages {
                health.damages = record.damages;
                health.damaged_ms = Some(now_ms);
                health.damaged_blocks = record.damaged_blocks.iter().cloned().collect();
                health.has_unread_damage = !health.damaged_blocks.is_empty();
            }
        }
    }
}

impl HostHealth {
    fn update_running(&mut self, host: &Host, now_ms: i64) {
        let Some(running) = host.running() else {
            self.running_since = None;
            self.idle_since_ms.get_or_insert(now_ms);
            return;
        };
        self.idle_since_ms = None;
        self.had_unreadable_block |= self.had_failing_disk && !running.blocks.damaged().is_empty();
        self.nodes.insert(running.cluster.node_id());
        let before = self.running_since.filter(|(_, start)| *start == running.start);
        self.running_since = Some(before.unwrap_or((now_ms, running.start)));
    }

    /// Whether its node has run without faults since a time, and never lost durable data.
    pub fn is_healthy_since(&self, ms: i64) -> bool {
        self.damaged_ms.is_none()
            && !self.had_unreadable_block
            && self.running_since.is_some_and(|(since_ms, _)| since_ms <= ms)
            && self.calm_since_ms.is_some_and(|since_ms| since_ms <= ms)
    }
}

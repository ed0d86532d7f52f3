//! Checks that a restarted node has the samples that were durable before (I15).

use std::collections::BTreeMap;
use std::path::Path;

use storage::head::Head;

use super::blocks::SeenBlocks;
use crate::fleet::Fleet;
use crate::host::{Host, Running};
use crate::invariants::i15_recovery::{Recovery, check, check_given_up};
use crate::invariants::{Contents, missing_from};
use crate::nemesis::Nemesis;
use crate::run::SharedState;
use crate::run::durable::{ALWAYS, HEAD, add_contents, contents_of, open_head};
use crate::violation::Violation;

/// The data of a host when its node went down.
struct Left {
    /// The samples of its head; empty if some were not durable.
    contents: Contents,
    /// The samples that a power cut would leave.
    durable: Contents,
    /// Position of the first frame of its journal.
    first: u64,
    frames: u64,
    frames_unproven: u64,
    damages: usize,
}

#[derive(Default)]
pub struct StartWatch {
    /// By host, from the end of its node until the next start.
    left: BTreeMap<usize, Left>,
    /// The last start of each host.
    starts: BTreeMap<usize, u64>,
}

impl StartWatch {
    /// Checks nodes that went down or started.
    pub fn look(
        &mut self,
        fleet: &Fleet,
        nemesis: &Nemesis,
        shared: &mut SharedState,
        seen: &mut SeenBlocks,
    ) -> Result<(), Violation> {
        let now_ms = fleet.now_ms();
        for (index, host) in fleet.hosts.iter().enumerate() {
            let record = nemesis.host(index);
            if let Some(why) = &record.given_up {
                check_given_up(&host.name, now_ms, record.damages, why)?;
            }
            if let Some(head) = host.take_last_head() {
                self.left.insert(index, left(&head, host, record.damages));
            }
            let Some(running) = host.running() else { continue };
            if self.starts.insert(index, running.start) == Some(running.start) {
                continue;
            }
            let Some(left) = self.left.remove(&index).filter(|_| !record.is_replaced) else {
                continue;
            };
            let mut after = contents_of(&running.head, &ALWAYS).unwrap_or_default();
            for block in seen.blocks_of(index, host) {
                add_contents(&mut after, &block.contents, &ALWAYS);
            }
            count_damage(&running, shared);
            let mut recovery = Recovery {
                node: host.name.clone(),
                at_ms: now_ms,
                after,
                ..recovery(&left, &running, record.damages)
            };
            if record.journal_removed > left.damages {
                // Any number of frames may be gone, and none of them looks like a torn write.
                recovery.frames_before = 0;
            }
            check(&recovery, &shared.history)?;
            if recovery.looks_torn() {
                // Nothing on the disk says that these samples were there. While the other copy is
                // away, complete answers may lack them.
                for (key, t) in missing_from(&left.durable, &[&recovery.after]) {
                    shared.history.lost_unnoticed(key, t);
                }
            }
            shared.checked("I15");
        }
        Ok(())
    }
}

fn left(head: &Head, host: &Host, damages: usize) -> Left {
    let stats = head.journal().stats();
    let copy = host.disk.durable_below(Path::new(HEAD));
    let copy = open_head(&copy, &host.config).ok();
    let durable = copy.as_ref().and_then(|head| contents_of(head, &ALWAYS).ok());
    let contents = match stats.durable == stats.last_staged {
        // The node's own files are closed by now, so only the copy can read spilled chunks.
        true if head.spilled_bytes() > 0 => durable.clone().unwrap_or_default(),
        true => contents_of(head, &ALWAYS).unwrap_or_default(),
        false => Contents::new(),
    };
    let found = copy.map(|head| head.recovery().clone()).unwrap_or_default();
    Left {
        contents,
        durable: durable.unwrap_or_default(),
        first: first_of(&found),
        frames: found.frames,
        frames_unproven: found.last.0.saturating_sub(found.synced.0),
        damages,
    }
}

/// Position of the first frame. All frames from there to the last are present or known to be
/// missing.
fn first_of(found: &journal::Recovery) -> u64 {
    let within = found.damaged.iter().filter(|damage| damage.last <= found.last);
    let missing: u64 = within.map(|damage| damage.last.0 + 1 - damage.first.0).sum();
    (found.last.0 + 1).saturating_sub(found.frames + missing)
}

/// The start of a node, without its name, the time and the samples that it has now.
fn recovery(left: &Left, running: &Running, damages: usize) -> Recovery {
    let found = running.head.recovery();
    let reported = found.damaged.iter().filter(|damage| !damage.maybe_unsynced).count();
    let chunk_files = running.damage.frames().min(running.head.damaged_chunk_files() as u64);
    Recovery {
        before: left.contents.clone(),
        // The node may have released segments shortly before it ended, and that may not be durable.
        frames_before: left.frames.saturating_sub(first_of(found).saturating_sub(left.first)),
        frames_unproven: left.frames_unproven,
        frames_after: found.frames,
        damages: damages.saturating_sub(left.damages) as u64,
        damages_ever: damages as u64,
        damages_reported: reported as u64 + chunk_files,
        ..Recovery::default()
    }
}

fn count_damage(running: &Running, shared: &mut SharedState) {
    let found = running.head.recovery();
    if found.torn_tail_bytes > 0 || found.damaged.iter().any(|damage| damage.maybe_unsynced) {
        shared.sometimes("start with a torn tail");
    }
    if running.head.spilled_bytes() > 0 {
        shared.sometimes("start with spilled chunks");
    }
    if running.head.damaged_chunk_files() > 0 {
        shared.sometimes("start with damaged spilled chunks");
    }
    if running.has_damaged_frames() {
        shared.sometimes("start with damaged frames");
    }
}

//! Checks that samples leave the heads on the disks only for a block (I12), and that each series
//! has one id in them (I31).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::blocks::SeenBlocks;
use crate::fleet::Fleet;
use crate::invariants::Contents;
use crate::invariants::i12_local_after_bucket::check_head;
use crate::invariants::i31_one_id::Ids;
use crate::nemesis::Nemesis;
use crate::run::SharedState;
use crate::run::durable::{ALWAYS, HEAD, SeenBlock, contents_of, ids_of, open_head};
use crate::violation::Violation;
use crate::world::store::Store;

/// Time between two checks, milliseconds.
const LOOK_MS: i64 = 5_000;

/// The head on a disk, and how often the disk had been damaged by then.
struct SeenHead {
    contents: Contents,
    /// The disk's blocks then. A part stays while one tenant's cut fails, and may outlast the
    /// blocks of the others.
    blocks: Vec<Arc<SeenBlock>>,
    damages: usize,
}

#[derive(Default)]
pub struct HeadWatch {
    looked_ms: i64,
    /// By host.
    heads: BTreeMap<usize, SeenHead>,
    ids: Ids,
}

impl HeadWatch {
    /// Checks all disks, if it is time.
    pub fn look(
        &mut self,
        fleet: &Fleet,
        nemesis: &Nemesis,
        store: &Store,
        shared: &mut SharedState,
        seen: &mut SeenBlocks,
    ) -> Result<(), Violation> {
        let now_ms = fleet.now_ms();
        if now_ms < self.looked_ms + LOOK_MS {
            return Ok(());
        }
        self.looked_ms = now_ms;
        for (index, host) in fleet.hosts.iter().enumerate() {
            let copy = host.disk.durable_below(Path::new(HEAD));
            let Ok(head) = open_head(&copy, &host.config) else { continue };
            let Ok(contents) = contents_of(&head, &ALWAYS) else { continue };
            for (key, id) in ids_of(&head).unwrap_or_default() {
                self.ids.check(&host.name, &key, id)?;
                shared.checked("I31");
            }
            let damages = nemesis.host(index).damages;
            let before = self.heads.remove(&index).filter(|before| before.damages == damages);
            let blocks = seen.blocks_of(index, host);
            if let Some(before) = before {
                let mut places: Vec<&Contents> = vec![&contents];
                places.extend(blocks.iter().chain(&before.blocks).map(|block| &block.contents));
                if check_head(&host.name, now_ms, &before.contents, &places).is_err() {
                    // The bucket is read only if it matters.
                    let bucket = seen.bucket_of(store, &shared.health.hosts[index].nodes)?;
                    places.push(&bucket.contents);
                    check_head(&host.name, now_ms, &before.contents, &places)?;
                }
                shared.checked("I12");
            }
            self.heads.insert(index, SeenHead { contents, blocks, damages });
        }
        Ok(())
    }
}

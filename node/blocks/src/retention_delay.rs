//! Without a bucket the disks have the only copies, so a shorter `--tsdb.retention` applies only
//! after the delete delay, or once an operator confirms it.

use std::path::PathBuf;
use std::sync::Arc;

use journal::files::Files;
use query::functions::rfc3339;
use serde::{Deserialize, Serialize};
use storage::survey::Amount;
use tenants::retention::{amount_text, time_text};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Retentions {
    in_effect_ms: i64,
    /// A shorter one, and since when it is asked for.
    shorter: Option<(i64, i64)>,
}

fn next(known: Option<Retentions>, wanted_ms: i64, now_ms: i64, delay_ms: i64) -> Retentions {
    let settled = Retentions { in_effect_ms: wanted_ms, shorter: None };
    let Some(known) = known.filter(|known| known.in_effect_ms > wanted_ms) else { return settled };
    let same = known.shorter.filter(|(shorter_ms, _)| *shorter_ms <= wanted_ms);
    let since_ms = same.map_or(now_ms, |(_, since_ms)| since_ms);
    if now_ms >= since_ms.saturating_add(delay_ms) {
        return settled;
    }
    Retentions { shorter: Some((wanted_ms, since_ms)), ..known }
}

/// The local blocks that only the delete delay still keeps.
pub struct Shortened {
    pub amount: Amount,
    pub(super) kept_ms: i64,
    pub(super) wanted_ms: i64,
    pub(super) due_ms: i64,
}

impl Shortened {
    pub fn warning(&self) -> String {
        format!(
            "--tsdb.retention was shortened from {} to {}, which deletes {} from this node at {}. \
             To keep them, raise it before then. To delete them now, run `granary retention apply`",
            time_text(self.kept_ms),
            time_text(self.wanted_ms),
            amount_text(self.amount),
            rfc3339(self.due_ms.div_euclid(1_000))
        )
    }
}

/// The retention in effect, which outlasts restarts.
pub(super) struct KeptRetention {
    files: Arc<dyn Files>,
    path: PathBuf,
    known: Option<Retentions>,
    /// What the file has. A full disk leaves it behind.
    saved: Option<Retentions>,
}

impl KeptRetention {
    pub(super) fn open(files: Arc<dyn Files>, path: PathBuf) -> KeptRetention {
        let known = files.read(&path).ok().and_then(|json| serde_json::from_slice(&json).ok());
        KeptRetention { files, path, known, saved: known }
    }

    /// If a shorter retention has yet to take effect: the one in effect, and since when it waits.
    pub(super) fn pending(&self, wanted_ms: i64, now_ms: i64) -> Option<(i64, i64)> {
        let next = next(self.known, wanted_ms, now_ms, i64::MAX);
        next.shorter.map(|(_, since_ms)| (next.in_effect_ms, since_ms))
    }

    /// The retention in effect, and when a shorter one takes its place.
    pub(super) fn advance(
        &mut self,
        wanted_ms: i64,
        now_ms: i64,
        delay_ms: i64,
    ) -> (i64, Option<i64>) {
        let next = next(self.known, wanted_ms, now_ms, delay_ms);
        let has_changed = self.known.replace(next) != Some(next);
        if self.saved != self.known {
            let json = serde_json::to_vec(&next).expect("numbers can be written");
            match self.files.write_atomic(&self.path, &json) {
                Ok(()) => self.saved = self.known,
                Err(error) if has_changed => {
                    tracing::warn!(%error, "the retention in effect is not recorded yet");
                }
                Err(_) => {}
            }
        }
        (next.in_effect_ms, next.shorter.map(|(_, since_ms)| since_ms.saturating_add(delay_ms)))
    }
}

#[cfg(test)]
mod tests {
    use journal::files::memory::MemoryFiles;

    use super::*;

    #[test]
    fn a_shorter_retention_waits_for_the_delay_also_over_restarts() {
        let files: Arc<dyn Files> = Arc::new(MemoryFiles::default());
        // The flag and the time of each start, and the outcome.
        for (wanted_ms, now_ms, expected) in [
            (900, 0, (900, None)),
            (15, 10, (900, Some(110))),
            (900, 20, (900, None)),
            (500, 30, (900, Some(130))),
            (5, 120, (900, Some(220))),
            (500, 219, (900, Some(220))),
            (500, 220, (500, None)),
            (600, 221, (600, None)),
        ] {
            let mut kept = KeptRetention::open(files.clone(), "/retention".into());
            assert_eq!(kept.advance(wanted_ms, now_ms, 100), expected, "{wanted_ms} at {now_ms}");
        }
    }
}

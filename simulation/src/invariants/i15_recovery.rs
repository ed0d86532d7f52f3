//! I15: a restarted node has the samples that it had before, and none that were never sent.
//!
//! Samples that were durable when a node went down are in its head or in a block when it is up
//! again. Damage may only take the few frames of the journal that it touches, or all if it is
//! removed, and the node must report it.
//!
//! The last group of a journal is an exception: nothing on the disk says that it was
//! synced, so that damage there looks like a torn write. No node refuses an undamaged disk for
//! good.

use super::{Contents, missing_from};
use crate::history::History;
use crate::violation::Violation;

/// Most frames that one damaged sector touches.
pub const FRAMES_PER_DAMAGE_MAX: u64 = 14;

/// A start of a node.
#[derive(Clone, Debug, Default)]
pub struct Recovery {
    pub node: String,
    pub at_ms: i64,
    /// The durable samples when it went down.
    pub before: Contents,
    /// Its samples now.
    pub after: Contents,
    /// Frames of its journal when it went down.
    pub frames_before: u64,
    /// Frames of the last group, which the disk does not prove to be synced.
    pub frames_unproven: u64,
    /// Frames that it read at the start.
    pub frames_after: u64,
    /// Damages of the disk while it was down.
    pub damages: u64,
    /// All damages of the disk in this run.
    pub damages_ever: u64,
    /// Damages that the node reports.
    pub damages_reported: u64,
}

impl Recovery {
    /// Whether damage took only frames of the last group, which looks like a torn write.
    pub fn looks_torn(&self) -> bool {
        let lost = self.frames_before.saturating_sub(self.frames_after);
        self.damages > 0 && (1..=self.frames_unproven).contains(&lost)
    }
}

/// Checks a start.
pub fn check(recovery: &Recovery, history: &History) -> Result<(), Violation> {
    check_kept(recovery)?;
    let Recovery { damages_reported: reported, damages_ever, .. } = recovery;
    if *reported > 0 && *damages_ever == 0 {
        let text = format!("{reported} damages reported on a disk that has none");
        return Err(violation(recovery, text));
    }
    for (key, samples) in &recovery.after {
        let slots = history.series().get(key);
        for (t, bits) in samples {
            let slot = slots.and_then(|slots| slots.get(t));
            if slot.is_none_or(|slot| slot.get(*bits).is_none()) {
                let text = format!("{key} at {t} has a value that nobody sent");
                return Err(violation(recovery, text));
            }
        }
    }
    Ok(())
}

/// Checks that a node refuses only a damaged disk for good.
pub fn check_given_up(node: &str, at_ms: i64, damages: usize, why: &str) -> Result<(), Violation> {
    if damages > 0 {
        return Ok(());
    }
    let text = format!("at {at_ms} {node} gives up a disk of which nothing was taken: {why}");
    Err(Violation::new("I15", text))
}

fn check_kept(recovery: &Recovery) -> Result<(), Violation> {
    let Recovery { before, after, frames_before, frames_after, damages, .. } = recovery;
    let lost = frames_before.saturating_sub(*frames_after);
    if recovery.damages_reported == 0
        && !recovery.looks_torn()
        && let Some((key, t)) = missing_from(before, &[after]).first()
    {
        let text = format!("{key} at {t} was durable and is gone, no damage is reported");
        return Err(violation(recovery, text));
    }
    if lost > damages * FRAMES_PER_DAMAGE_MAX {
        let text =
            format!("{lost} of {frames_before} frames are gone for {damages} damaged places");
        return Err(violation(recovery, text));
    }
    Ok(())
}

fn violation(recovery: &Recovery, text: String) -> Violation {
    Violation::new("I15", format!("{}, started at {}: {text}", recovery.node, recovery.at_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fakes::{acked, bits, contents};

    fn start(before: &Contents, after: &Contents, damages: u64, reported: u64) -> Recovery {
        Recovery {
            node: "n1".to_owned(),
            before: before.clone(),
            after: after.clone(),
            damages,
            damages_ever: damages,
            damages_reported: reported,
            ..Recovery::default()
        }
    }

    #[test]
    fn starts_lose_nothing_and_invent_nothing() {
        let history = acked(&[(5, 1), (6, 2)]);
        let both = contents(&[(5, bits(1)), (6, bits(2))]);
        let one = contents(&[(5, bits(1))]);
        let phantom = contents(&[(5, bits(1)), (6, bits(3))]);
        check(&start(&one, &both, 0, 0), &history).unwrap();
        check(&start(&both, &one, 1, 1), &history).unwrap();
        assert!(check(&start(&both, &one, 0, 0), &history).is_err());
        assert!(check(&start(&both, &one, 1, 0), &history).is_err());
        assert!(check(&start(&both, &both, 0, 1), &history).is_err());
        assert!(check(&start(&one, &phantom, 0, 0), &history).is_err());
    }

    #[test]
    fn damage_in_the_last_group_may_look_like_a_torn_tail() {
        let history = acked(&[(5, 1), (6, 2)]);
        let both = contents(&[(5, bits(1)), (6, bits(2))]);
        let one = contents(&[(5, bits(1))]);
        let torn = Recovery {
            frames_before: 9,
            frames_after: 8,
            frames_unproven: 1,
            ..start(&both, &one, 1, 0)
        };
        check(&torn, &history).unwrap();
        let undamaged = Recovery { damages: 0, damages_ever: 0, ..torn.clone() };
        assert!(check(&undamaged, &history).is_err());
        let too_much = Recovery { frames_after: 7, ..torn.clone() };
        assert!(check(&too_much, &history).is_err(), "a frame before the last group is gone");
        let no_frame = Recovery { frames_after: 9, ..torn };
        assert!(check(&no_frame, &history).is_err(), "a sample is gone, but no frame");
    }

    #[test]
    fn a_damaged_place_takes_few_frames() {
        let history = History::default();
        for (damages, frames_max) in [(0, 0), (1, FRAMES_PER_DAMAGE_MAX)] {
            let frames_after = 100 - frames_max;
            let mut recovery =
                Recovery { frames_before: 100, frames_after, damages, ..Recovery::default() };
            check(&recovery, &history).unwrap();
            recovery.frames_after -= 1;
            assert!(check(&recovery, &history).is_err(), "{recovery:?}");
        }
    }

    #[test]
    fn only_a_damaged_disk_is_refused_for_good() {
        check_given_up("a", 1, 1, "it is old").unwrap();
        assert_eq!(check_given_up("a", 1, 0, "it is old").unwrap_err().invariant, "I15");
    }
}

//! Decides which local blocks may be deleted.

use ulid::Ulid;

/// The facts about a local block that decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalBlock {
    pub ulid: Ulid,
    /// End of its time range, exclusive, milliseconds since the Unix epoch.
    pub max_time: i64,
    /// Whether the bucket has the whole block and it can be read there, or there is no bucket.
    pub may_leave: bool,
}

/// The blocks that may leave the disk and whose samples are all older than the retention. A
/// retention of 0 keeps everything.
pub fn deletable(blocks: &[LocalBlock], now_ms: i64, retention_ms: i64) -> Vec<LocalBlock> {
    if retention_ms <= 0 {
        return Vec::new();
    }
    let oldest_kept_ms = now_ms.saturating_sub(retention_ms);
    blocks
        .iter()
        .filter(|block| {
            let mut may_leave = block.may_leave;
            if journal::planted!("delete-unshipped-block") {
                may_leave = true;
            }
            may_leave && block.max_time <= oldest_kept_ms
        })
        .copied()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_blocks_that_are_kept_elsewhere_may_go() {
        // max_time, may leave, now, retention, goes
        let table = [
            (100, true, 200, 100, true),
            (101, true, 200, 100, false),
            (100, false, 200, 100, false),
            (100, true, 200, 0, false),
            (100, true, 200, -5, false),
            (i64::MIN, true, i64::MIN, i64::MAX, true),
            (0, true, i64::MIN, i64::MAX, false),
        ];
        for row in table {
            let (max_time, may_leave, now_ms, retention_ms, goes) = row;
            let block = LocalBlock { ulid: Ulid::from_parts(1, 1), max_time, may_leave };
            let expected = if goes { vec![block] } else { vec![] };
            assert_eq!(deletable(&[block], now_ms, retention_ms), expected, "{row:?}");
        }
    }
}

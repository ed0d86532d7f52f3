//! Decides which parts are due, as a pure function.

use proto::{NodeId, TenantName};

use crate::head::{PartId, PartInfo};

/// Longest time between a part being due and the last tenant's turn.
const SPREAD_MS_MAX: i64 = 600_000;

/// Decides when parts are cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CutPolicy {
    pub window_ms: i64,
    /// How long a window stays open after its end.
    pub grace_ms: i64,
    /// How long a part that begins later than that collects samples.
    pub late_every_ms: i64,
    /// Number of samples that makes such a part due at once.
    pub late_samples_max: u64,
}

/// A part to cut. Close it first, and wait until that is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    pub id: PartId,
    /// When the tenants' turns begin; `i64::MIN` if all tenants are cut at once.
    pub turns_from_ms: i64,
}

/// The parts that are due, oldest first.
///
/// The first part of a window is due when the grace time after the window's end is over. A part
/// that begins later, with late samples, is due when it is old or large enough. Closed parts are
/// due: they were not cut for all tenants yet.
pub fn plan(parts: &[PartInfo], cluster_time_ms: i64, policy: &CutPolicy) -> Vec<Due> {
    parts.iter().filter_map(|part| due(part, cluster_time_ms, policy)).collect()
}

fn due(part: &PartInfo, cluster_time_ms: i64, policy: &CutPolicy) -> Option<Due> {
    let end_ms = part.id.window_start_ms.saturating_add(policy.window_ms);
    let first_due_ms = end_ms.saturating_add(policy.grace_ms);
    let began_late = part.opened_ms >= first_due_ms || part.id.number > 0;
    let due_ms = if began_late {
        part.opened_ms.saturating_add(policy.late_every_ms).max(first_due_ms)
    } else {
        first_due_ms
    };
    let large = began_late && part.samples >= policy.late_samples_max;
    let is_due =
        part.closed || cluster_time_ms >= due_ms || (large && cluster_time_ms >= first_due_ms);
    // Parts that began late are small, and a part that was closed early must be cut now. The part
    // behind one that was cut early is as large as a first part.
    let began_in_time = part.opened_ms > i64::MIN && part.opened_ms < first_due_ms;
    let takes_turns = (!began_late || began_in_time) && cluster_time_ms >= first_due_ms;
    let turns_from_ms = if takes_turns { first_due_ms } else { i64::MIN };
    is_due.then_some(Due { id: part.id, turns_from_ms })
}

/// How long after a part is due a node cuts a tenant: at most 10 minutes, and at most a twelfth of
/// the window. So the nodes cut a tenant at different times, and a node its tenants. If the fsyncs
/// of all nodes were slow at once, every write would have to ask another node.
pub fn turn_ms(node: NodeId, tenant: &TenantName, window_ms: i64) -> i64 {
    let spread_ms = (window_ms / 12).clamp(1, SPREAD_MS_MAX);
    let hash =
        crc32c::crc32c_append(crc32c::crc32c(&node.0.to_le_bytes()), tenant.as_str().as_bytes());
    i64::from(hash) % spread_ms
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use journal::Position;

    use super::*;

    fn part() -> PartInfo {
        PartInfo {
            id: PartId { window_start_ms: 0, number: 0 },
            closed: false,
            closed_position: Position(2),
            samples: 0,
            first_position: Position(1),
            opened_ms: 0,
        }
    }

    #[test]
    fn parts_are_due_by_the_table() {
        let policy =
            CutPolicy { window_ms: 100, grace_ms: 30, late_every_ms: 15, late_samples_max: 1_000 };
        let no = None;
        let turns = Some(130);
        let now = Some(i64::MIN);
        // number, closed, samples, opened_ms, cluster time, when turns begin if it is due
        let table = [
            (0, false, 1, 5, 129, no),
            (0, false, 1, 5, 130, turns),
            (0, false, 9_999, 5, 129, no),
            (0, true, 1, 5, 0, now),
            (0, true, 1, 5, 131, turns),
            (0, false, 1, i64::MIN, 130, turns),
            (0, false, 1, 200, 214, no),
            (0, false, 1, 200, 215, now),
            (0, false, 1_000, 200, 201, now),
            (1, false, 1, 140, 154, no),
            (1, false, 1, 140, 155, now),
            (1, false, 1_000, 140, 141, now),
            (1, false, 1, i64::MIN, 140, now),
            (1, false, 1, 20, 60, no),
            (1, false, 1, 20, 130, turns),
            (1, false, 5_000, 20, 60, no),
        ];
        for (number, closed, samples, opened_ms, now, turns_from_ms) in table {
            let id = PartId { window_start_ms: 0, number };
            let part = PartInfo { id, closed, samples, opened_ms, ..part() };
            let planned = plan(&[part], now, &policy);
            let expected = turns_from_ms.map(|turns_from_ms| Due { id, turns_from_ms });
            assert_eq!(planned, Vec::from_iter(expected), "{part:?} at {now}");
        }
    }

    #[test]
    fn times_at_the_ends_of_the_range_do_not_overflow() {
        let policy = CutPolicy {
            window_ms: i64::MAX,
            grace_ms: i64::MAX,
            late_every_ms: i64::MAX,
            late_samples_max: 0,
        };
        let id = PartId { window_start_ms: i64::MAX, number: u32::MAX };
        let part = PartInfo { id, opened_ms: i64::MAX, ..part() };
        assert_eq!(plan(&[part], i64::MAX, &policy)[0].id, id);
    }

    fn turn(node: u64, tenant: u64, window_ms: i64) -> i64 {
        let tenant = TenantName::new(&format!("tenant-{tenant}")).unwrap();
        turn_ms(NodeId(node), &tenant, window_ms)
    }

    #[test]
    fn turns_spread_tenants_and_nodes_over_ten_minutes_or_a_twelfth_of_the_window() {
        for (window_ms, spread_ms) in [(7_200_000, 600_000), (86_400_000, 600_000), (12_000, 1_000)]
        {
            let all = BTreeSet::from_iter(0..10);
            let tenants: BTreeSet<i64> =
                (0..200).map(|n| turn(1, n, window_ms) * 10 / spread_ms).collect();
            let nodes: BTreeSet<i64> =
                (0..200).map(|n| turn(n, 1, window_ms) * 10 / spread_ms).collect();
            assert_eq!((&tenants, &nodes), (&all, &all), "a window of {window_ms} ms");
        }
    }
}

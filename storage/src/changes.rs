//! Remembers which times of each tenant have changed, so that a cached result can be validated.
//! See ADR 0069.
//!
//! A change is logged after it is visible, and before it is acknowledged. A reader takes a token
//! before it reads. So every change that a read may have missed is newer than its token.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use parking_lot::Mutex;
use proto::{SampleBatch, TenantName};

use crate::series::Selection;

/// Most changes of a tenant that are told apart.
const CHANGES_MAX: usize = 32;

/// The changes of one store since the process has started.
#[derive(Debug, Default)]
pub struct ChangeLog(Mutex<Logs>);

#[derive(Debug, Default)]
struct Logs {
    /// The last token.
    token: u64,
    /// The changes that concern all tenants.
    of_all: Vec<Change>,
    /// The oldest first.
    tenants: BTreeMap<TenantName, Vec<Change>>,
}

#[derive(Clone, Copy, Debug)]
struct Change {
    /// The last token before it.
    token: u64,
    first_ms: i64,
    last_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Changed {
    /// Stands for this moment in a later call.
    pub token: u64,
    /// No selected sample before this time has changed; `None` if none has.
    pub first_ms: Option<i64>,
}

impl ChangeLog {
    /// Records that samples of these times have come or gone.
    pub fn add(&self, tenant: &TenantName, times_ms: RangeInclusive<i64>) {
        let logs = &mut *self.0.lock();
        // No reader can ask about the time before the first token.
        if logs.token == 0 {
            return;
        }
        let (first_ms, last_ms) = times_ms.into_inner();
        let change = Change { token: logs.token, first_ms, last_ms };
        match logs.tenants.get_mut(tenant) {
            Some(all) => push(all, change),
            None => _ = logs.tenants.insert(tenant.clone(), vec![change]),
        }
    }

    /// The same for all tenants.
    pub(crate) fn add_for_all(&self, times_ms: RangeInclusive<i64>) {
        let Logs { token, of_all, .. } = &mut *self.0.lock();
        let (first_ms, last_ms) = times_ms.into_inner();
        push(of_all, Change { token: *token, first_ms, last_ms });
    }

    pub(crate) fn add_record(&self, record: &SampleBatch) {
        if journal::planted!("cache-misses-writes") {
            return;
        }
        let mut first_ms = i64::MAX;
        let mut last_ms = i64::MIN;
        for times_ms in [&record.timestamps[..], record.histograms.timestamps()] {
            first_ms = times_ms.iter().copied().fold(first_ms, i64::min);
            last_ms = times_ms.iter().copied().fold(last_ms, i64::max);
        }
        self.add(&record.tenant, first_ms..=last_ms);
    }

    /// Records that any sample may have changed.
    pub(crate) fn add_everything(&self) {
        self.add_for_all(i64::MIN..=i64::MAX);
    }

    /// The changes of a selection's tenants and times since a token. Without one there are none.
    pub fn since(&self, token: Option<u64>, selection: &Selection) -> Changed {
        let logs = &mut *self.0.lock();
        let first_ms = token.and_then(|mut token| {
            if token > logs.token {
                return Some(i64::MIN);
            }
            if journal::planted!("cache-token-after-read") {
                token += 1;
            }
            let tenants = selection.tenants_in(&logs.tenants).into_iter().map(|(_, all)| all);
            let each = tenants.chain([&logs.of_all]);
            let later = each.flat_map(|all| all.iter().rev().take_while(|it| it.token >= token));
            let selected = later
                .filter(|it| it.first_ms <= selection.end_ms && it.last_ms >= selection.start_ms);
            selected.map(|it| it.first_ms).min()
        });
        logs.token += 1;
        Changed { token: logs.token, first_ms }
    }
}

fn push(all: &mut Vec<Change>, change: Change) {
    if let Some(last) = all.last_mut().filter(|last| last.token == change.token) {
        return last.include(change);
    }
    if all.len() == CHANGES_MAX {
        // Always merging the oldest two would soon make an old import look recent.
        let blur = |at: &usize| {
            let before = at.checked_sub(2).map_or(0, |at| all[at].token);
            ((all[*at].token - before) << 16) / (change.token - all[*at].token)
        };
        let later = (1..all.len()).min_by_key(blur).expect("the log is full");
        let earlier = all.remove(later - 1);
        all[later - 1].include(earlier);
    }
    all.push(change);
}

impl Change {
    fn include(&mut self, other: Change) {
        self.first_ms = self.first_ms.min(other.first_ms);
        self.last_ms = self.last_ms.max(other.last_ms);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proto::Matcher;

    use super::*;

    fn tenant(name: &str) -> TenantName {
        TenantName::new(name).unwrap()
    }

    fn of_a(start_ms: i64, end_ms: i64) -> Selection {
        let tenants = vec![Matcher::equal("", "a")];
        Selection { tenants, start_ms, end_ms, ..Selection::default() }
    }

    #[test]
    fn only_later_changes_of_the_selected_tenants_and_times_count() {
        let log = ChangeLog::default();
        log.since(None, &of_a(0, 0));
        log.add(&tenant("a"), 10..=10);
        let token = Some(log.since(None, &of_a(0, 0)).token);
        log.add(&tenant("b"), 20..=20);
        log.add(&tenant("a"), 50..=60);
        for (start_ms, end_ms, expected) in [(0, 49, None), (0, 50, Some(50)), (61, 99, None)] {
            assert_eq!(log.since(token, &of_a(start_ms, end_ms)).first_ms, expected);
        }
        assert_eq!(log.since(Some(99), &of_a(0, 0)).first_ms, Some(i64::MIN));
        log.add_everything();
        let after = log.since(token, &of_a(0, 0));
        assert_eq!(after.first_ms, Some(i64::MIN));
        assert_eq!(log.since(Some(after.token), &of_a(0, 99)).first_ms, None);
    }

    #[test]
    fn a_recent_token_sees_hardly_older_changes_than_itself() {
        let log = ChangeLog::default();
        let all = of_a(0, i64::MAX);
        let tokens = Vec::from_iter((0..100_000).map(|time_ms| {
            let token = log.since(None, &all).token;
            log.add(&tenant("a"), time_ms..=time_ms);
            token
        }));
        for age in [1, 10, 100, 1_000, 10_000] {
            let first_ms = log.since(Some(tokens[100_000 - age]), &all).first_ms.unwrap();
            assert!(100_000 - first_ms <= 3 * age as i64, "{age}: {first_ms}");
        }
    }

    proptest! {
        #[test]
        fn no_change_is_forgotten(
            all in vec((0..1_000i64, any::<bool>()), 1..300),
            from in 0..999i64,
        ) {
            let log = ChangeLog::default();
            let selection = of_a(from, from + 100);
            let mut tokens = Vec::new();
            for (at, (time_ms, is_read)) in all.iter().enumerate() {
                tokens.extend(is_read.then(|| (at, log.since(None, &selection).token)));
                log.add(&tenant("a"), *time_ms..=*time_ms);
            }
            for (at, token) in tokens {
                let later = all[at..].iter().map(|(ms, _)| *ms);
                let first_ms = later.filter(|ms| (from..=from + 100).contains(ms)).min();
                let found_ms = log.since(Some(token), &selection).first_ms;
                prop_assert!(found_ms.unwrap_or(i64::MAX) <= first_ms.unwrap_or(i64::MAX));
            }
        }
    }
}

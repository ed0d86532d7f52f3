//! What each tenant did lately on this node, and what the node refused.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::TenantName;
use proto::rpc::{Refusal, TenantUsage};
use tokio::time::Instant;

/// Most tenants that are remembered.
const TENANTS_MAX: usize = 10_000;
/// Most refusals that keep a message.
const MESSAGES_MAX: usize = 8_192;
const MESSAGE_BYTES_MAX: usize = 768;
/// A refusal is forgotten this long after it last happened.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(60 * 60);
/// Rates are measured over the running slice of time and the full ones before it.
const SLICE_SECONDS: u64 = 10;
const SLICES: usize = 7;

/// Why something of a tenant was refused. No part comes from a client, so there are few.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Samples can never be accepted.
    Rejected(&'static str),
    /// A whole write request can never be accepted.
    Dropped(&'static str),
    /// The sender should try a write request again.
    Retried(&'static str),
    /// A request was stored, but its samples are mixed with those of another sender.
    Merged(&'static str),
    /// A query has no answer.
    Query(&'static str),
}

impl Reason {
    pub(super) fn words(self) -> (&'static str, &'static str) {
        match self {
            Reason::Rejected(reason) => ("rejected", reason),
            Reason::Dropped(reason) => ("dropped", reason),
            Reason::Retried(reason) => ("retried", reason),
            Reason::Merged(reason) => ("merged", reason),
            Reason::Query(reason) => ("query", reason),
        }
    }
}

/// Counts of the last slices of time. Times are those since the node's start.
#[derive(Default)]
struct Rate {
    /// The newest first.
    counts: [u64; SLICES],
    /// Number of the newest slice.
    slice: u64,
}

impl Rate {
    fn add(&mut self, now: Duration, count: u64) {
        let slice = now.as_secs() / SLICE_SECONDS;
        let passed = slice.saturating_sub(self.slice).min(SLICES as u64) as usize;
        self.counts.rotate_right(passed);
        self.counts[..passed].fill(0);
        self.slice = slice;
        self.counts[0] += count;
    }

    fn per_second(&mut self, now: Duration) -> f64 {
        self.add(now, 0);
        let began_s = self.slice.saturating_sub(SLICES as u64 - 1) * SLICE_SECONDS;
        let seconds = now.as_secs_f64() - began_s as f64;
        self.counts.iter().sum::<u64>() as f64 / seconds.max(1.0)
    }
}

struct Refused {
    count: u64,
    last: Duration,
    message: Option<String>,
}

#[derive(Default)]
struct TenantActivity {
    samples: Rate,
    queries: Rate,
    queries_running: u64,
    refusals: BTreeMap<Reason, Refused>,
}

pub(super) struct Activity {
    began: Instant,
    tenants: BTreeMap<TenantName, TenantActivity>,
    messages: usize,
    /// The slice of time in which old entries were last removed.
    pruned: u64,
}

impl Default for Activity {
    fn default() -> Activity {
        Activity { began: Instant::now(), tenants: BTreeMap::new(), messages: 0, pruned: 0 }
    }
}

impl Activity {
    pub(super) fn add_samples(&mut self, tenant: &TenantName, samples: u64) {
        let now = self.now();
        if let Some(of) = self.of(tenant) {
            of.samples.add(now, samples);
        }
    }

    pub(super) fn begin_query(&mut self, tenant: &TenantName) {
        self.now();
        if let Some(of) = self.of(tenant) {
            of.queries_running += 1;
        }
    }

    pub(super) fn end_query(&mut self, tenant: &TenantName) {
        let now = self.now();
        if let Some(of) = self.tenants.get_mut(tenant) {
            of.queries_running = of.queries_running.saturating_sub(1);
            of.queries.add(now, 1);
        }
    }

    pub(super) fn refuse(&mut self, tenant: &TenantName, reason: Reason, count: u64, text: &str) {
        let last = self.now();
        let has_room = self.messages < MESSAGES_MAX;
        let Some(of) = self.of(tenant) else { return };
        let refused =
            of.refusals.entry(reason).or_insert(Refused { count: 0, last, message: None });
        refused.count += count;
        refused.last = last;
        if has_room || refused.message.is_some() {
            let text = text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned();
            let is_first = refused.message.replace(text).is_none();
            self.messages += usize::from(is_first);
        }
    }

    pub(super) fn forget(&mut self, tenant: &TenantName) {
        self.tenants.remove(tenant);
    }

    pub(super) fn forget_messages(&mut self, tenant: &TenantName) {
        let refusals = self.tenants.get_mut(tenant).into_iter().flat_map(|of| &mut of.refusals);
        refusals.for_each(|(_, refused)| refused.message = None);
    }

    /// The activity of the tenants that are `wanted`, without their series.
    pub(super) fn report(
        &mut self,
        wanted: impl Fn(&TenantName) -> bool,
    ) -> BTreeMap<TenantName, TenantUsage> {
        let now = self.now();
        let tenants = self.tenants.iter_mut().filter(|(tenant, _)| wanted(tenant));
        tenants.map(|(tenant, of)| (tenant.clone(), of.usage(now))).collect()
    }

    /// `None` if there is no room for another tenant.
    fn of(&mut self, tenant: &TenantName) -> Option<&mut TenantActivity> {
        if self.tenants.len() < TENANTS_MAX && !self.tenants.contains_key(tenant) {
            self.tenants.insert(tenant.clone(), TenantActivity::default());
        }
        self.tenants.get_mut(tenant)
    }

    /// The time since the start. The first call in a slice also removes what is too old.
    fn now(&mut self) -> Duration {
        let now = self.began.elapsed();
        let slice = now.as_secs() / SLICE_SECONDS;
        if std::mem::replace(&mut self.pruned, slice) != slice {
            self.tenants.retain(|_, of| of.prune(now));
            let refusals = self.tenants.values().flat_map(|of| of.refusals.values());
            self.messages = refusals.filter(|refused| refused.message.is_some()).count();
        }
        now
    }
}

impl TenantActivity {
    /// Returns whether anything is left.
    fn prune(&mut self, now: Duration) -> bool {
        self.refusals.retain(|_, refused| now - refused.last < REFUSAL_AGE_MAX);
        self.queries_running > 0
            || !self.refusals.is_empty()
            || self.samples.per_second(now) + self.queries.per_second(now) > 0.0
    }

    fn usage(&mut self, now: Duration) -> TenantUsage {
        let refusals = self.refusals.iter().map(|(reason, refused)| Refusal {
            kind: reason.words().0.to_owned(),
            reason: reason.words().1.to_owned(),
            count: refused.count,
            age_ms: (now - refused.last).as_millis() as u64,
            message: refused.message.clone().unwrap_or_default(),
        });
        TenantUsage {
            samples_per_second: self.samples.per_second(now),
            queries_per_second: self.queries.per_second(now),
            queries_running: self.queries_running,
            refusals: refusals.collect(),
            ..TenantUsage::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn a_rate_covers_the_last_minute_and_idle_tenants_are_forgotten() {
        let tenant = TenantName::new("a").unwrap();
        let mut activity = Activity::default();
        for (samples, seconds) in [(50, 5), (50, 200), (10, 70)] {
            for _ in 0..seconds {
                activity.add_samples(&tenant, samples);
                advance(Duration::from_secs(1)).await;
            }
            assert_eq!(activity.report(|_| true)[&tenant].samples_per_second, samples as f64);
        }
        advance(Duration::from_secs(70)).await;
        assert!(activity.report(|_| true).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn tenants_and_messages_are_bounded_until_refusals_expire() {
        let mut activity = Activity::default();
        let text = "€".repeat(1_000);
        let late = TenantName::new("late").unwrap();
        for number in 0..TENANTS_MAX + 5 {
            let tenant = TenantName::new(&number.to_string()).unwrap();
            activity.refuse(&tenant, Reason::Rejected("too_old"), 3, &text);
        }
        let all = activity.report(|_| true);
        let bytes: usize = all.values().map(|of| of.refusals[0].message.len()).sum();
        assert_eq!((all.len(), bytes), (TENANTS_MAX, MESSAGES_MAX * MESSAGE_BYTES_MAX));
        advance(REFUSAL_AGE_MAX).await;
        activity.refuse(&late, Reason::Query("timeout"), 1, "first");
        activity.refuse(&late, Reason::Query("timeout"), 1, "second");
        advance(Duration::from_secs(2)).await;
        let all = activity.report(|_| true);
        let refusal = &all[&late].refusals[0];
        assert_eq!((all.len(), refusal.count, refusal.age_ms), (1, 2, 2_000));
        assert_eq!(refusal.message, "second");
        activity.forget_messages(&late);
        let refusal = &activity.report(|_| true)[&late].refusals[0];
        assert_eq!((refusal.count, refusal.message.as_str()), (2, ""));
    }
}

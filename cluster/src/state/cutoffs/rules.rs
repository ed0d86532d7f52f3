//! Which samples an ordered list of retention rules lets expire. Pure functions.

use proto::labels::METRIC_NAME;
use proto::tombstones::Tombstone;
use proto::{MatchOp, Matcher};
use serde::{Deserialize, Serialize};

use crate::state::series_deletions::not_after;

pub(super) const DAY_MS: i64 = 86_400_000;

/// How long the series of a selector are kept, unless an earlier rule matches them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RetentionRule {
    matchers: Vec<(String, MatchOp, String)>,
    /// `None` keeps them as long as the tenant's other series.
    days: Option<u32>,
}

/// A tenant's rules as of one day. Each lets samples expire before its *cutoff*.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cutoffs {
    pub(super) rules: Vec<RetentionRule>,
    /// Days since 1970.
    pub(super) day: i64,
    /// Cluster time when other rules took their place. Later corrections may refill their times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) ended_ms: Option<i64>,
}

impl RetentionRule {
    /// A rule for the series whose stored labels match. Without `days`, it never expires them.
    pub fn new(selector: &[Matcher], days: Option<u32>) -> RetentionRule {
        let each = selector.iter().map(|it| (it.name().into(), it.op(), it.value().into()));
        let mut matchers = Vec::from_iter(each);
        matchers.sort();
        RetentionRule { matchers, days }
    }

    /// How long it keeps its series, if it limits that.
    pub fn days(&self) -> Option<u32> {
        self.days
    }

    pub fn selector(&self) -> String {
        let each = self.matchers.iter().map(|(name, op, value)| format!("{name}{op}{value:?}"));
        format!("{{{}}}", Vec::from_iter(each).join(", "))
    }

    pub fn label_names(&self) -> impl Iterator<Item = &str> {
        self.matchers.iter().map(|(name, ..)| name.as_str())
    }

    /// About how much of the cluster state it takes.
    pub fn bytes(&self) -> usize {
        self.matchers.iter().map(|(name, _, value)| name.len() + value.len() + 16).sum()
    }

    pub fn compile(&self) -> Option<Vec<Matcher>> {
        let each = self.matchers.iter().map(|(name, op, value)| Matcher::new(name, *op, value));
        let compiled = each.collect::<Result<_, _>>();
        compiled.inspect_err(|_| tracing::error!("a retention rule does not compile")).ok()
    }
}

impl Cutoffs {
    /// The cutoffs that these rules have at a time.
    pub fn at(rules: &[RetentionRule], time_ms: i64) -> Cutoffs {
        Cutoffs { rules: rules.to_vec(), day: time_ms.div_euclid(DAY_MS), ended_ms: None }
    }

    /// One for each rule that lets samples expire, named by its selector.
    pub fn tombstones(&self) -> impl Iterator<Item = Tombstone> {
        self.beyond(&[]).filter_map(|at| self.tombstone(at))
    }

    pub(super) fn tombstone(&self, at: usize) -> Option<Tombstone> {
        let rule = &self.rules[at];
        let mut matchers = rule.compile()?;
        matchers.extend(self.ended_ms.and_then(not_after));
        let last_ms = self.first_day(at)? * DAY_MS - 1;
        let mut tombstone = Tombstone::new(&rule.selector(), matchers, i64::MIN, last_ms);
        tombstone.except = self.longer(at).map(RetentionRule::compile).collect::<Option<_>>()?;
        Some(tombstone)
    }

    /// The positions of the rules that may expire something that the `others` do not.
    pub(super) fn beyond(&self, others: &[Cutoffs]) -> impl Iterator<Item = usize> {
        let limited = (0..self.rules.len()).filter(|at| self.rules[*at].days.is_some());
        limited.filter(move |at| !others.iter().any(|other| other.covers(self, *at)))
    }

    /// Like [`Cutoffs::beyond`], but without the rules whose samples a wider rule has let expire
    /// already. Nodes of all releases must apply `beyond` alike, so only proposals use this.
    pub(super) fn shorter_than(&self, others: &[Cutoffs]) -> impl Iterator<Item = usize> {
        self.beyond(others).filter(move |at| !others.iter().any(|other| other.includes(self, *at)))
    }

    fn includes(&self, other: &Cutoffs, at: usize) -> bool {
        (0..self.rules.len()).any(|own| {
            let mut matchers = self.rules[own].matchers.iter();
            // An exception does no harm if it lets as much expire itself.
            let is_harmless = self.longer(own).all(|it| {
                it.days.map(|days| self.day - i64::from(days)) >= other.first_day(at)
                    || other.longer(at).any(|too| too.matchers == it.matchers)
            });
            matchers.all(|it| other.rules[at].matchers.contains(it) || selects_all(it))
                && self.first_day(own) >= other.first_day(at)
                && is_harmless
        })
    }

    fn covers(&self, other: &Cutoffs, at: usize) -> bool {
        (0..self.rules.len()).any(|own| {
            self.rules[own].matchers == other.rules[at].matchers
                && self.expires_as_much(own, other, at)
        })
    }

    /// Whether a rule has no earlier cutoff than one of `other`, and no further exceptions.
    fn expires_as_much(&self, own: usize, other: &Cutoffs, at: usize) -> bool {
        self.first_day(own) >= other.first_day(at)
            && self.longer(own).all(|it| other.longer(at).any(|too| too.matchers == it.matchers))
    }

    /// The rules that keep their series for longer than a later rule would.
    pub(super) fn sparing(&self) -> impl Iterator<Item = &RetentionRule> {
        let limited = (0..self.rules.len()).filter(|at| self.rules[*at].days.is_some());
        let longer = Vec::from_iter(limited.flat_map(|at| self.longer(at)));
        self.rules.iter().filter(move |rule| longer.contains(rule))
    }

    fn first_day(&self, at: usize) -> Option<i64> {
        Some(self.day - i64::from(self.rules[at].days?))
    }

    /// The earlier rules that keep their series for longer. The others expire them first anyway.
    pub(super) fn longer(&self, at: usize) -> impl Iterator<Item = &RetentionRule> {
        self.rules[..at].iter().filter(move |it| it.days.is_none() || it.days > self.rules[at].days)
    }

    pub(in crate::state) fn bytes(&self) -> usize {
        self.rules.iter().map(RetentionRule::bytes).sum()
    }
}

/// The limits file gives a rule for `{}` this matcher.
fn selects_all(matcher: &(String, MatchOp, String)) -> bool {
    matches!(matcher, (name, MatchOp::NotEqual, value) if name == METRIC_NAME && value.is_empty())
}

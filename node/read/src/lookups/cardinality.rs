//! Counts the series in the heads of all nodes by tenant and label.
//!
//! Shard owners alone cannot count: a series may be on fallbacks or former owners. So all nodes
//! send the ids and labels of their series in small pages, and a query keeps only ids and counts.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::labels::{METRIC_NAME, split_label};
use proto::rpc::{HeadGroup, HeadPage};
use proto::{KeyedMap, Labels, Matcher, TenantName};

use crate::context::{
    Budget, Found, LabelRules, PageSink, ReadContext, ReadError, TimeRange, invalid_page,
};
use crate::evaluation::{QuerierError, RunningQuery};
use crate::select::read_heads;

/// Memory per id, and per label or tenant without its text, allowing for hash table growth.
const ID_BYTES: usize = 56;
const ENTRY_BYTES: usize = 192;
/// Each matcher needs one bit of a `u64` in [`MatcherSieve`].
const MATCHERS_MAX: usize = 64;

pub type Count = (String, u64);

/// The series in memory. Each list has the greatest counts first.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Cardinality {
    pub series: u64,
    /// Number of distinct label pairs.
    pub pairs: u64,
    /// Chunks of one copy of each series.
    pub chunks: u64,
    /// First and last time of a sample.
    pub times: Option<TimeRange>,
    pub series_by_metric: Vec<Count>,
    /// Different values of each label name.
    pub values_by_name: Vec<Count>,
    /// Bytes that each label name and its values take in all series, as Prometheus 3 stores them.
    pub bytes_by_name: Vec<Count>,
    /// Series of each `name=value`.
    pub series_by_pair: Vec<Count>,
    pub series_by_tenant: Vec<Count>,
}

/// The series in memory by their labels, which are sorted by name.
pub struct LabelCounts {
    pub series: u64,
    pub labels: Vec<LabelCount>,
}

pub struct LabelCount {
    pub name: String,
    pub values: u64,
    pub series: u64,
    /// The values with the most series.
    pub top: Vec<Count>,
}

#[derive(Default)]
struct SeriesTally {
    /// Only the series that match all of these count.
    matchers: Vec<Matcher>,
    /// The label and the value that matchers see in a series without that label.
    implied: Option<(String, TenantName)>,
    ids: KeyedMap<u128, ()>,
    pairs: KeyedMap<Labels, u64>,
    tenants: BTreeMap<String, u64>,
    chunks: u64,
    times: Option<TimeRange>,
}

/// What a page adds to a tally. It is applied only once the whole page has passed its checks.
#[derive(Default)]
struct Addition<'p> {
    ids: Vec<u128>,
    /// New series for each label pair of the page.
    pairs: Vec<u64>,
    tenants: Vec<(&'p str, u64)>,
    chunks: u64,
}

/// Applies matchers to the series of a page, with one bit for each matcher.
#[derive(Default)]
struct MatcherSieve {
    /// The matchers that a series without labels fails.
    failed: u64,
    /// For each label pair of the page, the matchers whose result it flips.
    reversed: Vec<u64>,
}

impl MatcherSieve {
    fn of(page: &HeadPage, tally: &SeriesTally) -> MatcherSieve {
        let mut sieve = MatcherSieve { failed: 0, reversed: vec![0; page.pairs.len()] };
        for (bit, matcher) in tally.matchers.iter().enumerate() {
            let implied = tally.implied.as_ref().filter(|(name, _)| name == matcher.name());
            let matches_missing = matcher.matches(implied.map_or("", |(_, it)| it.as_str()));
            sieve.failed |= u64::from(!matches_missing) << bit;
            for (pair, reversed) in page.pairs.iter().zip(&mut sieve.reversed) {
                let Some(([name, value], _)) = split_label(pair) else { continue };
                let reverses = name == matcher.name().as_bytes()
                    && matcher.matches_bytes(value) != matches_missing;
                *reversed |= u64::from(reverses) << bit;
            }
        }
        sieve
    }

    fn takes(&self, pairs: &[u32]) -> bool {
        let reversed = pairs.iter().filter_map(|pair| self.reversed.get(*pair as usize));
        reversed.fold(self.failed, |failed, bits| failed ^ bits) == 0
    }
}

impl PageSink for SeriesTally {
    /// Counts the new series of a page. An error leaves the tally unchanged, because another node
    /// may still send the same series.
    fn add(&mut self, page: &HeadPage, budget: &Budget) -> Result<(), ReadError> {
        let mut new = Addition { pairs: vec![0; page.pairs.len()], ..Addition::default() };
        let sieve = MatcherSieve::of(page, self);
        for group in &page.groups {
            self.find_new(group, &sieve, &mut new).ok_or_else(invalid_page)?;
        }
        let mut bytes = new.ids.len() * ID_BYTES;
        let mut pairs = Vec::new();
        for (pair, series) in page.pairs.iter().zip(new.pairs).filter(|(_, series)| *series > 0) {
            // A copy, so that the page is freed.
            let pair = Labels::from_canonical(Bytes::copy_from_slice(pair));
            let pair = pair.map_err(|_| invalid_page())?;
            if !self.pairs.contains_key(&pair) {
                bytes += ENTRY_BYTES + pair.as_bytes().len();
            }
            pairs.push((pair, series));
        }
        let unknown = new.tenants.iter().filter(|(name, _)| !self.tenants.contains_key(*name));
        bytes += unknown.map(|(name, _)| ENTRY_BYTES + name.len()).sum::<usize>();
        budget.take(bytes as u64)?;
        self.ids.extend(new.ids.into_iter().map(|id| (id, ())));
        for (pair, series) in pairs {
            *self.pairs.entry(pair).or_default() += series;
        }
        for (tenant, series) in new.tenants {
            *self.tenants.entry(tenant.to_owned()).or_default() += series;
        }
        self.chunks += new.chunks;
        for group in &page.groups {
            let start_ms = self.times.map_or(group.min_ms, |all| all.start_ms.min(group.min_ms));
            let end_ms = self.times.map_or(group.max_ms, |all| all.end_ms.max(group.max_ms));
            self.times = Some(TimeRange { start_ms, end_ms });
        }
        Ok(())
    }
}

impl SeriesTally {
    /// `None` if the columns of the group do not fit together.
    fn find_new<'p>(
        &self,
        group: &'p HeadGroup,
        sieve: &MatcherSieve,
        new: &mut Addition<'p>,
    ) -> Option<()> {
        let before = new.ids.len();
        let mut rest = group.pairs.as_slice();
        for (index, [low, high]) in group.ids.as_chunks().0.iter().enumerate() {
            let pairs = rest.split_off(..*group.lengths.get(index)? as usize)?;
            let id = u128::from(*high) << 64 | u128::from(*low);
            if self.ids.contains_key(&id) || !sieve.takes(pairs) {
                continue;
            }
            new.ids.push(id);
            new.chunks += u64::from(*group.chunks.get(index)?);
            for number in pairs {
                *new.pairs.get_mut(*number as usize)? += 1;
            }
        }
        let series = (new.ids.len() - before) as u64;
        new.tenants.extend((series > 0).then_some((group.tenant.as_str(), series)));
        Some(())
    }

    fn top(&self, limit: usize, budget: &Budget) -> Result<Cardinality, ReadError> {
        let mut pairs = Vec::with_capacity(self.pairs.len());
        let mut names: KeyedMap<&str, (u64, u64)> = KeyedMap::default();
        for (pair, series) in &self.pairs {
            proto::throttle::point();
            let Some((name, value)) = pair.iter().next() else { continue };
            let (values, bytes) = names.entry(name).or_default();
            *values += 1;
            *bytes += series * (stored_bytes(name) + stored_bytes(value));
            pairs.push(([name, "=", value], *series));
        }
        let metrics = pairs.iter().filter(|([name, ..], _)| *name == METRIC_NAME);
        let metrics = metrics.map(|([.., metric], series)| ([*metric], *series));
        let values = names.iter().map(|(name, (values, _))| ([*name], *values));
        let bytes = names.iter().map(|(name, (_, bytes))| ([*name], *bytes));
        let tenants = self.tenants.iter().map(|(name, series)| ([name.as_str()], *series));
        Ok(Cardinality {
            series: self.ids.len() as u64,
            pairs: self.pairs.len() as u64,
            chunks: self.chunks,
            times: self.times,
            series_by_metric: greatest(metrics.collect(), limit, budget)?,
            values_by_name: greatest(values.collect(), limit, budget)?,
            bytes_by_name: greatest(bytes.collect(), limit, budget)?,
            series_by_tenant: greatest(tenants.collect(), limit, budget)?,
            series_by_pair: greatest(pairs, limit, budget)?,
        })
    }
}

impl SeriesTally {
    /// Of these labels with `limit` values each, or of all without any.
    fn by_label(
        &self,
        names: Option<&[String]>,
        rules: &LabelRules,
        limit: usize,
        budget: &Budget,
    ) -> Result<LabelCounts, ReadError> {
        let tenant_label = rules.tenant_label.as_str();
        let stored = self.pairs.iter().filter_map(|(pair, it)| Some((pair.iter().next()?, *it)));
        // Queries that add the tenant label show a stored one under another name.
        let stored = stored.filter(|((name, value), _)| {
            *name != tenant_label || rules.implied_tenant().is_some_and(|it| it.as_str() != *value)
        });
        let tenants = self.tenants.iter().filter(|(name, _)| rules.labels_tenant(name));
        let tenants = tenants.map(|(name, it)| ((tenant_label, name.as_str()), *it));
        let mut all: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for ((name, value), series) in stored.chain(tenants) {
            proto::throttle::point();
            if names.is_none_or(|names| names.iter().any(|it| it == name)) {
                all.entry(name).or_default().push(([value], series));
            }
        }
        let labels = all.into_iter().map(|(name, counts)| {
            Ok(LabelCount {
                name: name.to_owned(),
                values: counts.len() as u64,
                series: counts.iter().map(|(_, series)| series).sum(),
                top: greatest(counts, names.map_or(0, |_| limit), budget)?,
            })
        });
        let labels = labels.collect::<Result<_, ReadError>>()?;
        Ok(LabelCounts { series: self.ids.len() as u64, labels })
    }
}

/// Prometheus prefixes a string with its length, in one byte or four.
fn stored_bytes(text: &str) -> u64 {
    text.len() as u64 + if text.len() < 255 { 1 } else { 4 }
}

/// The `limit` greatest counts, with ties ordered by name. Each name is joined from `N` strings.
fn greatest<const N: usize>(
    mut counts: Vec<([&str; N], u64)>,
    limit: usize,
    budget: &Budget,
) -> Result<Vec<Count>, ReadError> {
    if counts.len() > limit {
        counts.select_nth_unstable_by_key(limit, |(name, count)| (u64::MAX - count, *name));
        counts.truncate(limit);
    }
    counts.sort_unstable_by_key(|(name, count)| (u64::MAX - count, *name));
    let texts = counts.iter().flat_map(|(name, _)| name).map(|part| part.len());
    // Each name is held twice: here and in the response.
    budget.take(2 * (texts.sum::<usize>() + counts.len() * size_of::<Count>()) as u64)?;
    Ok(counts.into_iter().map(|(name, count)| (name.concat(), count)).collect())
}

impl RunningQuery<'_> {
    /// The series in the memory of all nodes, with lists of at most `limit` entries.
    pub async fn cardinality(&self, limit: usize) -> Result<Found<Cardinality>, QuerierError> {
        self.cardinality_matching(&[], limit).await
    }

    /// Like [`Self::cardinality`], for the series that match all matchers.
    pub async fn cardinality_matching(
        &self,
        matchers: &[Matcher],
        limit: usize,
    ) -> Result<Found<Cardinality>, QuerierError> {
        let (tenants, labels) = self.pipeline.context.split(matchers);
        self.read(count(&self.pipeline.context, tenants, labels, limit)).await
    }

    /// See [`SeriesTally::by_label`].
    pub async fn label_counts(
        &self,
        matchers: &[Matcher],
        names: Option<Vec<String>>,
        limit: usize,
    ) -> Result<LabelCounts, QuerierError> {
        let context = &self.pipeline.context;
        let (tenants, labels) = context.split(matchers);
        let tally = self.read(tally(context, tenants, labels)).await?.items;
        let budget = context.slot.budget.clone();
        let rules = context.request.labels.clone();
        Ok(self.compute(move || tally.by_label(names.as_deref(), &rules, limit, &budget)).await??)
    }
}

/// Counts the series whose tenants and stored labels match.
pub(crate) async fn count(
    context: &ReadContext,
    tenants: Vec<Matcher>,
    matchers: Vec<Matcher>,
    limit: usize,
) -> Result<Found<Cardinality>, ReadError> {
    let Found { items: tally, warnings } = tally(context, tenants, matchers).await?;
    let budget = context.slot.budget.clone();
    let items = context.compute(move || tally.top(limit, &budget)).await??;
    Ok(Found { items, warnings })
}

async fn tally(
    context: &ReadContext,
    tenants: Vec<Matcher>,
    matchers: Vec<Matcher>,
) -> Result<Found<SeriesTally>, ReadError> {
    context.check_unrestricted()?;
    if matchers.len() > MATCHERS_MAX {
        return Err(ReadError::Limit(format!("the selector has over {MATCHERS_MAX} matchers")));
    }
    let rules = &context.request.labels;
    let implied = rules.implied_tenant().map(|it| (rules.tenant_label.clone(), it.clone()));
    let tally = Arc::new(Mutex::new(SeriesTally { matchers, implied, ..SeriesTally::default() }));
    let warnings = read_heads(context, &tenants, tally.clone()).await?;
    let items = std::mem::take(&mut *tally.lock());
    Ok(Found { items, warnings })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Series `up{job=…}` of one tenant, by id and job.
    fn page(series: &[(u64, &str)]) -> HeadPage {
        let pair = |name, value| Labels::from_pairs([(name, value)]).unwrap().to_bytes();
        let jobs = series.iter().map(|(_, job)| pair("job", *job));
        let group = HeadGroup {
            tenant: "a".to_owned(),
            ids: series.iter().flat_map(|(id, _)| [*id, 7]).collect(),
            chunks: vec![2; series.len()],
            lengths: vec![2; series.len()],
            pairs: (1..=series.len() as u32).flat_map(|job| [0, job]).collect(),
            min_ms: series[0].0 as i64,
            max_ms: series[0].0 as i64,
        };
        let pairs = [pair(METRIC_NAME, "up")].into_iter().chain(jobs).collect();
        HeadPage { pairs, groups: vec![group], next: None }
    }

    fn counts(counts: &[(&str, u64)]) -> Vec<Count> {
        counts.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
    }

    #[test]
    fn only_series_that_match_all_matchers_count() {
        for (selector, series) in [
            (r#"up{job="y"}"#, 2),
            (r#"up{job!="y", job!="w", none=""}"#, 1),
            (r#"up{none="1"}"#, 0),
            (r#"{job=~".+"}"#, 4),
        ] {
            let matchers = crate::selectors_of(selector).unwrap();
            let mut tally = SeriesTally { matchers: matchers.concat(), ..SeriesTally::default() };
            let all = page(&[(1, "x"), (2, "y"), (3, "y"), (4, "w")]);
            tally.add(&all, &Budget::new(u64::MAX)).unwrap();
            assert_eq!(tally.ids.len(), series, "{selector}");
        }
    }

    #[test]
    fn copies_count_once_and_a_failed_page_counts_nothing() {
        let budget = Budget::new(u64::MAX);
        let mut tally = SeriesTally::default();
        tally.add(&page(&[(1, "x"), (2, "y")]), &budget).unwrap();
        let second = page(&[(2, "y"), (3, "y"), (4, "w")]);
        assert!(matches!(tally.add(&second, &Budget::new(9)), Err(ReadError::Limit(_))));
        let mut broken = second.clone();
        broken.groups[0].pairs[5] = 99;
        assert!(matches!(tally.add(&broken, &budget), Err(ReadError::Damaged(_))));
        tally.add(&second, &budget).unwrap();
        let expected = Cardinality {
            series: 4,
            pairs: 4,
            chunks: 8,
            times: Some(TimeRange { start_ms: 1, end_ms: 2 }),
            series_by_metric: counts(&[("up", 4)]),
            values_by_name: counts(&[("job", 3), ("__name__", 1)]),
            bytes_by_name: counts(&[("__name__", 48), ("job", 24)]),
            series_by_pair: counts(&[("__name__=up", 4), ("job=y", 2), ("job=w", 1)]),
            series_by_tenant: counts(&[("a", 4)]),
        };
        assert_eq!(tally.top(3, &budget).unwrap(), expected);
    }
}

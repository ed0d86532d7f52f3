//! Decides what becomes of each series of a sender: the node's rules apply first, then the label
//! that names a tenant, then that tenant's rules. See ADR 0037.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::TenantName;
use proto::labels::{DELTA, TEMPORALITY_LABEL};
use tenants::limits_file::Limits;
use tenants::relabel::{LabelSet, Relabeling};
use tenants::users::Caller;

use super::SeriesWriter;
use super::request::{LabelSpans, Request, SeriesRules, short_name_of, shown};

/// Mimir shows the tenant to its rules in this label.
const TENANT_ID: &str = "__meta_tenant_id";
/// Most tenants that the series of one request may name.
pub(super) const TENANTS_MAX: usize = 10_000;

/// The relabelling of one tenant's series.
pub struct Relabeler {
    tenant: TenantName,
    of_node: Arc<Relabeling>,
    of_tenant: Arc<Relabeling>,
    shows_tenant: bool,
    pub(super) split: Option<Split>,
    /// This label is removed where it names the tenant.
    pub(super) implied_label: Option<String>,
    pub(super) has_kept_last: bool,
    labels: LabelSet,
}

/// One pass over a request whose series name their tenants.
#[derive(Clone)]
pub(super) struct Split {
    pub label: String,
    /// Only for the first pass, which takes the series without the label and finds the tenants.
    pub caller: Option<Arc<Caller>>,
    /// Whether the request itself has no tenant. The first pass then takes no series.
    pub lacks_tenant: bool,
    /// The other tenants, each with the number of its series.
    pub others: BTreeMap<TenantName, u64>,
}

/// What becomes of a series.
pub enum Fate<'l> {
    Same,
    /// It is stored with these label entries.
    Changed(&'l [u8]),
    Dropped,
    /// Another pass takes it.
    Foreign,
    /// It names a tenant that it may not have.
    Refused(String),
}

impl Relabeler {
    pub fn new(tenant: TenantName, limits: &Limits) -> Relabeler {
        let (of_node, of_tenant) = (limits.relabel_file().rules(), limits.relabeling(&tenant));
        let shows_tenant = of_tenant.reads(TENANT_ID);
        let labels = LabelSet::default();
        Relabeler {
            tenant,
            of_node,
            of_tenant,
            shows_tenant,
            split: None,
            implied_label: None,
            has_kept_last: false,
            labels,
        }
    }

    /// Whether it would leave every series as it is.
    pub fn is_idle(&self) -> bool {
        self.of_node.is_empty() && self.of_tenant.is_empty() && self.split.is_none()
    }

    /// Whether an earlier pass has dealt with all that belongs to no tenant in particular.
    pub(super) fn is_later_pass(&self) -> bool {
        self.split.as_ref().is_some_and(|split| split.caller.is_none())
    }

    #[inline]
    pub fn fate_of(&mut self, entries: &[u8]) -> Fate<'_> {
        self.decide(entries, true)
    }

    /// The labels that a series would be stored with in this pass.
    pub(super) fn stored_labels<'l>(&'l mut self, entries: &'l [u8]) -> Option<&'l [u8]> {
        match self.decide(entries, false) {
            Fate::Same => Some(entries),
            Fate::Changed(changed) => Some(changed),
            Fate::Dropped | Fate::Foreign | Fate::Refused(_) => None,
        }
    }

    #[inline]
    fn decide(&mut self, entries: &[u8], notes_tenant: bool) -> Fate<'_> {
        let is_later_pass = self.is_later_pass();
        self.has_kept_last = false;
        let labels = &mut self.labels;
        // Invalid labels are rejected further on, with their reason.
        if !labels.read(entries) || labels.is_empty() {
            return match &self.split {
                Some(_) if is_later_pass => Fate::Foreign,
                Some(_) => Fate::Refused("its labels are invalid, so its tenant is unknown".into()),
                None => Fate::Same,
            };
        }
        let is_delta = labels.get(TEMPORALITY_LABEL.as_bytes()) == DELTA.as_bytes();
        if !self.of_node.apply(labels) {
            return if is_later_pass { Fate::Foreign } else { Fate::Dropped };
        }
        if let Some(split) = &mut self.split {
            let named = labels.get(split.label.as_bytes());
            let is_own =
                named == self.tenant.as_str().as_bytes() || named.is_empty() && !is_later_pass;
            if !is_own || split.lacks_tenant {
                let noted = if notes_tenant { split.add(named) } else { Ok(()) };
                return noted.map_or_else(Fate::Refused, |()| Fate::Foreign);
            }
            labels.set(split.label.as_bytes(), &[]);
        }
        if let Some(name) = self.implied_label.as_ref().map(String::as_bytes)
            && labels.get(name) == self.tenant.as_str().as_bytes()
        {
            labels.set(name, &[]);
        }
        if self.shows_tenant {
            labels.set(TENANT_ID.as_bytes(), self.tenant.as_str().as_bytes());
        }
        let is_kept = self.of_tenant.apply(labels);
        if self.shows_tenant {
            labels.set(TENANT_ID.as_bytes(), &[]);
        }
        if !is_kept || labels.is_empty() {
            return Fate::Dropped;
        }
        self.has_kept_last = true;
        if is_delta {
            // Without this label, queries would take the deltas for the values of a counter.
            labels.set(TEMPORALITY_LABEL.as_bytes(), DELTA.as_bytes());
        }
        if !labels.is_changed() {
            return Fate::Same;
        }
        match labels.encode() {
            same if is_delta && same == entries => Fate::Same,
            changed => Fate::Changed(changed),
        }
    }
}

impl Split {
    /// Notes the tenant of a series for a later pass.
    fn add(&mut self, named: &[u8]) -> Result<(), String> {
        let Some(caller) = &self.caller else { return Ok(()) };
        if named.is_empty() {
            let label = &self.label;
            return Err(format!("neither the label {label} nor a header names its tenant"));
        }
        let tenant = TenantName::new(&String::from_utf8_lossy(named)).map_err(|_| {
            format!("{} in the label {} is not a valid tenant name", shown(named), self.label)
        })?;
        if !caller.may_name(&tenant) {
            return Err(format!("user {} may not write as {tenant}", caller.name));
        }
        if self.others.len() >= TENANTS_MAX && !self.others.contains_key(&tenant) {
            return Err(format!("a request may name at most {TENANTS_MAX} tenants"));
        }
        *self.others.entry(tenant).or_default() += 1;
        Ok(())
    }
}

impl Request {
    /// Beyond this the request fails as too large. Until then it must not grow.
    #[inline]
    fn has_room_for(&self, rules: &SeriesRules<'_>, labels: &[u8], changed: &[u8]) -> bool {
        self.relabeled_bytes + changed.len().saturating_sub(labels.len())
            <= rules.histogram_bytes_max
    }

    /// Adds what `fill` writes of one series. `keep` adds its labels if they stay as they are.
    /// Returns `false` if another pass takes the series.
    #[inline]
    pub(super) fn add_series(
        &mut self,
        rules: &SeriesRules<'_>,
        relabeler: Option<&mut Relabeler>,
        labels: &[u8],
        keep: impl FnOnce(&mut LabelSpans),
        fill: impl FnOnce(&mut SeriesWriter<'_>),
    ) -> bool {
        let fate = relabeler.map_or(Fate::Same, |relabeler| relabeler.fate_of(labels));
        let (stored, is_skipped) = match fate {
            Fate::Same => (labels, false),
            Fate::Changed(changed) => {
                let is_skipped = !self.has_room_for(rules, labels, changed);
                self.relabeled_bytes += changed.len().saturating_sub(labels.len());
                (changed, is_skipped)
            }
            Fate::Dropped | Fate::Refused(_) => (labels, true),
            Fate::Foreign => return false,
        };
        let mut writer = SeriesWriter::new(self, rules, stored);
        if is_skipped {
            writer.skip();
        }
        fill(&mut writer);
        match (fate, writer.skipped()) {
            (Fate::Refused(why), Some(skipped)) => {
                let why = || format!("{}: {why}", short_name_of(labels));
                self.rejections.add_of_any_tenant("invalid_tenant", skipped.samples, why);
            }
            (_, Some(skipped)) => self.dropped.add(skipped),
            (fate, None) => writer.finish(|spans| match fate {
                Fate::Changed(changed) => spans.push_copy(changed),
                _ => keep(spans),
            }),
        }
        true
    }
}

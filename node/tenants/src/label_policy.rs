//! Access by label: which series of its tenants a reader may see. See ADR 0047.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::{Matcher, Regexes, TenantName};
use query::syntax::{ExprKind, Selector, parse_filter};

use proto::scope::TenantScope;

/// The header in which a proxy narrows what its user may read, as for Mimir.
pub const POLICY_HEADER: &str = "x-prom-label-policy";
/// Most selectors that apply to one request. Each of them costs a read of its own.
pub(crate) const SELECTORS_MAX: usize = 64;
/// Most bytes of all values of the header.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// The series of some tenants that match all matchers.
#[derive(Clone, Debug, PartialEq)]
pub struct Allowed {
    pub tenants: TenantScope,
    pub matchers: Vec<Matcher>,
}

/// A series is visible if any entry allows it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LabelPolicy(pub Vec<Allowed>);

impl LabelPolicy {
    /// Joins the entries with the same matchers, because each entry costs a read.
    pub fn of(entries: impl IntoIterator<Item = Allowed>) -> LabelPolicy {
        let mut all: Vec<Allowed> = Vec::new();
        for entry in entries {
            match all.iter_mut().find(|known| known.matchers == entry.matchers) {
                Some(known) => known.tenants = known.tenants.joined(&entry.tenants),
                None => all.push(entry),
            }
        }
        LabelPolicy(all)
    }

    /// Parses the values of [`POLICY_HEADER`]: `TENANT:SELECTOR`, with the selector URL-encoded and
    /// commas between several. A value is `None` if it is not ASCII.
    pub fn of_header(values: &[Option<&str>]) -> Result<Option<LabelPolicy>, String> {
        if values.iter().flatten().map(|value| value.len()).sum::<usize>() > HEADER_BYTES_MAX {
            return Err(format!("it is longer than {HEADER_BYTES_MAX} bytes"));
        }
        let mut regexes = Regexes::default();
        let mut policy = LabelPolicy::default();
        for value in values {
            for entry in entries(value.ok_or("it is not ASCII: URL-encode the selector")?) {
                policy.0.push(allowed_by(entry.trim(), &mut regexes)?);
            }
        }
        if policy.0.len() > SELECTORS_MAX {
            return Err(format!("it has more than {SELECTORS_MAX} selectors"));
        }
        Ok((!values.is_empty()).then(|| LabelPolicy::of(policy.0)))
    }

    /// The series that both policies allow.
    fn and(&self, other: &LabelPolicy) -> LabelPolicy {
        let pairs = self.0.iter().flat_map(|own| other.0.iter().map(move |other| (own, other)));
        let both = pairs.filter_map(|(own, other)| {
            let tenants = own.tenants.common(&other.tenants)?;
            Some(Allowed { tenants, matchers: [&own.matchers[..], &other.matchers].concat() })
        });
        LabelPolicy::of(both)
    }

    /// The same policy with fewer series that are read twice. Only single matchers can be negated.
    fn without_overlaps(mut self) -> LabelPolicy {
        self.0.sort_by_key(|entry| entry.matchers.len());
        let mut singles: Vec<(TenantScope, Matcher)> = Vec::new();
        for entry in &mut self.0 {
            let own = <&[Matcher; 1]>::try_from(&entry.matchers[..]).ok().map(|[it]| it.negated());
            let earlier = singles.iter().filter(|(tenants, _)| tenants.covers(&entry.tenants));
            entry.matchers.extend(earlier.map(|(_, negated)| negated.clone()));
            singles.extend(own.map(|negated| (entry.tenants.clone(), negated)));
        }
        self
    }

    /// The tenants of which some series are visible, or of which all are.
    fn tenants(&self, only_whole: bool) -> TenantScope {
        let counted = self.0.iter().filter(|it| !only_whole || it.matchers.is_empty());
        counted.fold(TenantScope::Only(BTreeSet::new()), |all, it| all.joined(&it.tenants))
    }

    /// The entries that matter to a reader of these tenants; `None` if nothing is hidden from it.
    pub fn within(&self, scope: &TenantScope) -> Option<LabelPolicy> {
        let whole = self.tenants(true);
        if whole.covers(scope) {
            return None;
        }
        let needed = self.0.iter().filter(|it| {
            let common = it.tenants.common(scope);
            common.is_some_and(|common| it.matchers.is_empty() || !whole.covers(&common))
        });
        Some(LabelPolicy(needed.cloned().collect()))
    }
}

/// What restricts the reads of one request, beyond the tenants of its caller.
#[derive(Clone, Debug, Default)]
pub struct Restriction {
    /// The selectors of the user.
    pub own: Option<Arc<LabelPolicy>>,
    /// Those of [`POLICY_HEADER`].
    pub sent: Option<LabelPolicy>,
}

impl Restriction {
    pub fn has_selectors(&self) -> bool {
        self.own.is_some() || self.sent.is_some()
    }

    /// The tenants and series that a request reads. `is_named` says whether the request has chosen
    /// `scope`, which is all tenants of its caller otherwise.
    ///
    /// # Errors
    /// Why the request is forbidden.
    pub fn apply(
        &self,
        mut scope: TenantScope,
        is_named: bool,
    ) -> Result<(TenantScope, Option<LabelPolicy>), String> {
        if let Some(sent) = &self.sent {
            let listed = sent.tenants(false);
            let common = listed.common(&scope).filter(|_| !is_named || listed.covers(&scope));
            scope = common.ok_or(
                "the header X-Prom-Label-Policy lacks a tenant that the request reads: add \
                 TENANT:{} to allow all of its series",
            )?;
        }
        let own = self.own.as_ref().and_then(|own| own.within(&scope));
        let policy = match (own, self.sent.as_ref().and_then(|sent| sent.within(&scope))) {
            (Some(own), Some(sent)) => Some(own.and(&sent)),
            (own, sent) => own.or(sent),
        };
        match policy.as_ref().map_or(0, |policy| policy.0.len()) {
            count if count > SELECTORS_MAX => Err(format!(
                "{count} selectors restrict this request, and at most {SELECTORS_MAX} are allowed: \
                 name one tenant, or join selectors with a regular expression"
            )),
            _ => Ok((scope, policy.map(LabelPolicy::without_overlaps))),
        }
    }
}

/// The matchers of a selector, which may match all series.
pub fn matchers_of(text: &str, regexes: &mut Regexes) -> Result<Vec<Matcher>, String> {
    match parse_filter(text, regexes).map_err(|error| format!("{text:?}: {error}"))?.kind {
        ExprKind::Selector(Selector { matchers, shift, extension: None, .. })
            if shift.offset_ms == 0 && shift.offset.is_none() && shift.at.is_none() =>
        {
            Ok(matchers)
        }
        _ => Err(format!("{text:?} is not a selector such as {{namespace=\"a\"}}")),
    }
}

/// Splits at commas. People leave selectors unencoded, so commas in braces and quotes stay.
fn entries(value: &str) -> impl Iterator<Item = &str> {
    let mut quote = None;
    let mut is_escaped = false;
    let mut is_in_braces = false;
    value.split(move |next: char| {
        match (quote, next) {
            (Some(_), _) if is_escaped => is_escaped = false,
            (Some('"' | '\''), '\\') => is_escaped = true,
            (Some(open), _) if open == next => quote = None,
            (None, '"' | '\'' | '`') if is_in_braces => quote = Some(next),
            (None, '{' | '}') => is_in_braces = next == '{',
            _ => {}
        }
        next == ',' && !is_in_braces
    })
}

fn allowed_by(entry: &str, regexes: &mut Regexes) -> Result<Allowed, String> {
    // The name of a tenant may have colons too, and the selector begins with a brace.
    let brace = [":{", ":%7B", ":%7b"].iter().filter_map(|start| entry.find(start)).min();
    let colon = brace.or_else(|| entry.find(':'));
    let colon = colon.ok_or_else(|| format!("{entry:?} is not TENANT:SELECTOR"))?;
    let tenant = TenantName::new(&entry[..colon]).map_err(|error| error.to_string())?;
    let text = percent_decoded(&entry[colon + 1..]).ok_or("a selector is not URL-encoded")?;
    Ok(Allowed {
        tenants: TenantScope::Only([tenant].into()),
        matchers: matchers_of(&text, regexes)?,
    })
}

/// A `+` stays, as in a path: it is part of many regular expressions.
fn percent_decoded(text: &str) -> Option<String> {
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8().ok()?;
    // The library keeps a `%` without two digits, and each valid escape saves two bytes.
    (decoded.len() + 2 * text.matches('%').count() == text.len()).then(|| decoded.into_owned())
}

#[cfg(test)]
mod tests;

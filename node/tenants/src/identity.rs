//! Who has logged in, and what its grants add up to.
//!
//! Several rules may match a token, and each one gives its permissions only for its own tenants. A
//! [`Caller`] has one set of each, so every request gets the caller that suits its route.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::yaml::or_default;
use proto::scope::TenantScope;
use proto::{Matcher, Regexes, TenantName};
use serde::{Deserialize, Deserializer, Serialize};

use super::label_policy::{Allowed, LabelPolicy, SELECTORS_MAX, matchers_of};
use super::users::{Caller, Permission, Tenants};

/// Names all tenants.
const ALL: &str = "*";
/// Most tenants of a user: every query matches them.
pub(super) const TENANTS_MAX: usize = 400;

/// The values of a token's claims, by their path.
pub type Claims = BTreeMap<String, Vec<String>>;

/// What one entry of the users file gives.
#[derive(Clone, Debug)]
pub struct Grant {
    /// Names the entry for people.
    pub rule: String,
    pub tenants: TenantScope,
    pub permissions: BTreeSet<Permission>,
    /// As typed and as parsed. Without any, all series are visible.
    selectors: Arc<[(String, Vec<Matcher>)]>,
    pub refuses_partial: bool,
}

impl Grant {
    pub(super) fn new(
        rule: String,
        tenants: TenantScope,
        permissions: impl IntoIterator<Item = Permission>,
    ) -> Grant {
        let permissions = permissions.into_iter().collect();
        Grant { rule, tenants, permissions, selectors: Arc::default(), refuses_partial: false }
    }

    /// Applies the keys `selectors` and `partial_response`.
    pub(super) fn with(
        mut self,
        selectors: Option<Vec<String>>,
        partial_response: Option<bool>,
    ) -> Result<Grant, String> {
        self.refuses_partial = partial_response == Some(false);
        let Some(texts) = selectors else { return Ok(self) };
        if !(1..=SELECTORS_MAX).contains(&texts.len()) {
            return Err(format!(
                "selectors needs 1 to {SELECTORS_MAX} entries; without that key, all series are \
                 visible"
            ));
        }
        if self.permissions != [Permission::Read].into() {
            return Err("selectors restrict only reads, so they need permissions: [read]".into());
        }
        let mut regexes = Regexes::default();
        let parsed = texts.into_iter().map(|text| {
            let matchers = matchers_of(&text, &mut regexes)?;
            Ok((text, matchers))
        });
        self.selectors = parsed.collect::<Result<_, String>>()?;
        Ok(self)
    }

    fn is_restricted(&self) -> bool {
        !self.selectors.is_empty()
    }

    /// Whether the other grant would add nothing to this one.
    pub(super) fn covers(&self, other: &Grant) -> bool {
        !self.is_restricted()
            && self.tenants.covers(&other.tenants)
            && self.permissions.is_superset(&other.permissions)
    }

    fn allowed(&self) -> impl Iterator<Item = Allowed> {
        let selected = self.selectors.iter().map(|(_, matchers)| matchers.clone());
        let all = selected.chain((!self.is_restricted()).then(Vec::new));
        all.map(|matchers| Allowed { tenants: self.tenants.clone(), matchers })
    }

    fn row(&self) -> GrantRow {
        let tenants = match &self.tenants {
            TenantScope::All => vec![ALL.to_owned()],
            TenantScope::Only(own) => own.iter().map(TenantName::to_string).collect(),
        };
        let selectors = self.selectors.iter().map(|(text, _)| text.clone()).collect();
        GrantRow {
            rule: self.rule.clone(),
            tenants,
            permissions: self.permissions.clone(),
            selectors,
        }
    }

    /// The grant in one line, for the audit log.
    pub(super) fn describe(&self) -> String {
        let tenants = match &self.tenants {
            TenantScope::All => ALL.to_owned(),
            TenantScope::Only(own) => Vec::from_iter(own.iter().map(TenantName::as_str)).join("|"),
        };
        let permissions =
            BTreeSet::from_iter(self.permissions.iter().filter(|it| **it != Permission::Delete));
        let delete =
            if self.permissions.contains(&Permission::Delete) { " and Delete" } else { "" };
        let selectors = self.selectors.iter().map(|(text, _)| format!(" {text}"));
        format!("{permissions:?}{delete} for {tenants}{}", String::from_iter(selectors))
    }
}

/// Reads `selectors`. A key whose entries are commented out must not mean "all series".
pub(super) fn listed<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<String>>, D::Error> {
    or_default(from).map(Some)
}

pub fn tenants_named(names: &[String]) -> Result<TenantScope, String> {
    if names.iter().any(|name| name == ALL) {
        return Ok(TenantScope::All);
    }
    if names.len() > TENANTS_MAX {
        let found = names.len();
        return Err(format!("{found} tenants; at most {TENANTS_MAX} are allowed, or all: [\"*\"]"));
    }
    let names = names.iter().map(|name| TenantName::new(name)).collect::<Result<_, _>>();
    names.map(TenantScope::Only).map_err(|error| error.to_string())
}

/// A credential that was accepted.
#[derive(Debug)]
pub struct Identity {
    /// Empty if nobody has to log in.
    pub name: String,
    /// The kind of credential, for people.
    pub credential: &'static str,
    pub expires_ms: Option<i64>,
    /// The claims that rules look at.
    pub claims: Claims,
    grants: Vec<Grant>,
    /// The callers of the most frequent routes.
    writer: Option<Arc<Caller>>,
    reader: Option<Arc<Caller>>,
    /// The reader with the tenants of all selectors too, if these add anything.
    restricted: Option<(Arc<Caller>, Arc<LabelPolicy>)>,
}

impl Identity {
    pub(super) fn new(name: String, credential: &'static str, grants: Vec<Grant>) -> Identity {
        let readable = tenants_with(&grants, &[Permission::Read]);
        let hidden = grants.iter().filter(|grant| {
            grant.is_restricted() && !readable.as_ref().is_some_and(|it| it.covers(&grant.tenants))
        });
        let hidden = hidden.map(|grant| grant.tenants.clone()).reduce(|all, it| all.joined(&it));
        let restricted = hidden.map(|hidden| {
            let tenants = readable.iter().fold(hidden, |all, more| all.joined(more)).into();
            let permissions = [Permission::Read].into();
            let readers =
                grants.iter().filter(|grant| grant.permissions.contains(&Permission::Read));
            let policy = LabelPolicy::of(readers.flat_map(Grant::allowed));
            (Arc::new(Caller { name: name.clone(), tenants, permissions }), Arc::new(policy))
        });
        Identity {
            writer: caller_with(&name, &grants, &[Permission::Write]),
            reader: caller_with(&name, &grants, &[Permission::Read]),
            name,
            credential,
            expires_ms: None,
            claims: Claims::new(),
            grants,
            restricted,
        }
    }

    /// Whoever calls a node without users.
    pub fn anyone() -> Identity {
        let grant =
            Grant::new("the node has no users".to_owned(), TenantScope::All, Permission::ALL);
        Identity::new(String::new(), "none", vec![grant])
    }

    /// Whoever calls a path that needs no login.
    pub fn stranger() -> Identity {
        Identity::new(String::new(), "none", Vec::new())
    }

    /// The caller with the tenants for which a grant without selectors has any of these.
    pub fn caller(&self, any_of: &[Permission]) -> Option<Arc<Caller>> {
        match any_of {
            [Permission::Write] => self.writer.clone(),
            [Permission::Read] => self.reader.clone(),
            _ => caller_with(&self.name, &self.grants, any_of),
        }
    }

    /// The caller for a route that applies the policy; `None` if no selector restricts the user.
    pub fn restricted(&self) -> Option<&(Arc<Caller>, Arc<LabelPolicy>)> {
        self.restricted.as_ref()
    }

    /// Whether a grant to write names tenants. A write must then name one, as for any such user,
    /// even if another grant has all tenants.
    pub fn writes_own_tenants(&self) -> bool {
        let mut giving =
            self.grants.iter().filter(|grant| grant.permissions.contains(&Permission::Write));
        giving.any(|grant| grant.tenants != TenantScope::All || grant.is_restricted())
    }

    /// Only the credentials of issuers expire.
    pub fn is_of_issuer(&self) -> bool {
        self.expires_ms.is_some()
    }

    pub fn grants(&self) -> &[Grant] {
        &self.grants
    }

    /// Whether the user gets an error instead of a partial response.
    pub fn refuses_partial(&self) -> bool {
        self.grants.iter().any(|grant| grant.refuses_partial)
    }

    pub fn whoami(&self) -> Whoami {
        Whoami {
            user: self.name.clone(),
            credential: self.credential.to_owned(),
            expires_ms: self.expires_ms,
            claims: self.claims.clone(),
            grants: self.grants.iter().map(Grant::row).collect(),
        }
    }
}

/// The response of `/api/v1/granary/whoami`.
#[derive(Serialize, Deserialize)]
pub struct Whoami {
    pub user: String,
    pub credential: String,
    pub expires_ms: Option<i64>,
    pub claims: Claims,
    pub grants: Vec<GrantRow>,
}

#[derive(Serialize, Deserialize)]
pub struct GrantRow {
    pub rule: String,
    pub tenants: Vec<String>,
    pub permissions: BTreeSet<Permission>,
    pub selectors: Vec<String>,
}

impl From<TenantScope> for Tenants {
    fn from(scope: TenantScope) -> Tenants {
        match scope {
            TenantScope::All => Tenants::All,
            TenantScope::Only(own) => Tenants::Some(own),
        }
    }
}

/// `None` if no grant without selectors has any of the permissions.
fn tenants_with(grants: &[Grant], any_of: &[Permission]) -> Option<TenantScope> {
    let giving = grants.iter().filter(|grant| {
        !grant.is_restricted() && any_of.iter().any(|right| grant.permissions.contains(right))
    });
    giving.map(|grant| grant.tenants.clone()).reduce(|all, more| all.joined(&more))
}

/// The caller has only those permissions that hold for all of its tenants.
fn caller_with(name: &str, grants: &[Grant], any_of: &[Permission]) -> Option<Arc<Caller>> {
    let tenants = tenants_with(grants, any_of)?;
    let held = Permission::ALL.into_iter().filter(|permission| {
        tenants_with(grants, &[*permission]).is_some_and(|given| given.covers(&tenants))
    });
    let permissions = held.collect();
    Some(Arc::new(Caller { name: name.to_owned(), tenants: tenants.into(), permissions }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(tenants: &str, permissions: &[Permission], selector: Option<&str>) -> Grant {
        let names = Vec::from_iter(tenants.split(' ').map(str::to_owned));
        let grant = Grant::new(String::new(), tenants_named(&names).unwrap(), permissions.to_vec());
        grant.with(selector.map(|text| vec![text.to_owned()]), None).unwrap()
    }

    fn shown(caller: Option<Arc<Caller>>) -> String {
        let Some(caller) = caller else { return "none".to_owned() };
        let names = ["a", "b", "c"].map(|name| TenantName::new(name).unwrap());
        let own = names.iter().filter(|name| caller.may_name(name)).map(TenantName::as_str);
        format!("{} {:?}", String::from_iter(own), caller.permissions)
    }

    #[test]
    fn a_permission_holds_only_for_the_tenants_of_its_own_grant() {
        let grants = vec![
            grant("*", &[Permission::Read], None),
            grant("a", &[Permission::Admin, Permission::Write], None),
            grant("b", &[Permission::Write], None),
        ];
        let user = Identity::new("u".to_owned(), "", grants);
        assert_eq!(shown(user.caller(&[Permission::Read])), "abc {Read}");
        assert_eq!(shown(user.caller(&[Permission::Write])), "ab {Write, Read}");
        assert_eq!(shown(user.caller(&[Permission::Admin])), "a {Write, Read, Admin}");
        assert_eq!(shown(user.caller(&[Permission::Admin, Permission::Read])), "abc {Read}");
        assert_eq!(shown(user.caller(&[Permission::Delete])), "none");
    }

    #[test]
    fn only_the_restricted_caller_has_the_tenants_with_selectors() {
        let grants = vec![
            grant("a", &[Permission::Read, Permission::Rules], None),
            grant("a b", &[Permission::Read], Some("{job='x'}")),
        ];
        let user = Identity::new("u".to_owned(), "", grants);
        assert_eq!(shown(user.caller(&[Permission::Read])), "a {Read, Rules}");
        assert_eq!(shown(user.restricted().map(|it| it.0.clone())), "ab {Read}");
    }

    #[test]
    fn selectors_restrict_nobody_who_may_read_the_whole_tenant() {
        let grants = vec![
            grant("*", &[Permission::Read], None),
            grant("a", &[Permission::Read], Some("up")),
        ];
        assert!(Identity::new("u".to_owned(), "", grants).restricted().is_none());
    }
}

//! Decides which tenants and series a request gets of all that its user has. Pure functions.

use std::sync::Arc;

use proto::scope::TenantScope;
use tenants::identity::Identity;
use tenants::label_policy::{LabelPolicy, Restriction};
use tenants::users::{Caller, Permission, Tenants};

use super::endpoints::{Need, sees_cluster};

const NO_SELECTORS: &str = "use this endpoint: it cannot restrict its response by label";
const OMISSION: &str = "tenants of which you may read only some series are left out: this endpoint \
                        cannot restrict its response by label";

/// What a request wants.
#[derive(Clone, Copy)]
pub struct Wanted {
    pub(super) need: Need,
    pub(super) is_get: bool,
    /// Whether its route shows only the series that selectors allow.
    pub(super) applies_selectors: bool,
}

impl Wanted {
    /// A read through gRPC.
    pub fn read(applies_selectors: bool) -> Wanted {
        Wanted { need: Need::Read, is_get: true, applies_selectors }
    }

    /// Whether a proxy's selectors mean anything for it.
    pub(super) fn concerns_series(self) -> bool {
        !matches!(self.need, Need::Nothing | Need::Login | Need::Write)
    }
}

/// What a request gets.
#[derive(Clone)]
pub struct Access {
    pub identity: Arc<Identity>,
    pub caller: Arc<Caller>,
    pub restriction: Restriction,
    /// A login session or a forwarded ID token, which no proxy uses for several of its clients.
    pub is_person: bool,
    /// The route cannot apply selectors, so the caller lacks the tenants that have some.
    omits_tenants: bool,
}

impl Access {
    /// The warning for a response about "all my tenants" that has only those of `scope`, because
    /// its route cannot apply selectors.
    pub fn omission(&self, scope: &TenantScope) -> Option<&'static str> {
        (self.omits_tenants && *scope != TenantScope::All).then_some(OMISSION)
    }
}

/// `sent` has the selectors of a proxy. An error says what the user may not do.
pub(super) fn decide(
    identity: Arc<Identity>,
    wanted: Wanted,
    sent: Option<LabelPolicy>,
    is_person: bool,
) -> Result<Access, &'static str> {
    let restricted = identity.restricted().cloned();
    if sent.is_some() && !wanted.applies_selectors {
        return Err(NO_SELECTORS);
    }
    if let Some((caller, own)) = restricted.clone().filter(|_| wanted.applies_selectors) {
        let restriction = Restriction { own: Some(own), sent };
        return Ok(Access { identity, caller, restriction, is_person, omits_tenants: false });
    }
    let reads = matches!(wanted.need, Need::Read | Need::Tenants | Need::Cancel);
    let omits_tenants = reads && restricted.is_some();
    let caller = caller_for(&identity, wanted);
    let caller = caller.ok_or(if omits_tenants { NO_SELECTORS } else { wanted.need.words() })?;
    Ok(Access {
        identity,
        caller,
        restriction: Restriction { own: None, sent },
        omits_tenants,
        is_person,
    })
}

/// It has no tenant that selectors restrict.
fn caller_for(identity: &Identity, wanted: Wanted) -> Option<Arc<Caller>> {
    match wanted.need {
        Need::Nothing | Need::Login => {
            Some(Arc::new(Caller { name: identity.name.clone(), ..nobody() }))
        }
        Need::Write => identity.caller(&[Permission::Write]),
        Need::Read => identity.caller(&[Permission::Read]),
        Need::Rules if wanted.is_get => identity.caller(&[Permission::Rules, Permission::Read]),
        // The handler refuses the change of a reader.
        Need::Rules => {
            identity.caller(&[Permission::Rules]).or_else(|| identity.caller(&[Permission::Read]))
        }
        Need::Tenants | Need::Cancel => {
            let mut caller = identity.caller(&[Permission::Admin, Permission::Read])?;
            // Here it only shows the counts of all tenants, which any administrator may see.
            if identity.caller(&[Permission::Admin]).is_some() {
                Arc::make_mut(&mut caller).permissions.insert(Permission::Admin);
            }
            Some(caller)
        }
        Need::Delete => identity.caller(&[Permission::Delete]),
        Need::Cluster => {
            let reader = identity.caller(&[Permission::Read]).filter(|reader| sees_cluster(reader));
            identity.caller(&[Permission::Admin]).or(reader)
        }
        Need::Admin => identity.caller(&[Permission::Admin]),
        Need::AdminOfAll => {
            identity.caller(&[Permission::Admin]).filter(|it| it.tenants == Tenants::All)
        }
    }
}

/// A caller who may do nothing.
pub(super) fn nobody() -> Caller {
    let tenants = Tenants::Some(Default::default());
    Caller { name: String::new(), tenants, permissions: Default::default() }
}

impl Access {
    /// For tests of handlers without a guard.
    pub fn of(caller: Caller, restriction: Restriction) -> Access {
        let identity = Arc::new(Identity::anyone());
        let caller = Arc::new(caller);
        Access { identity, caller, restriction, is_person: false, omits_tenants: false }
    }
}

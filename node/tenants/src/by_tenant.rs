//! A setting of the limits file: its default, and the tenants that have their own.

use std::collections::BTreeMap;

use proto::TenantName;

#[derive(Debug, Default)]
pub(super) struct ByTenant<T> {
    pub default: T,
    pub tenants: BTreeMap<TenantName, T>,
}

impl<T> ByTenant<T> {
    /// Checks the names of a section's entries. `resolve` gets each with its name and the default.
    pub(super) fn parse<E>(
        default: T,
        entries: impl IntoIterator<Item = (String, E)>,
        mut resolve: impl FnMut(&str, E, &T) -> Result<T, String>,
    ) -> Result<ByTenant<T>, String> {
        let mut tenants = BTreeMap::new();
        for (name, entry) in entries {
            let tenant = TenantName::literal(&name).map_err(|error| error.to_string())?;
            tenants.insert(tenant, resolve(&name, entry, &default)?);
        }
        Ok(ByTenant { default, tenants })
    }

    pub(super) fn of(&self, tenant: &TenantName) -> &T {
        self.tenants.get(tenant).unwrap_or(&self.default)
    }
}

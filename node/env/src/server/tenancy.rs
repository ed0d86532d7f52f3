//! Decides which tenants a request names. Every route and protocol calls [`named_tenants`], and
//! then obeys the result or refuses the request. See ADR 0076.

use std::collections::BTreeSet;

use actix_web::http::header::{HeaderMap, HeaderValue};
use actix_web::{HttpRequest, web};
use proto::{TenantName, TenantNameError};

use super::long_urls::query_of;

/// The headers in which the clients of Mimir and of Thanos name their tenant.
pub const TENANT_HEADERS: [&str; 2] = ["X-Scope-OrgID", "THANOS-TENANT"];
pub const TENANT_PARAMETER: &str = "tenant";

/// What a request says about its tenants.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Named {
    /// `None` if it names none.
    pub tenants: Option<BTreeSet<TenantName>>,
    /// Whether the configured header names any. Only that meets `--query.enforce-tenancy`: a proxy
    /// that omits it for a stranger may pass on the other headers and the parameter.
    pub has_own_header: bool,
}

/// Why it is unclear which tenants a request means.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum BadTenant {
    #[error("name one of your tenants in the header {0}: {1}")]
    Header(String, Defect),
    #[error("the headers {0} and {1} name different tenants: send only one of them")]
    Differing(String, String),
    #[error("invalid parameter \"tenant\": {0}")]
    Parameter(Defect),
}

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Defect {
    /// A proxy may add its own value to one that the client sent. The client must not win.
    #[error("it is there more than once, or differs from another tenant header")]
    Repeated,
    #[error("give it once; for several tenants, match on their label")]
    Several,
    #[error("it is not plain ASCII")]
    NotAscii,
    #[error("the header {0} names another one")]
    OutsideHeader(String),
    #[error("the URL is too long to find it")]
    LongUrl,
    #[error(transparent)]
    Name(#[from] TenantNameError),
}

/// Combines the configured header `own`, the usual headers and the values of the parameter. The
/// headers must agree, and the parameter can only narrow them, so a client never gets around a
/// proxy that sets one of these. `values_of` gives `None` for a value that is not ASCII.
pub fn named_tenants<'r, Values: IntoIterator<Item = Option<&'r str>>>(
    own: &str,
    values_of: impl Fn(&str) -> Values,
    parameters: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<Named, BadTenant> {
    let mut by_header = None;
    let others = TENANT_HEADERS.into_iter().filter(|name| !name.eq_ignore_ascii_case(own));
    for header in [own].into_iter().chain(others) {
        let tenants = tenants_in(values_of(header));
        let tenants = tenants.map_err(|defect| BadTenant::Header(header.to_owned(), defect))?;
        let Some(tenants) = tenants else { continue };
        match &by_header {
            None => by_header = Some((header, tenants)),
            Some((_, known)) if *known == tenants => {}
            Some((first, _)) => {
                return Err(BadTenant::Differing((*first).to_owned(), header.to_owned()));
            }
        }
    }
    let has_own_header = by_header.as_ref().is_some_and(|(header, _)| *header == own);
    let tenants = match (by_header, tenant_in(parameters).map_err(BadTenant::Parameter)?) {
        (Some((header, tenants)), Some(tenant)) if !tenants.contains(&tenant) => {
            return Err(BadTenant::Parameter(Defect::OutsideHeader(header.to_owned())));
        }
        (_, Some(tenant)) => Some([tenant].into()),
        (by_header, None) => by_header.map(|(_, tenants)| tenants),
    };
    Ok(Named { tenants, has_own_header })
}

/// The tenants in the values of one header, with `|` between them.
fn tenants_in<'r>(
    values: impl IntoIterator<Item = Option<&'r str>>,
) -> Result<Option<BTreeSet<TenantName>>, Defect> {
    let mut values = values.into_iter();
    match (values.next(), values.next()) {
        (_, Some(_)) => Err(Defect::Repeated),
        (None | Some(Some("")), None) => Ok(None),
        (Some(None), None) => Err(Defect::NotAscii),
        (Some(Some(text)), None) => {
            Ok(Some(text.split('|').map(TenantName::new).collect::<Result<_, _>>()?))
        }
    }
}

/// The tenant in the values of the parameter. A client may repeat it in the form and in the URL.
fn tenant_in(
    values: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<Option<TenantName>, Defect> {
    let mut values = values.into_iter().filter(|value| !value.as_ref().is_empty());
    let Some(first) = values.next() else { return Ok(None) };
    if values.any(|value| value.as_ref() != first.as_ref()) {
        return Err(Defect::Several);
    }
    Ok(Some(TenantName::new(first.as_ref())?))
}

impl Named {
    /// [`named_tenants`] for HTTP.
    pub fn of(
        headers: &HeaderMap,
        own: &str,
        parameters: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Named, BadTenant> {
        named_tenants(own, |name| headers.get_all(name).map(text_of), parameters)
    }

    /// For a request that has no form.
    pub fn of_request(request: &HttpRequest, own: &str) -> Result<Named, BadTenant> {
        let pairs = query_of(request)
            .and_then(|query| web::Query::<Vec<(String, String)>>::from_query(&query).ok());
        let pairs = pairs.ok_or(BadTenant::Parameter(Defect::LongUrl))?.0.into_iter();
        let values = pairs.filter(|(name, _)| name == TENANT_PARAMETER).map(|(_, value)| value);
        Named::of(request.headers(), own, values)
    }

    /// The only tenant, for a route that is about one. `Err` has the text of the refusal.
    pub fn single(self) -> Result<Option<TenantName>, &'static str> {
        match self.tenants {
            Some(tenants) if tenants.len() > 1 => Err("the request must name only one tenant"),
            tenants => Ok(tenants.and_then(|mut tenants| tenants.pop_first())),
        }
    }
}

fn text_of(value: &HeaderValue) -> Option<&str> {
    value.to_str().ok()
}

/// Whether a request is limited to some tenants, or tries to be.
pub fn names_tenants(request: &HttpRequest, own: &str) -> bool {
    Named::of_request(request, own) != Ok(Named::default())
}

/// The same for its headers alone.
pub fn has_tenant_header(headers: &HeaderMap, own: &str) -> bool {
    Named::of(headers, own, None::<&str>) != Ok(Named::default())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// `sent` has headers and values of the parameter. A `!` marks the configured header.
    fn decide(sent: &[(&str, &str)]) -> Result<String, String> {
        let values_of = |wanted: &str| {
            let own = sent.iter().filter(|(name, _)| name.eq_ignore_ascii_case(wanted));
            Vec::from_iter(own.map(|(_, value)| Some(*value).filter(|it| it.is_ascii())))
        };
        let parameters = sent.iter().filter(|(name, _)| *name == "tenant").map(|(_, it)| it);
        let named = named_tenants("X-Team", values_of, parameters).map_err(|it| it.to_string())?;
        let names = Vec::from_iter(named.tenants.iter().flatten().map(TenantName::as_str));
        Ok(names.join(" ") + if named.has_own_header { "!" } else { "" })
    }

    #[test]
    fn every_way_of_naming_a_tenant_counts() {
        for (sent, expected) in [
            (&[][..], ""),
            (&[("X-Team", ""), ("X-Scope-OrgID", ""), ("tenant", "")], ""),
            (&[("X-Team", "a")], "a!"),
            (&[("x-scope-orgid", "a")], "a"),
            (&[("X-Team", ""), ("THANOS-TENANT", "b|a")], "a b"),
            (&[("X-Team", "a|b"), ("X-Scope-OrgID", "b|a")], "a b!"),
            (&[("X-Team", "a|b"), ("tenant", "b")], "b!"),
            (&[("tenant", ""), ("tenant", "a"), ("tenant", "a")], "a"),
        ] {
            assert_eq!(decide(sent).as_deref(), Ok(expected), "{sent:?}");
        }
    }

    #[test]
    fn an_unclear_request_is_refused_with_its_cause() {
        for (sent, cause) in [
            (&[("X-Team", "a"), ("X-Team", "a")][..], "X-Team: it is there more than once"),
            (&[("X-Team", ""), ("X-Team", "a")], "X-Team: it is there more than once"),
            (&[("X-Team", "a, b")], "in the header X-Team"),
            (&[("X-Team", "a|")], "in the header X-Team"),
            (&[("X-Scope-OrgID", "ä")], "X-Scope-OrgID: it is not plain ASCII"),
            (&[("X-Team", "a"), ("X-Scope-OrgID", "b")], "X-Team and X-Scope-OrgID name different"),
            (&[("X-Scope-OrgID", "a"), ("THANOS-TENANT", "a|b")], "name different"),
            (&[("X-Scope-OrgID", "a"), ("tenant", "b")], "X-Scope-OrgID names another one"),
            (&[("tenant", "a"), ("tenant", "b")], "give it once"),
            (&[("tenant", "a/b")], "invalid parameter \"tenant\""),
        ] {
            let error = decide(sent).unwrap_err();
            assert!(error.contains(cause), "{sent:?}: {error}");
        }
    }

    proptest! {
        #[test]
        fn a_request_never_gets_more_than_any_of_its_names(
            sent in prop::collection::vec((
                prop::sample::select(vec!["X-Team", "X-Scope-OrgID", "THANOS-TENANT", "tenant"]),
                "[ab|]{0,3}",
            ), 0..5),
        ) {
            let sent = Vec::from_iter(sent.iter().map(|(name, value)| (*name, value.as_str())));
            let Ok(found) = decide(&sent) else { return Ok(()) };
            for (_, value) in sent.iter().filter(|(_, value)| !value.is_empty()) {
                let mut tenants = found.trim_end_matches('!').split(' ');
                let allowed = Vec::from_iter(value.split('|'));
                prop_assert!(tenants.all(|it| !it.is_empty() && allowed.contains(&it)));
            }
        }
    }
}

//! The values of `--endpoint`.

use cluster::Seed;

use super::value::{Reason, tenant, whole_number};

/// In place of a tenant: the store's series keep the tenants of their labels.
pub const OWN_TENANTS: &str = "*";

/// Splits `[TENANT=]ADDRESS`.
pub fn split(text: &str) -> (Option<&str>, &str) {
    text.rsplit_once('=').map_or((None, text), |(name, address)| (Some(name), address))
}

pub(super) fn list(text: &str) -> Result<Vec<String>, Reason> {
    let each = text.split(',').map(str::trim).map(|one| {
        let (name, address) = split(one);
        name.filter(|name| *name != OWN_TENANTS).map(tenant).transpose()?;
        host_of(address).map(|_| one.to_owned())
    });
    each.collect()
}

/// Checks an address, which may have a DNS prefix, and returns its host.
pub fn host_of(address: &str) -> Result<&str, Reason> {
    let (name, needs_port) = match Seed::of(address) {
        Seed::Plain(name) | Seed::Addresses(name) => (name, true),
        Seed::ServiceAddresses(name) | Seed::ServiceNames(name) => (name, false),
    };
    let (host, has_port) = match name.rsplit_once(':') {
        Some((host, port)) if matches!(whole_number(port), Some(1..=65_535)) => (host, true),
        _ => (name, false),
    };
    let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inner) => inner.parse::<std::net::Ipv6Addr>().is_ok(),
        None => host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)),
    };
    if is_host && !host.is_empty() && (has_port || !needs_port) {
        return Ok(host);
    }
    Err("must be HOST:PORT, dns+HOST:PORT, dnssrv+SERVICE or dnssrvnoa+SERVICE".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_has_an_address_and_may_have_a_tenant() {
        for text in ["a:1", "t=dns+a.b:10901", "*=[::1]:1, b:2", "dnssrv+_grpc._tcp.a"] {
            assert!(list(text).is_ok(), "{text}");
        }
        for text in ["a", "a:0", "http://a:1", "=a:1", "t=", "a:1,", "dsn+a:1", "::1:1", "a/b=c:1"]
        {
            assert!(list(text).is_err(), "{text}");
        }
        assert!(list("team-*=a:1").unwrap_err().contains("is a pattern"));
    }
}

//! Addresses and HTTP header names.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use cluster::Seed;
use cluster::options::SEEDS_MAX;

use super::Reason;

/// Longest host name in bytes (RFC 1035).
const HOST_BYTES_MAX: usize = 253;
/// Longest HTTP header name in bytes.
const HEADER_BYTES_MAX: usize = 128;

/// An address to listen on: `127.0.0.1:10902`, `[::1]:10902`, `localhost:10902`, or `:10902` for
/// every interface, with IPv4 and IPv6.
pub fn listen(text: &str) -> Result<SocketAddr, Reason> {
    if let Some(address) = ip_port(text)? {
        return Ok(address);
    }
    let (host, port) = text.rsplit_once(':').ok_or("has no port")?;
    let port = port_number(port)?;
    match host {
        "" => Ok((Ipv6Addr::UNSPECIFIED, port).into()),
        "localhost" => Ok((Ipv4Addr::LOCALHOST, port).into()),
        _ => Err("is no IP address with a port".to_owned()),
    }
}

/// An address to dial: `granary-0:10901`, `10.0.0.1:10901`, `[::1]:10901`.
pub(crate) fn host_port(text: &str) -> Result<String, Reason> {
    if let Some(address) = ip_port(text)? {
        return match address.ip().is_unspecified() {
            true => Err("is no address that can be dialed".to_owned()),
            false => Ok(address.to_string()),
        };
    }
    let (host, port) = text.rsplit_once(':').ok_or("has no port")?;
    port_number(port)?;
    let is_plain = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if host.is_empty() || host.len() > HOST_BYTES_MAX || !is_plain {
        return Err("is no host with a port".to_owned());
    }
    Ok(text.to_owned())
}

/// An IP address with a port, in its canonical form; `None` for any other text.
///
/// As in Go, an IPv4 address may be in brackets, so that `[$(POD_IP)]:10901` suits both families.
fn ip_port(text: &str) -> Result<Option<SocketAddr>, Reason> {
    if let Ok(address) = text.parse() {
        return Ok(Some(canonical_address(address)));
    }
    let Some((host, port)) = text.rsplit_once(':') else { return Ok(None) };
    if host.parse::<Ipv6Addr>().is_ok() || text.parse::<Ipv6Addr>().is_ok() {
        return Err("needs brackets around the IPv6 address, as in [::1]:10901".to_owned());
    }
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    match bracketed.and_then(|ip| ip.parse::<Ipv4Addr>().ok()) {
        Some(ip) => Ok(Some((ip, port_number(port)?).into())),
        None => Ok(None),
    }
}

/// Turns a mapped address such as `[::ffff:127.0.0.1]:1` into IPv4. A socket that accepts both
/// families reports its IPv4 clients in that form.
pub fn canonical_address(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// An address to dial, or a name in DNS behind its prefix.
fn seed(text: &str) -> Result<String, Reason> {
    match Seed::of(text) {
        Seed::Plain(text) if text.contains('+') => {
            Err("has an unknown prefix; take dns+, dnssrv+ or dnssrvnoa+".to_owned())
        }
        Seed::Plain(address) => host_port(address),
        Seed::Addresses(address) => Ok(format!("dns+{}", host_port(address)?)),
        Seed::ServiceAddresses(name) | Seed::ServiceNames(name) => {
            match name.contains(':') {
                true => host_port(name)?,
                false => host_port(&format!("{name}:0")).map_err(|_| "is no name in DNS")?,
            };
            Ok(text.to_owned())
        }
    }
}

pub(crate) fn seeds(text: &str) -> Result<Vec<String>, Reason> {
    let addresses: Vec<String> =
        text.split(',').map(|part| seed(part.trim())).collect::<Result<_, _>>()?;
    if addresses.len() > SEEDS_MAX {
        return Err(format!("has {} addresses; {SEEDS_MAX} are allowed", addresses.len()));
    }
    Ok(addresses)
}

fn port_number(text: &str) -> Result<u16, Reason> {
    text.parse().map_err(|_| format!("has no port of 0 to 65535 ({text:?})"))
}

/// Name of an HTTP header: a token of RFC 9110.
pub(crate) fn header_name(text: &str) -> Result<String, Reason> {
    let is_token = text.chars().all(|c| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c));
    if text.is_empty() || text.len() > HEADER_BYTES_MAX || !is_token {
        return Err("is no name of an HTTP header".to_owned());
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_are_ip_addresses() {
        assert_eq!(listen("127.0.0.1:0").map(|a| a.port()), Ok(0));
        assert_eq!(listen(":10902"), Ok(SocketAddr::from((Ipv6Addr::UNSPECIFIED, 10902))));
        assert_eq!(listen("0.0.0.0:1"), Ok(SocketAddr::from(([0, 0, 0, 0], 1))));
        assert_eq!(listen("localhost:1"), Ok(SocketAddr::from(([127, 0, 0, 1], 1))));
        assert!(listen("[::1]:80").is_ok_and(|a| a.is_ipv6()));
        for text in ["", "10902", "example.com:80", "127.0.0.1:70000", "::1:80x"] {
            assert!(listen(text).is_err(), "{text}");
        }
    }

    #[test]
    fn each_ip_address_has_one_form() {
        for (text, canonical) in [
            ("[0:0::1]:1", "[::1]:1"),
            ("[FD00::A]:1", "[fd00::a]:1"),
            ("[fe80::1%2]:1", "[fe80::1%2]:1"),
            ("[::ffff:127.0.0.1]:1", "127.0.0.1:1"),
            ("[10.0.0.1]:1", "10.0.0.1:1"),
        ] {
            assert_eq!(listen(text).unwrap().to_string(), canonical);
            assert_eq!(host_port(text).unwrap(), canonical);
            assert_eq!(seeds(text).unwrap(), [canonical]);
            assert_eq!(seed(&format!("dns+{text}")).unwrap(), format!("dns+{canonical}"));
        }
        for text in ["[::]:1", "[::ffff:0.0.0.0]:1", "[0.0.0.0]:1", "[::1]", "[a]:1", "[::1]:x"] {
            assert!(host_port(text).is_err(), "{text}");
        }
    }

    #[test]
    fn missing_brackets_are_named() {
        for text in ["fd00::1:10901", "::1", ":::10901"] {
            assert!(listen(text).unwrap_err().contains("brackets"), "{text}");
            assert!(host_port(text).unwrap_err().contains("brackets"), "{text}");
        }
    }

    #[test]
    fn peers_are_hosts_with_ports() {
        assert_eq!(host_port("granary-0.granary:10901"), Ok("granary-0.granary:10901".to_owned()));
        assert_eq!(seeds("a:1, b:2").map(|list| list.len()), Ok(2));
        for text in ["", "a", ":10901", "a b:1", "0.0.0.0:1", "http://a:1", "a:b", "a:1,"] {
            assert!(seeds(text).is_err(), "{text}");
        }
        assert!(seeds(&"a:1,".repeat(300)).is_err());
        assert!(seeds(&vec!["a:1"; 300].join(",")).is_err());
    }

    #[test]
    fn seeds_may_be_names_in_dns() {
        for text in ["dns+a:1", "dnssrv+_grpc._tcp.a", "dnssrvnoa+_grpc._tcp.a.:1"] {
            assert_eq!(seed(text).as_deref(), Ok(text));
            assert!(Seed::check_founding(&["a:1".to_owned(), text.to_owned()]).is_err());
        }
        for text in ["dns+a", "dnssrv+", "dnssrv+a:b", "srv+a:1", "dns+dns+a:1"] {
            assert!(seed(text).is_err(), "{text}");
        }
    }

    #[test]
    fn header_names_are_tokens() {
        assert!(header_name("THANOS-TENANT").is_ok());
        assert!(header_name("").is_err());
        assert!(header_name("a b").is_err());
        assert!(header_name("a:").is_err());
    }
}

//! What a certificate says: its names, a tenant in its subject, and when it ends. Its signature is
//! checked elsewhere.

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;

pub use crate::config::TenantField;
use crate::config::rfc3339_ms;

const SEQUENCE: u8 = 0x30;
/// Tag of the version, which old certificates lack.
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
/// Object identifier of the subject's alternative names.
const ALTERNATIVE_NAMES: [u8; 3] = [0x55, 0x1d, 0x11];
/// Tags of alternative names.
const EMAIL: u8 = 0x81;
const DNS_NAME: u8 = 0x82;
const URI: u8 = 0x86;
const IP_ADDRESS: u8 = 0x87;
const UTC_TIME: u8 = 0x17;
/// Places of fields behind the version.
const VALIDITY: usize = 3;
const SUBJECT: usize = 4;

impl TenantField {
    /// Its object identifier, as certificates have it.
    fn id(self) -> [u8; 3] {
        match self {
            TenantField::CommonName => [0x55, 4, 3],
            TenantField::Organization => [0x55, 4, 10],
            TenantField::OrganizationalUnit => [0x55, 4, 11],
        }
    }

    /// The text of this field. A certificate with several such fields names no tenant.
    pub fn of(self, certificate: &CertificateDer<'_>) -> Option<String> {
        let subject = field(certificate, SUBJECT)?;
        let sets = Elements(subject).flat_map(|set| Elements(set.content));
        let mut values = sets.filter_map(|attribute| {
            let mut parts = Elements(attribute.content);
            let is_wanted = parts.next()?.content == self.id();
            parts.next().filter(|_| is_wanted)
        });
        let value = values.next()?;
        if values.next().is_some() {
            return None;
        }
        String::from_utf8(value.content.to_vec()).ok()
    }
}

/// When a certificate ends, in seconds since 1970.
pub fn ends_at(certificate: &CertificateDer<'_>) -> Option<i64> {
    let end = Elements(field(certificate, VALIDITY)?).nth(1)?;
    let text = std::str::from_utf8(end.content).ok()?;
    let text = match end.tag {
        // Two digits for the year, which is one from 1950 to 2049.
        UTC_TIME if text < "50" => format!("20{text}"),
        UTC_TIME => format!("19{text}"),
        _ => text.to_owned(),
    };
    let (date, time) = text.split_at_checked(8)?;
    let date = format!("{}-{}-{}", date.get(..4)?, date.get(4..6)?, date.get(6..)?);
    let time = format!("{}:{}:{}", time.get(..2)?, time.get(2..4)?, time.get(4..)?);
    Some(rfc3339_ms(&format!("{date}T{time}"))? / 1000)
}

/// The host names, mail addresses, URIs and IP addresses of a certificate's subject.
pub(crate) fn alternative_names(certificate: &CertificateDer<'_>) -> Option<Vec<String>> {
    let extensions = fields(certificate)?.find(|field| field.tag == EXTENSIONS)?;
    let value = Elements(Elements(extensions.content).next()?.content).find_map(|extension| {
        let mut parts = Elements(extension.content);
        let is_wanted = parts.next()?.content == ALTERNATIVE_NAMES;
        parts.last().filter(|_| is_wanted)
    })?;
    let names = Elements(Elements(value.content).next()?.content);
    let names = names.filter_map(|name| match name.tag {
        EMAIL | DNS_NAME | URI => String::from_utf8(name.content.to_vec()).ok(),
        IP_ADDRESS => {
            let v4 = <[u8; 4]>::try_from(name.content).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(name.content).map(IpAddr::from));
            address.ok().map(|address| address.to_canonical().to_string())
        }
        _ => None,
    });
    Some(names.collect())
}

/// The content of a field of the certificate's signed part.
fn field<'a>(certificate: &'a CertificateDer<'_>, place: usize) -> Option<&'a [u8]> {
    let mut fields = fields(certificate)?.filter(|field| field.tag != VERSION);
    fields.nth(place).map(|field| field.content)
}

fn fields<'a>(certificate: &'a CertificateDer<'_>) -> Option<Elements<'a>> {
    let whole = Elements(certificate).next().filter(|whole| whole.tag == SEQUENCE)?;
    Some(Elements(Elements(whole.content).next()?.content))
}

/// An element of DER.
struct Element<'a> {
    tag: u8,
    content: &'a [u8],
}

/// The elements of some DER, up to the first that is malformed.
struct Elements<'a>(&'a [u8]);

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Element<'a>> {
        let (&[tag, first], rest) = self.0.split_first_chunk()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            // The first byte says how many bytes the length has.
            0x81..=0x84 => {
                let (bytes, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
                (bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some(Element { tag, content })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An element; its content is shorter than 256 bytes.
    fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        let mut bytes = vec![tag];
        if content.len() >= 0x80 {
            bytes.push(0x81);
        }
        bytes.push(u8::try_from(content.len()).unwrap());
        bytes.extend(content);
        bytes
    }

    fn certificate(subject: &[(u8, &str)], end: &[u8]) -> CertificateDer<'static> {
        let attributes = subject.iter().map(|(id, value)| {
            let id = element(6, &[&[0x55, 4, *id]]);
            element(0x31, &[&element(SEQUENCE, &[&id, &element(12, &[value.as_bytes()])])])
        });
        let subject = element(SEQUENCE, &[&attributes.collect::<Vec<_>>().concat()]);
        let begin = element(UTC_TIME, &[b"200101000000Z"]);
        let number = element(2, &[&[1]]);
        let empty = element(SEQUENCE, &[]);
        let validity = element(SEQUENCE, &[&begin, end]);
        let version = element(VERSION, &[&element(2, &[&[2]])]);
        let signed =
            element(SEQUENCE, &[&version, &number, &empty, &empty, &validity, &subject, &empty]);
        element(SEQUENCE, &[&signed, &empty]).into()
    }

    #[test]
    fn the_subject_names_one_tenant() {
        let end = element(UTC_TIME, &[b"300101000000Z"]);
        let of = certificate(&[(10, "team-a"), (3, "prometheus"), (11, "x"), (11, "y")], &end);
        assert_eq!(TenantField::Organization.of(&of).as_deref(), Some("team-a"));
        assert_eq!(TenantField::CommonName.of(&of).as_deref(), Some("prometheus"));
        assert_eq!(TenantField::OrganizationalUnit.of(&of), None, "two are ambiguous");
        assert_eq!(TenantField::CommonName.of(&certificate(&[], &end)), None);
    }

    #[test]
    fn every_kind_of_alternative_name_is_read() {
        let hosts = ["a.example", "10.0.0.1", "2001:db8::1"].map(str::to_owned);
        let mut params = rcgen::CertificateParams::new(hosts.clone()).unwrap();
        params.subject_alt_names.extend([
            rcgen::SanType::URI("spiffe://a/b".try_into().unwrap()),
            rcgen::SanType::Rfc822Name("a@example.org".try_into().unwrap()),
        ]);
        let signed = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        let names = alternative_names(signed.der()).unwrap();
        assert_eq!(names[..3], hosts);
        assert_eq!(names[3..], ["spiffe://a/b", "a@example.org"]);
    }

    #[test]
    fn both_kinds_of_time_are_read() {
        for (tag, text, seconds) in [
            (UTC_TIME, "700101000010Z", Some(10)),
            (UTC_TIME, "491231235959Z", Some(2_524_607_999)),
            (24, "20500101000000Z", Some(2_524_608_000)),
            (24, "2050", None),
            (UTC_TIME, "é00101000000Z", None),
        ] {
            let certificate = certificate(&[], &element(tag, &[text.as_bytes()]));
            assert_eq!(ends_at(&certificate), seconds, "{text}");
        }
    }

    #[test]
    fn cut_certificates_say_nothing() {
        let whole = certificate(&[(3, "a")], &element(UTC_TIME, &[b"300101000000Z"]));
        for length in 0..whole.len() {
            let cut = CertificateDer::from(whole[..length].to_vec());
            assert_eq!((TenantField::CommonName.of(&cut), ends_at(&cut)), (None, None));
        }
    }
}

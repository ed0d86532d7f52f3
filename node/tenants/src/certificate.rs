//! What a certificate says: its names, a tenant in its subject, and when it ends. Its signature is
//! checked elsewhere.

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;
use x509_cert::der::oid::db::rfc4519;
use x509_cert::der::oid::{AssociatedOid, ObjectIdentifier};
use x509_cert::der::{AnyRef, Decode, Encode, Tagged};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::Name;
use x509_cert::time::Time;

pub use config::TenantField;

/// Places of fields behind the version.
const VALIDITY: usize = 3;
const SUBJECT: usize = 4;

fn id_of(field: TenantField) -> ObjectIdentifier {
    match field {
        TenantField::CommonName => rfc4519::CN,
        TenantField::Organization => rfc4519::O,
        TenantField::OrganizationalUnit => rfc4519::OU,
    }
}

/// The text of a field. A certificate with several such fields names no tenant.
pub(crate) fn tenant_in(field: TenantField, certificate: &CertificateDer<'_>) -> Option<String> {
    let subject: Name = fields(certificate)?.nth(SUBJECT)?.decode_as().ok()?;
    let found = Vec::from_iter(subject.iter().filter(|attribute| attribute.oid == id_of(field)));
    let [only] = found[..] else { return None };
    String::from_utf8(only.value.value().to_vec()).ok()
}

/// When a certificate ends, in seconds since 1970.
pub fn ends_at(certificate: &CertificateDer<'_>) -> Option<i64> {
    let validity: Vec<AnyRef<'_>> = fields(certificate)?.nth(VALIDITY)?.decode_as().ok()?;
    let end = Time::from_der(&validity.get(1)?.to_der().ok()?).ok()?;
    end.to_unix_duration().as_secs().try_into().ok()
}

/// The host names, mail addresses, URIs and IP addresses of a certificate's subject.
pub fn alternative_names(certificate: &CertificateDer<'_>) -> Option<Vec<String>> {
    let extensions = Vec::<AnyRef<'_>>::from_der(fields(certificate)?.last()?.value()).ok()?;
    let mut extensions = extensions.into_iter().filter_map(|it| it.decode_as::<Extension>().ok());
    let extension = extensions.find(|extension| extension.extn_id == SubjectAltName::OID)?;
    let names = Vec::<AnyRef<'_>>::from_der(extension.extn_value.as_bytes()).ok()?;
    Some(names.into_iter().filter_map(text_of).collect())
}

fn text_of(name: AnyRef<'_>) -> Option<String> {
    match GeneralName::from_der(&name.to_der().ok()?).ok()? {
        GeneralName::Rfc822Name(text)
        | GeneralName::DnsName(text)
        | GeneralName::UniformResourceIdentifier(text) => Some(text.to_string()),
        GeneralName::IpAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from));
            Some(address.ok()?.to_canonical().to_string())
        }
        _ => None,
    }
}

/// The signed fields behind the version, which old certificates lack. Callers decode only what they
/// need: `x509_cert::Certificate` refuses some that TLS accepts, such as for a long serial number.
fn fields(certificate: &[u8]) -> Option<impl Iterator<Item = AnyRef<'_>>> {
    let signed = *Vec::<AnyRef<'_>>::from_der(certificate).ok()?.first()?;
    let fields: Vec<AnyRef<'_>> = signed.decode_as().ok()?;
    Some(fields.into_iter().skip_while(|field| field.tag().is_context_specific()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEQUENCE: u8 = 0x30;
    const VERSION: u8 = 0xa0;
    const UTC_TIME: u8 = 0x17;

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
        assert_eq!(tenant_in(TenantField::Organization, &of).as_deref(), Some("team-a"));
        assert_eq!(tenant_in(TenantField::CommonName, &of).as_deref(), Some("prometheus"));
        assert_eq!(tenant_in(TenantField::OrganizationalUnit, &of), None, "two are ambiguous");
        assert_eq!(tenant_in(TenantField::CommonName, &certificate(&[], &end)), None);
    }

    #[test]
    fn every_kind_of_alternative_name_is_read() {
        let hosts = ["a.example", "10.0.0.1", "2001:db8::1"].map(str::to_owned);
        let mut params = rcgen::CertificateParams::new(hosts.clone()).unwrap();
        params.subject_alt_names.extend([
            rcgen::SanType::URI("spiffe://a/b".try_into().unwrap()),
            rcgen::SanType::Rfc822Name("a@example.org".try_into().unwrap()),
        ]);
        params.serial_number = Some(vec![1; 32].into());
        let unusual = rcgen::CustomExtension::from_oid_content(&[2, 25, u64::MAX], vec![5, 0]);
        params.custom_extensions.push(unusual);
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
            assert_eq!((tenant_in(TenantField::CommonName, &cut), ends_at(&cut)), (None, None));
        }
    }
}

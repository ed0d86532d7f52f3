//! The region for which requests are signed.
//!
//! Unless the bucket file names it, the first one is a guess, and the store's refusal corrects it.
//! So opening a bucket takes no request.

use std::sync::atomic::{AtomicBool, Ordering};

use object_store::HeaderMap;
use parking_lot::Mutex;

use super::S3Config;
use crate::objstore::xml;

/// Region of stores that have none. Every store tells a bucket's region to requests for this one.
pub(super) const DEFAULT: &str = "us-east-1";
const NAME_BYTES_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Region {
    name: Mutex<String>,
    /// Whether the bucket file names it.
    pub(super) is_fixed: bool,
    has_worked: AtomicBool,
    /// The endpoint and its region, if it is one of the general ones of AWS.
    aws_host: Option<(String, String)>,
}

impl Region {
    pub(super) fn new(s3: &S3Config, of_environment: Option<&str>) -> Region {
        let is_fixed = !s3.region.is_empty();
        let host = s3.host();
        let of_host = of_aws_host(host);
        let guess = of_host.or(of_environment.filter(|name| is_name(name))).unwrap_or(DEFAULT);
        let own = of_host.unwrap_or(DEFAULT);
        let general = ["s3".to_owned(), format!("s3.{own}"), format!("s3-{own}")];
        let is_general = host
            .strip_suffix(".amazonaws.com")
            .is_some_and(|rest| general.iter().any(|g| g == rest));
        Region {
            name: Mutex::new(if is_fixed { s3.region.clone() } else { guess.to_owned() }),
            is_fixed,
            has_worked: AtomicBool::new(false),
            aws_host: is_general.then(|| (host.to_owned(), own.to_owned())),
        }
    }

    pub(super) fn name(&self) -> String {
        self.name.lock().clone()
    }

    pub(super) fn correct(&self, name: &str) {
        tracing::info!(region = name, "the store has named the region of the bucket");
        name.clone_into(&mut self.name.lock());
    }

    pub(super) fn confirm(&self) {
        self.has_worked.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.has_worked.load(Ordering::Relaxed)
    }

    /// The URL on the endpoint of a region, if that is another one: AWS serves a bucket only there.
    pub(super) fn moved(&self, url: &str, region: &str) -> Option<String> {
        let (host, _) =
            self.aws_host.as_ref().filter(|(_, own)| own != region && is_name(region))?;
        Some(url.replacen(host, &format!("s3.{region}.amazonaws.com"), 1))
    }
}

/// The region in a host such as `s3.dualstack.eu-west-1.amazonaws.com`.
fn of_aws_host(host: &str) -> Option<&str> {
    let labels = host.trim_end_matches(".cn").strip_suffix(".amazonaws.com")?;
    let label = labels.trim_end_matches(".vpce").rsplit('.').next()?;
    let name = label.trim_start_matches("s3-").trim_start_matches("fips-");
    let has_number = name.ends_with(|c: char| c.is_ascii_digit());
    (has_number && name.matches('-').count() >= 2).then_some(name)
}

/// The region that a refusal names.
pub(super) fn of_refusal(headers: &HeaderMap, body: &str) -> Option<String> {
    let header = headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
    let mut names = [xml::first(body, "Region"), header].into_iter().flatten();
    names.find(|name| is_name(name)).map(str::to_owned)
}

/// The region in the answer to `GET ?location`.
pub(super) fn of_location(body: &str) -> Option<String> {
    let (_, rest) = body.split_once("<LocationConstraint")?;
    let name = match rest.split_once('>')?.1.split('<').next()?.trim() {
        "" => DEFAULT,
        "EU" => "eu-west-1",
        name => name,
    };
    is_name(name).then(|| name.to_owned())
}

/// A name goes into a header and a host name.
fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(endpoint: &str, of_environment: Option<&str>) -> Region {
        let s3 = S3Config { endpoint: endpoint.to_owned(), ..S3Config::default() };
        Region::new(&s3, of_environment)
    }

    #[test]
    fn an_endpoint_of_aws_wins_over_the_environment() {
        for (endpoint, expected) in [
            ("s3.eu-west-1.amazonaws.com", "eu-west-1"),
            ("s3-eu-west-1.amazonaws.com:443", "eu-west-1"),
            ("s3.dualstack.ap-southeast-2.amazonaws.com", "ap-southeast-2"),
            ("s3-fips.us-gov-west-1.amazonaws.com", "us-gov-west-1"),
            ("s3.cn-north-1.amazonaws.com.cn", "cn-north-1"),
            ("bucket.vpce-1a2b-3c.s3.us-east-2.vpce.amazonaws.com", "us-east-2"),
            ("s3.amazonaws.com", "home"),
            ("s3-external-1.amazonaws.com", "home"),
            ("s3.eu-west-1.example.org", "home"),
        ] {
            assert_eq!(region(endpoint, Some("home")).name(), expected, "{endpoint}");
        }
        assert_eq!(region("store:9000", None).name(), DEFAULT);
    }

    #[test]
    fn only_general_endpoints_of_aws_follow_the_region() {
        for (endpoint, name, expected) in [
            ("s3.amazonaws.com", "eu-west-1", Some("https://s3.eu-west-1.amazonaws.com/a.b")),
            ("s3.amazonaws.com", DEFAULT, None),
            ("s3.eu-west-1.amazonaws.com", "eu-west-1", None),
            ("s3-fips.us-east-2.amazonaws.com", "eu-west-1", None),
            ("store:9000", "eu-west-1", None),
        ] {
            let moved = region(endpoint, None).moved(&format!("https://{endpoint}/a.b"), name);
            assert_eq!(moved.as_deref(), expected, "{endpoint}");
        }
    }

    #[test]
    fn an_empty_location_is_the_default_region() {
        for (body, expected) in [
            ("<LocationConstraint xmlns=\"x\"/>", Some(DEFAULT)),
            ("<LocationConstraint>EU</LocationConstraint>", Some("eu-west-1")),
            ("<LocationConstraint xmlns=\"x\">fra1</LocationConstraint>", Some("fra1")),
            ("<LocationConstraint>a/b</LocationConstraint>", None),
            ("<ListBucketResult/>", None),
        ] {
            assert_eq!(of_location(body).as_deref(), expected, "{body}");
        }
    }
}

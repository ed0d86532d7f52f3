//! Names the permission or the setting that a failed step lacks.

use object_store::Error;

use super::Outcome;
use crate::error::with_causes;
use crate::objstore::{Provider, is_denied};

pub(super) const CACHE: &str = "a cache or a replica serves old data. Bypass it: granary needs \
    reads and lists that show every write";
pub(super) const CHANGED: &str = "something changes objects on their way. Turn off compression and \
    other transformations in the proxy";
pub(super) const CLOCK: &str = "set the clocks of the store and of this machine, as with NTP: granary \
    judges the age of objects by them";
pub(super) const ENDPOINT: &str = "check the endpoint: this does not look like a store's API";
pub(super) const KEPT: &str = "the store keeps deleted objects. Check its retention policy or object \
    lock, and any cache before it";
pub(super) const LAG: &str =
    "new blocks appear later in queries. Bypass any cache before the store";
pub(super) const PAGES: &str = "a list must continue after its first page. Let the proxy pass query \
    parameters, or for an older S3 store set list_objects_version: v1";
pub(super) const PARAMETERS: &str = "let the proxy pass query parameters, or for an older S3 store set \
    list_objects_version: v1";
pub(super) const RANGE: &str = "queries read parts of objects. Let the proxy pass the header Range, \
    and the status 206";
pub(super) const REMAINS: &str = "the store bills the parts that a killed node leaves. Grant \
    s3:ListBucketMultipartUploads, or add a lifecycle rule that aborts incomplete uploads";
const KEYS: &str = "the store does not accept the credentials. Check the keys in the bucket file and \
    in the environment, and that no proxy changes the Host header or the path";
const NO_PARTS: &str =
    "the store must support multipart uploads, and a proxy must pass POST requests";
const PROXY: &str = "this page comes from a proxy: let it pass the request";
const OTHER: &str = "see the log of the store, and of any proxy before it";

/// Parts of an error's text, and what they call for. The first row that matches counts.
const CAUSES: &[(&[&str], &str)] = &[
    (
        &["have no keys", "token request"],
        "give the credentials in the bucket file, or give this machine a role",
    ),
    (&["RequestTimeTooSkewed"], CLOCK),
    (&["AuthorizationHeaderMalformed", "InvalidRegion", "PermanentRedirect"], "correct the region"),
    (&["InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken"], KEYS),
    (&["AuthenticationFailed", "InvalidAuthenticationInfo", "401 Unauthorized"], KEYS),
    (&["NoSuchBucket", "ContainerNotFound"], "create the bucket, or correct its name"),
    (&["Server failed to authenticate"], KEYS),
    (&["KMS is not configured"], "the store cannot encrypt: give it a KMS, or remove sse_config"),
    (
        &["InvalidStorageClass", "InvalidObjectState"],
        "in put_user_metadata, choose a storage class that the store has and can read at once",
    ),
    (&["kms:", "KMS"], "grant kms:GenerateDataKey and kms:Decrypt, and check sse_config"),
    (&["Quota", "quota", "StorageFull", "No space left"], "make room, or raise the quota"),
    (
        &["RetentionPolicyNotMet", "Immutable", "ObjectLock", "WORM"],
        "lift the retention policy or the object lock: granary overwrites and deletes objects",
    ),
    (&["Content-MD5", "Content-Md5", "MissingContentMD5"], "change send_content_md5"),
    (
        &["413 ", "EntityTooLarge"],
        "raise the proxy's limit on request bodies (client_max_body_size in nginx) above \
         --objstore.part-size, by default 16MiB",
    ),
    (&["429 ", "SlowDown"], "raise the rate limit of the store or its proxy"),
    (&["list_objects_version"], PAGES),
    (
        &["certificate"],
        "name the store's CA in http_config.tls_config.ca_file, or correct the endpoint",
    ),
    (&["corrupt message", "InvalidContentType"], "the store speaks plain HTTP: set insecure: true"),
    (&["HTTP request to an HTTPS", "sent to HTTPS port"], "the store speaks TLS: remove insecure"),
    (&["dns error"], "correct the endpoint, or set bucket_lookup_type: path"),
    (
        &["Connection refused", "timed out", "unreachable"],
        "check the endpoint, its port and firewalls. If it redirects to HTTPS, remove insecure",
    ),
    (&["504 Gateway", "NoSuchUpload"], "raise the proxy's timeout (proxy_read_timeout in nginx)"),
    (&["redirect", "invalid list response"], ENDPOINT),
];

/// What a request needs of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    List,
    /// To learn that an object does not exist.
    Miss,
    Read,
    Range,
    Write,
    Overwrite,
    Parts,
    Abort,
    Delete,
}

pub(super) enum Fault {
    Request(Need, Error),
    /// What the store has done wrong, and the remedy.
    Wrong(String, &'static str),
    /// The same if granary works nonetheless.
    Tolerable(String, &'static str),
}

impl Need {
    pub(super) fn fault(self) -> impl Fn(Error) -> Fault {
        move |error| Fault::Request(self, error)
    }

    /// In S3, GCS and Azure.
    fn permissions(self) -> [&'static str; 3] {
        match self {
            Need::List => ["s3:ListBucket on the bucket", "storage.objects.list", "read"],
            Need::Miss => [
                "s3:GetObject, and s3:ListBucket without a condition on the prefix, or a missing \
                 object looks forbidden",
                "storage.objects.get and storage.objects.list",
                "read",
            ],
            Need::Read | Need::Range => ["s3:GetObject", "storage.objects.get", "read"],
            Need::Write => [
                "s3:PutObject, and set sse_config if the bucket's policy demands encryption",
                "storage.objects.create",
                "write",
            ],
            Need::Overwrite => [
                "s3:PutObject for existing objects too, and lift any retention policy",
                "storage.objects.delete, which an overwrite needs",
                "write",
            ],
            Need::Parts => [
                "s3:PutObject for multipart uploads, and kms:Decrypt with SSE-KMS",
                "storage.multipartUploads.create",
                "write",
            ],
            Need::Abort => ["s3:AbortMultipartUpload", "storage.multipartUploads.abort", "write"],
            Need::Delete => ["s3:DeleteObject", "storage.objects.delete", "delete"],
        }
    }

    fn grant(self, provider: &Provider) -> String {
        let [s3, gcs, azure] = self.permissions();
        match provider {
            Provider::S3(_) => format!("grant {s3}"),
            Provider::Gcs { .. } => format!("grant {gcs}"),
            Provider::Azure { .. } => format!(
                "grant the data action blobs/{azure}, as the role Storage Blob Data Contributor \
                 does, or check the key"
            ),
            Provider::Filesystem { .. } => {
                "let this user read and write the directory, and mount it writable".to_owned()
            }
        }
    }
}

/// The text of an error without URLs, which may have a signature or a name that looks like a cause.
fn text_of(error: &Error) -> String {
    let text = with_causes(error);
    let words = text.split_whitespace().map(|word| match word.contains("://") {
        true => word.split('?').next().unwrap_or(word),
        false => word,
    });
    Vec::from_iter(words).join(" ")
}

fn cause_in(text: &str) -> Option<&'static str> {
    let words = text.split(' ').filter(|word| !word.contains("://") && !word.contains("-check-"));
    let text = Vec::from_iter(words).join(" ");
    CAUSES.iter().find(|(signs, _)| signs.iter().any(|it| text.contains(it))).map(|row| row.1)
}

impl Fault {
    pub(super) fn is_denied(&self) -> bool {
        let Fault::Request(_, error) = self else { return false };
        let of_system = ["Permission denied", "Read-only file system"];
        is_denied(error) || of_system.iter().any(|it| with_causes(error).contains(it))
    }

    /// Whether other operations are worth a try. With a wrong key or endpoint they are not.
    pub(super) fn is_about_one_operation(&self) -> bool {
        let Fault::Request(_, error) = self else { return true };
        self.is_denied() && cause_in(&text_of(error)).is_none()
    }

    pub(super) fn outcome(self, provider: &Provider) -> Outcome {
        let is_denied = self.is_denied();
        let (need, text) = match self {
            Fault::Wrong(what, remedy) => return Outcome::Failed(what, remedy.to_owned()),
            Fault::Tolerable(what, remedy) => return Outcome::Warning(what, remedy.to_owned()),
            Fault::Request(need, error) => (need, text_of(&error)),
        };
        let remedy = match (cause_in(&text), need) {
            (Some(remedy), _) => remedy.to_owned(),
            (None, Need::Range) => RANGE.to_owned(),
            (None, _) if is_denied && text.contains("<html") => PROXY.to_owned(),
            (None, _) if is_denied => need.grant(provider),
            (None, Need::Parts) => NO_PARTS.to_owned(),
            (None, Need::List) if text.contains("404 ") => ENDPOINT.to_owned(),
            (None, _) if text.contains("405 ") => "let the proxy pass this HTTP method".to_owned(),
            (None, _) => OTHER.to_owned(),
        };
        match need {
            Need::Abort => Outcome::Warning(text, remedy),
            _ => Outcome::Failed(text, remedy),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objstore::S3Config;

    #[test]
    fn the_cause_in_an_error_comes_before_the_permission_of_its_step() {
        let s3 = Provider::S3(S3Config::default());
        let gcs = Provider::Gcs { bucket: String::new() };
        for (provider, need, text, expected) in [
            (&s3, Need::Delete, "403 Forbidden: AccessDenied", "s3:DeleteObject"),
            (&gcs, Need::Overwrite, "403 Forbidden", "storage.objects.delete"),
            (&s3, Need::List, "403 Forbidden: SignatureDoesNotMatch", "Check the keys"),
            (&s3, Need::Write, "403 Forbidden: may not kms:GenerateDataKey", "kms:Decrypt"),
            (&s3, Need::Write, "PUT http://quota/b?sig=hush: 403 Forbidden", "s3:PutObject"),
            (&s3, Need::Delete, "403 Forbidden: <html><title>403</title>", "from a proxy"),
            (&s3, Need::Write, "501 Not Implemented: KMS is not configured", "remove sse_config"),
            (&s3, Need::Write, "413 Payload Too Large", "--objstore.part-size"),
            (&s3, Need::Parts, "501 Not Implemented", "multipart"),
        ] {
            let error = Error::Generic { store: "test", source: text.into() };
            let outcome = format!("{:?}", Fault::Request(need, error).outcome(provider));
            assert!(outcome.contains(expected) && !outcome.contains("hush"), "{outcome}");
        }
    }
}

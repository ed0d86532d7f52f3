//! `put_user_metadata`: further headers for new objects, such as a storage class or an ACL.

use object_store::client::HttpRequest;
use object_store::{HeaderMap, HeaderValue};
use reqwest::Method;
use reqwest::header::HeaderName;
use ulid::Ulid;

use crate::StorageError;
use crate::objstore::http::has_parameter;
use crate::objstore::keys::Section;

const KEY: &str = "put_user_metadata";
const STORAGE_CLASS: &str = "x-amz-storage-class";
/// As in Thanos, all other names become metadata.
const HEADERS: [&str; 5] =
    ["x-amz-meta-", "x-amz-grant-", "x-amz-acl", "x-amz-server-side-encryption", STORAGE_CLASS];

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct UserMetadata(HeaderMap);

impl UserMetadata {
    /// Earlier releases ignored the key, so a fault in it is only a warning.
    pub(super) fn parse(keys: &mut Section<'_>, warnings: &mut Vec<String>) -> UserMetadata {
        let headers = keys.texts(KEY).and_then(|all| {
            let each = all.iter().map(|(name, value)| header(name, value));
            let headers = each.collect::<Option<HeaderMap>>();
            headers.ok_or_else(|| keys.fault(KEY, "has an entry that cannot be a header"))
        });
        UserMetadata(headers.unwrap_or_else(|error: StorageError| {
            warnings.push(format!("{error}; it has no effect"));
            HeaderMap::new()
        }))
    }

    pub(super) fn add_to(&self, request: &mut HttpRequest) {
        let is_whole = request.method() == Method::PUT && !has_parameter(request, "uploadId");
        let begins_parts = request.method() == Method::POST && has_parameter(request, "uploads");
        if !is_whole && !begins_parts {
            return;
        }
        // The cluster's own objects are rewritten all the time, and a colder class bills each
        // version for a month.
        let is_of_block = request.uri().path().split('/').any(|it| Ulid::from_string(it).is_ok());
        for (name, value) in self.0.iter().filter(|it| is_of_block || it.0 != STORAGE_CLASS) {
            request.headers_mut().insert(name, value.clone());
        }
    }
}

fn header(name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
    let name = name.to_ascii_lowercase();
    let is_header = HEADERS.iter().any(|start| name.starts_with(start));
    let name = if is_header { name } else { format!("x-amz-meta-{name}") };
    // Only ASCII can be signed.
    Some((name.parse().ok()?, HeaderValue::from_str(value).ok().filter(|_| value.is_ascii())?))
}

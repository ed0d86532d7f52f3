//! Turns the lists of a store into those that object_store can read.

use object_store::path::Path;
use reqwest::Url;
use ulid::Ulid;

use super::xml;

/// Some tools and stores keep an empty object for a folder, such as `ULID/`. No path can end with a
/// slash, so the list of one block shows it as a file with this name.
pub(crate) const FOLDER_OBJECT: &str = "granary-folder-object";

/// Gives folder objects their name, if the page is that of one block.
pub(super) fn with_folder_objects(page: String, url: &Url) -> String {
    let prefix = url.query_pairs().find(|(name, _)| name == "prefix").unwrap_or_default().1;
    let folder = prefix.strip_suffix('/').and_then(|it| it.rsplit('/').next());
    match folder.is_some_and(|name| Ulid::from_string(name).is_ok()) {
        true => page.replace("/</Key>", &format!("/{FOLDER_OBJECT}</Key>")),
        false => page,
    }
}

/// A page without the keys for which object_store would fail the whole list, or which it would take
/// for other keys. No block has such a file.
pub(super) fn without_odd_keys(page: &str) -> String {
    let page = xml::retain(page, "Contents", |object| name_in(object, "Key").is_none_or(is_plain));
    xml::retain(&page, "CommonPrefixes", |folder| name_in(folder, "Prefix").is_none_or(is_folder))
}

/// The same for Azure. It gives a name with a control character an attribute.
pub(super) fn without_odd_blobs(page: &str) -> String {
    let page = xml::retain(page, "Blob", |blob| name_in(blob, "Name").is_some_and(is_plain));
    xml::retain(&page, "BlobPrefix", |folder| name_in(folder, "Name").is_some_and(is_folder))
}

fn name_in(entry: &str, element: &str) -> Option<String> {
    // A name with an invalid reference, such as `&#0;`, counts as one with a control character.
    xml::first(entry, element).map(|name| xml::unescape(name).unwrap_or_else(|| "\0".to_owned()))
}

fn is_folder(name: String) -> bool {
    is_plain(name.strip_suffix('/').unwrap_or(&name).to_owned())
}

fn is_plain(key: String) -> bool {
    // A reader of XML may trim the text.
    [key.as_str(), key.trim()]
        .iter()
        .all(|key| Path::parse(key).is_ok_and(|path| path.as_ref() == *key))
}

/// The request for a page in version 1, which has a marker for both the start and the next page.
pub(super) fn request_v1(mut url: Url) -> Url {
    let mut pairs: Vec<(String, String)> = url.query_pairs().into_owned().collect();
    let mut markers = ["continuation-token", "start-after"].into_iter();
    let marker = markers.find_map(|name| pairs.iter().find(|pair| pair.0 == name).cloned());
    pairs.retain(|(name, _)| ["prefix", "delimiter", "max-keys"].contains(&name.as_str()));
    pairs.extend(marker.map(|(_, value)| ("marker".to_owned(), value)));
    url.set_query(None);
    if !pairs.is_empty() {
        url.query_pairs_mut().extend_pairs(pairs);
    }
    url
}

/// A page with the token for the next one. `None` if it is cut short and does not say how to go on:
/// a store that knows only version 1 ignores the request for version 2.
pub(super) fn with_token(page: String, is_v1: bool) -> Option<String> {
    let is_cut = xml::first(&page, "IsTruncated").is_some_and(|text| text.trim() == "true");
    if !is_cut || page.contains("<NextContinuationToken>") {
        return Some(page);
    }
    let marker = xml::first(&page, "NextMarker").filter(|marker| !marker.is_empty());
    let marker = marker.or(xml::all(&page, "Key").pop()).filter(|_| is_v1)?;
    let token = format!("<NextContinuationToken>{marker}</NextContinuationToken><IsTruncated>");
    Some(page.replacen("<IsTruncated>", &token, 1))
}

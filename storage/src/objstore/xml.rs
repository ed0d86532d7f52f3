//! Finds elements in the XML of a store. Texts have `<` escaped, so a search for tags is enough.

/// The contents of all elements of this name that have no attributes.
pub(super) fn all<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    let end = format!("</{name}>");
    let start = format!("<{name}>");
    xml.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0)).collect()
}

pub(super) fn first<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    all(xml, name).first().copied()
}

/// The XML without those elements of this name whose content `keep` refuses.
pub(super) fn retain(xml: &str, name: &str, keep: impl Fn(&str) -> bool) -> String {
    let end = format!("</{name}>");
    let start = format!("<{name}>");
    let mut pieces = xml.split(&start);
    let mut kept = String::with_capacity(xml.len());
    kept.extend(pieces.next());
    for piece in pieces {
        match piece.split_once(&end) {
            Some((content, after)) if !keep(content) => kept.push_str(after),
            _ => kept.extend([start.as_str(), piece]),
        }
    }
    kept
}

/// The text that a content stands for; `None` if it has an invalid reference.
pub(super) fn unescape(content: &str) -> Option<String> {
    quick_xml::escape::unescape(content).ok().map(String::from)
}

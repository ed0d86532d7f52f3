//! The list of all sections. Each section has a file of its own, with a row for each setting.

use super::table::{Section, Setting};
use super::{bucket, cluster, compact, debug, listeners, log, node, query, receive, rules, tsdb};

/// The table, in the order of the help. A computed default may depend on settings further up.
pub static SECTIONS: [Section; 10] = [
    node::NODE,
    listeners::LISTENERS,
    cluster::CLUSTER,
    receive::RECEIVE,
    tsdb::STORAGE,
    bucket::BUCKET,
    compact::COMPACT,
    query::QUERY,
    rules::RULES,
    log::LOG,
];

/// Settings for tests, which are in no section and so in no document.
pub static UNDOCUMENTED: &[Setting] = debug::DEBUG;

/// All settings, in the order of the help.
pub fn settings() -> impl Iterator<Item = &'static Setting> {
    SECTIONS.iter().flat_map(|section| section.settings).chain(UNDOCUMENTED)
}

pub fn find(name: &str) -> Option<&'static Setting> {
    settings().find(|setting| setting.name == name)
}

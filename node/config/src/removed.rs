//! The settings that a release has had, so that an error does not take them for typos.

const REMOVED: [(&str, &str); 2] = [
    (
        "head.series-max",
        "0.8 has removed it; set --head.bytes-max instead, to about 1KiB for each series",
    ),
    (
        "receive.standby-bytes-max",
        "0.8 has removed it, because both servers of an HA pair are now stored; delete it",
    ),
];

/// What to do about the first removed setting that `is_meant` picks.
pub fn advice(is_meant: impl Fn(&str) -> bool) -> Option<&'static str> {
    REMOVED.iter().find(|(name, _)| is_meant(name)).map(|(_, advice)| *advice)
}

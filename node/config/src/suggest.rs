//! Finds the known name that is most like an unknown one.

/// Longer words are not compared.
const WORD_CHARS_MAX: usize = 64;

/// The candidate closest to `word`, if one is close: equal up to case and punctuation, the part
/// behind a dot, or a few typing errors away.
pub(crate) fn nearest<'a>(
    word: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let word = normal(word);
    let chars = word.chars().count();
    if chars == 0 || chars > WORD_CHARS_MAX {
        return None;
    }
    let typos_max = (chars / 4).clamp(1, 4);
    candidates
        .into_iter()
        .filter_map(|candidate| Some((distance(&word, &normal(candidate), typos_max)?, candidate)))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// In lower case, with all punctuation alike.
fn normal(word: &str) -> String {
    word.trim_start_matches('-').replace(['_', '.'], "-").to_ascii_lowercase()
}

/// How far the two are apart; `None` is too far.
fn distance(word: &str, candidate: &str, typos_max: usize) -> Option<usize> {
    let typos = strsim::osa_distance(word, candidate);
    if typos <= typos_max {
        return Some(typos);
    }
    let before = candidate.strip_suffix(word).unwrap_or_default();
    let after = candidate.strip_prefix(word).unwrap_or_default();
    (before.ends_with('-') || after.starts_with('-')).then_some(typos_max + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 4] = ["tsdb.path", "tsdb.retention", "log.level", "http-address"];

    #[test]
    fn typing_errors_are_seen_through() {
        assert_eq!(nearest("tsdb.retnetion", NAMES), Some("tsdb.retention"));
        assert_eq!(nearest("TSDB_RETENTION", NAMES), Some("tsdb.retention"));
        assert_eq!(nearest("http.address", NAMES), Some("http-address"));
    }

    #[test]
    fn a_part_of_a_name_is_enough() {
        assert_eq!(nearest("retention", NAMES), Some("tsdb.retention"));
        assert_eq!(nearest("tsdb", NAMES), Some("tsdb.path"));
    }

    #[test]
    fn nothing_close_is_no_suggestion() {
        assert_eq!(nearest("colour", NAMES), None);
        assert_eq!(nearest("", NAMES), None);
        assert_eq!(nearest(&"x".repeat(5000), NAMES), None);
    }
}

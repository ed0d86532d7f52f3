//! The regular expression of a rule. Series share most of their values, so each thread remembers
//! the latest results.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};

use proto::maps::HashKey;
use proto::matcher::Replacement;
use proto::{MatchOp, Matcher};

use super::Buffers;

/// The memo of a thread takes at most a few megabytes, however many rules there are.
const MEMO_SLOTS: usize = 1 << 14;
const REMEMBERED_BYTES_MAX: usize = 256;

thread_local! {
    static STATE: RefCell<(Memo, Buffers)> = RefCell::default();
}

#[derive(Debug)]
pub(super) struct Pattern {
    id: u64,
    regex: Replacement<'static>,
    /// Tests a value without the cost of groups.
    matcher: Option<Matcher>,
    /// Whether the matcher only compares texts, which is quicker than the memo.
    is_simple: bool,
    /// Whether it is the default, whose only group is the whole value.
    is_default: bool,
}

/// A text in which `$1` and the like stand for groups.
#[derive(Debug)]
pub(super) struct Template {
    id: u64,
    text: String,
    is_literal: bool,
}

/// The latest result for each hash of a pattern or template and a value.
pub(super) struct Memo {
    key: HashKey,
    slots: Box<[Slot]>,
}

#[derive(Clone, Default)]
struct Slot {
    /// Of the pattern or template; 0 for none.
    id: u64,
    is_match: bool,
    source_length: u16,
    /// The value, and then what the template made of it.
    bytes: Vec<u8>,
}

pub(super) fn with_memo<T>(work: impl FnOnce(&mut Memo, &mut Buffers) -> T) -> T {
    STATE.with_borrow_mut(|(memo, buffers)| work(memo, buffers))
}

pub(super) fn new_id() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

impl Template {
    pub(super) fn new(text: &str) -> Template {
        Template { id: new_id(), text: text.to_owned(), is_literal: !text.contains('$') }
    }

    pub(super) fn is_literal(&self) -> bool {
        self.is_literal
    }
}

impl Pattern {
    pub(super) fn new(text: &str, regex: Replacement<'static>) -> Pattern {
        let matcher = Matcher::new("source", MatchOp::Regex, text).ok();
        let is_simple = matcher.as_ref().is_some_and(|it| it.prefix().is_some());
        Pattern { id: new_id(), regex, matcher, is_simple, is_default: text == "(.*)" }
    }

    #[inline]
    pub(super) fn is_match(&self, source: &[u8], memo: &mut Memo) -> bool {
        match &self.matcher {
            _ if self.is_default => true,
            Some(matcher) if self.is_simple => matcher.matches_bytes(source),
            Some(matcher) => {
                memo.result(self.id, source, &mut Vec::new(), |_| matcher.matches_bytes(source))
            }
            None => self.captures("", source, &mut Vec::new()),
        }
    }

    /// If the value matches, writes what the template makes of it to the empty `out`.
    #[inline]
    pub(super) fn expand(
        &self,
        template: &Template,
        source: &[u8],
        memo: &mut Memo,
        out: &mut Vec<u8>,
    ) -> bool {
        if template.is_literal {
            out.extend_from_slice(template.text.as_bytes());
            return self.is_match(source, memo);
        }
        if self.is_default && template.text == "$1" {
            out.extend_from_slice(source);
            return true;
        }
        memo.result(template.id, source, out, |out| {
            self.matcher.as_ref().is_none_or(|matcher| matcher.matches_bytes(source))
                && self.captures(&template.text, source, out)
        })
    }

    /// A value that is not UTF-8 matches nothing. Its series is rejected later.
    fn captures(&self, template: &str, source: &[u8], out: &mut Vec<u8>) -> bool {
        str::from_utf8(source).is_ok_and(|source| {
            self.regex.expand_with(template, source, |text| out.extend_from_slice(text.as_bytes()))
        })
    }
}

impl Default for Memo {
    fn default() -> Memo {
        Memo { key: HashKey::default(), slots: vec![Slot::default(); MEMO_SLOTS].into() }
    }
}

impl Memo {
    #[inline]
    fn result(
        &mut self,
        id: u64,
        source: &[u8],
        out: &mut Vec<u8>,
        compute: impl FnOnce(&mut Vec<u8>) -> bool,
    ) -> bool {
        let hash = self.key.hash_bytes(source).wrapping_add(id);
        let slot = &mut self.slots[hash as usize % MEMO_SLOTS];
        let (known, result) = slot.bytes.split_at(slot.source_length.into());
        if slot.id == id && known == source {
            out.extend_from_slice(result);
            return slot.is_match;
        }
        let is_match = compute(out);
        if source.len() + out.len() <= REMEMBERED_BYTES_MAX {
            slot.id = id;
            slot.is_match = is_match;
            slot.source_length = source.len() as u16;
            slot.bytes.clear();
            slot.bytes.extend_from_slice(source);
            slot.bytes.extend_from_slice(out);
        }
        is_match
    }
}

//! Compiles patterns within bounded memory, and tells whether a whole value matches one.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Mutex, PoisonError};

use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, NFA, WhichCaptures};
use regex_automata::util::pool::Pool;
use regex_automata::{Anchored, Input};
use regex_syntax::hir::{Hir, Look};

use super::syntax::{Flags, parse};
use super::{MatcherError, REGEX_BYTES_MAX};

/// Most bytes of a small pattern as text, and when it is compiled.
const SMALL_PATTERN_BYTES_MAX: usize = 16 << 10;
pub(super) const SMALL_REGEX_BYTES_MAX: usize = 1 << 20;

/// Bytes of states that the searches of a thread may cache for a small pattern.
pub(super) const CACHE_BYTES: usize = 1 << 20;
/// Further bytes of the cache for each state of the pattern.
const CACHE_BYTES_PER_STATE: usize = 32;

/// Compiling takes several times the memory of the result, outside of any query's budget. So the
/// process compiles one large pattern at a time.
static LARGE_COMPILATION: Mutex<()> = Mutex::new(());

/// Calls `compile` with the bytes that its result may take: first with few, then with all. It
/// returns `None` if they are not enough.
pub(super) fn within_limits<T>(
    pattern: &str,
    compile: impl Fn(usize) -> Result<Option<T>, MatcherError>,
) -> Result<T, MatcherError> {
    if pattern.len() <= SMALL_PATTERN_BYTES_MAX
        && let Some(compiled) = compile(SMALL_REGEX_BYTES_MAX)?
    {
        return Ok(compiled);
    }
    let _turn = LARGE_COMPILATION.lock().unwrap_or_else(PoisonError::into_inner);
    compile(REGEX_BYTES_MAX)?.ok_or_else(|| {
        let what = format!("takes more than {REGEX_BYTES_MAX} bytes when compiled");
        MatcherError::limit(pattern, &what)
    })
}

/// The tree of a matcher's pattern, in which `.` matches a newline.
pub(super) fn matcher_tree(pattern: &str) -> Result<Hir, MatcherError> {
    let tree = parse(pattern, Flags { dot_matches_newline: true, ..Flags::default() })?;
    Ok(Hir::concat(vec![Hir::look(Look::Start), tree.hir, Hir::look(Look::End)]))
}

type NewCache = Box<dyn Fn() -> Cache + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// A lazy DFA that runs forward. A general engine would also compile the reverse pattern, which
/// takes as much memory again and only finds where a match starts.
pub(super) struct Automaton {
    dfa: DFA,
    caches: Pool<Cache, NewCache>,
}

impl Automaton {
    pub(super) fn new(pattern: &str) -> Result<Automaton, MatcherError> {
        let nfa = within_limits(pattern, |bytes_max| compile(pattern, bytes_max))?;
        let config = DFA::config()
            .cache_capacity(CACHE_BYTES + nfa.states().len() * CACHE_BYTES_PER_STATE)
            .skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa);
        let dfa = dfa.map_err(|error| MatcherError::invalid(pattern, &error))?;
        let shared = dfa.clone();
        let new_cache: NewCache = Box::new(move || shared.create_cache());
        Ok(Automaton { dfa, caches: Pool::new(new_cache) })
    }

    pub(super) fn is_match(&self, value: &[u8]) -> bool {
        let input = Input::new(value).anchored(Anchored::Yes).earliest(true);
        let found = self.dfa.try_search_fwd(&mut self.caches.get(), &input);
        found.expect("the DFA has no reason to quit and no limit to give up at").is_some()
    }

    /// Memory without the caches.
    pub(super) fn bytes(&self) -> usize {
        self.dfa.get_nfa().memory_usage()
    }
}

impl fmt::Debug for Automaton {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Automaton of {} bytes", self.bytes())
    }
}

fn compile(pattern: &str, bytes_max: usize) -> Result<Option<NFA>, MatcherError> {
    let config = NFA::config().nfa_size_limit(Some(bytes_max)).which_captures(WhichCaptures::None);
    match thompson::Compiler::new().configure(config).build_from_hir(&matcher_tree(pattern)?) {
        Ok(nfa) => Ok(Some(nfa)),
        Err(error) if error.size_limit().is_some() => Ok(None),
        Err(error) => Err(MatcherError::invalid(pattern, &error)),
    }
}

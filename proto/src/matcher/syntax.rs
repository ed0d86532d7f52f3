//! Parses regular expressions in Go's syntax (RE2), which is Prometheus'. The parser of the regex
//! crates reads many of them differently, so only their tree and their engines are used.

mod classes;
mod cursor;

pub(super) use classes::is_name_character;

use regex_syntax::hir::{Capture, Dot, Hir, HirKind, Look, Repetition};

use super::{MatcherError, PATTERN_BYTES_MAX};
use classes::Classes;
use cursor::Cursor;

/// Most copies that a count asks for. Nested counts multiply.
const COPIES_MAX: u32 = 1000;
/// Most levels of the tree. The compiler recurses over them.
const HEIGHT_MAX: usize = 250;
/// Most groups that are open at the same time.
const OPEN_GROUPS_MAX: usize = 1000;
/// Most nodes of the tree. A run of plain characters is one node.
const NODES_MAX: usize = 256 << 10;

const BAD_COUNT: &str = "invalid repeat count";

pub(super) struct Tree<'p> {
    pub hir: Hir,
    /// The name of each capturing group, from group 1 on. Names may repeat.
    pub names: Vec<Option<&'p str>>,
}

/// The flags `i`, `m`, `s` and `U`.
#[derive(Clone, Copy, Default)]
pub(super) struct Flags {
    pub ignores_case: bool,
    pub is_multi_line: bool,
    pub dot_matches_newline: bool,
    pub is_lazy: bool,
}

pub(super) fn parse(pattern: &str, flags: Flags) -> Result<Tree<'_>, MatcherError> {
    let cursor = Cursor::new(pattern);
    let bytes = pattern.len();
    if bytes > PATTERN_BYTES_MAX {
        let what = format!("has {bytes} bytes; at most {PATTERN_BYTES_MAX} are compiled");
        return Err(cursor.limit(&what));
    }
    let parser = Parser {
        cursor,
        classes: Classes::of(pattern),
        flags,
        group: Group::default(),
        outer: Vec::new(),
        names: Vec::new(),
        nodes: 0,
    };
    parser.tree()
}

struct Node {
    hir: Hir,
    height: usize,
    /// The greatest product of nested counts in it.
    copies: u32,
}

impl Node {
    fn leaf(hir: Hir) -> Node {
        Node { hir, height: 0, copies: 1 }
    }

    fn joined(nodes: Vec<Node>, join: fn(Vec<Hir>) -> Hir) -> Node {
        let below = nodes.iter().map(|node| node.height).max().unwrap_or(0);
        let height = below + usize::from(nodes.len() > 1);
        let copies = nodes.iter().map(|node| node.copies).max().unwrap_or(1);
        Node { hir: join(nodes.into_iter().map(|node| node.hir).collect()), height, copies }
    }
}

/// An open group, or the whole pattern.
#[derive(Default)]
struct Group {
    /// Its number, if it captures.
    number: Option<u32>,
    /// The flags that hold again after it.
    flags_before: Flags,
    /// The finished alternatives.
    branches: Vec<Node>,
    /// The current alternative, up to `literal`.
    items: Vec<Node>,
    literal: String,
}

impl Group {
    fn end_literal(&mut self) {
        if !self.literal.is_empty() {
            let literal = std::mem::take(&mut self.literal);
            self.items.push(Node::leaf(Hir::literal(literal.into_bytes())));
        }
    }

    fn end_branch(&mut self) {
        self.end_literal();
        self.branches.push(Node::joined(std::mem::take(&mut self.items), Hir::concat));
    }

    /// Removes what a repetition at this place applies to.
    fn pop(&mut self) -> Option<Node> {
        let Some(last) = self.literal.pop() else { return self.items.pop() };
        self.end_literal();
        Some(Node::leaf(Hir::literal(last.to_string().into_bytes())))
    }

    fn into_node(mut self) -> Node {
        self.end_branch();
        let node = Node::joined(self.branches, alternation);
        let Some(index) = self.number else { return node };
        let hir = Hir::capture(Capture { index, name: None, sub: Box::new(node.hir) });
        Node { hir, height: node.height + 1, copies: node.copies }
    }
}

/// `Hir::alternation` rewrites `.*a|.*b` to `.*(?:a|b)`, which prefers another match and so
/// captures other text. A first branch that never matches prevents its rewrites.
fn alternation(mut branches: Vec<Hir>) -> Hir {
    let are_literals = branches.iter().all(|branch| matches!(branch.kind(), HirKind::Literal(_)));
    if branches.len() > 1 && !are_literals {
        branches.insert(0, Hir::concat(vec![Hir::look(Look::End), Hir::literal([0])]));
    }
    Hir::alternation(branches)
}

/// How often something repeats.
#[derive(Clone, Copy)]
struct Count {
    min: u32,
    max: Option<u32>,
}

struct Parser<'p> {
    cursor: Cursor<'p>,
    classes: Classes,
    flags: Flags,
    /// The innermost open group.
    group: Group,
    outer: Vec<Group>,
    names: Vec<Option<&'p str>>,
    nodes: usize,
}

impl<'p> Parser<'p> {
    fn tree(mut self) -> Result<Tree<'p>, MatcherError> {
        // Where the previous token began, if it was a repetition.
        let mut repeated_at = None;
        while !self.cursor.rest().is_empty() {
            let start = self.cursor.at();
            if let Some(count) = self.count()? {
                self.repeat(count, start, repeated_at)?;
                repeated_at = Some(start);
            } else {
                self.token()?;
                repeated_at = None;
            }
        }
        if !self.outer.is_empty() {
            return Err(self.cursor.invalid_since("missing closing )", 0));
        }
        Ok(Tree { hir: self.group.into_node().hir, names: self.names })
    }

    /// Reads anything but a repetition.
    fn token(&mut self) -> Result<(), MatcherError> {
        let start = self.cursor.at();
        if let Some(look) = self.assertion() {
            return self.push(Node::leaf(Hir::look(look)));
        }
        if let Some(class) = self.classes.read(&mut self.cursor, self.flags.ignores_case)? {
            return self.push(Node::leaf(class));
        }
        if self.cursor.eat(r"\Q") {
            let quoted = self.cursor.until(r"\E").unwrap_or_else(|| self.cursor.take_rest());
            return quoted.chars().try_for_each(|character| self.literal(character.into()));
        }
        match self.cursor.take() {
            Some('(') => self.open(start),
            Some(')') => self.close(),
            Some('|') => {
                self.group.end_branch();
                self.count_node()
            }
            Some('.') => {
                let is_any = self.flags.dot_matches_newline;
                let dot = if is_any { Dot::AnyChar } else { Dot::AnyCharExceptLF };
                self.push(Node::leaf(Hir::dot(dot)))
            }
            Some('\\') => {
                let code = self.cursor.escaped()?;
                self.literal(code)
            }
            Some(character) => self.literal(character.into()),
            None => Ok(()),
        }
    }

    fn assertion(&mut self) -> Option<Look> {
        let by_line = self.flags.is_multi_line;
        let assertions = [
            ("^", if by_line { Look::StartLF } else { Look::Start }),
            ("$", if by_line { Look::EndLF } else { Look::End }),
            (r"\A", Look::Start),
            (r"\z", Look::End),
            (r"\b", Look::WordAscii),
            (r"\B", Look::WordAsciiNegate),
        ];
        assertions.into_iter().find(|(text, _)| self.cursor.eat(text)).map(|(_, look)| look)
    }

    fn literal(&mut self, code: u32) -> Result<(), MatcherError> {
        // A surrogate may be written, but no text has one.
        let Some(character) = char::from_u32(code) else {
            return self.push(Node::leaf(Hir::fail()));
        };
        if self.flags.ignores_case
            && let Some(cases) = classes::cases_of(character)
        {
            return self.push(Node::leaf(cases));
        }
        self.group.literal.push(character);
        Ok(())
    }

    fn push(&mut self, node: Node) -> Result<(), MatcherError> {
        if node.height > HEIGHT_MAX {
            return Err(self.cursor.limit(&format!("nests deeper than {HEIGHT_MAX} levels")));
        }
        self.group.end_literal();
        self.group.items.push(node);
        self.count_node()
    }

    fn count_node(&mut self) -> Result<(), MatcherError> {
        self.nodes += 1;
        if self.nodes > NODES_MAX {
            return Err(self.cursor.limit(&format!("has more than {NODES_MAX} parts")));
        }
        Ok(())
    }

    /// Reads `*`, `+`, `?` or a count in braces. A brace that begins no count is a plain character.
    fn count(&mut self) -> Result<Option<Count>, MatcherError> {
        for (text, min, max) in [("*", 0, None), ("+", 1, None), ("?", 0, Some(1))] {
            if self.cursor.eat(text) {
                return Ok(Some(Count { min, max }));
            }
        }
        let start = self.cursor.at();
        let mut ahead = self.cursor;
        let Some(count) = count_in_braces(&mut ahead) else { return Ok(None) };
        self.cursor = ahead;
        let max = count.max.unwrap_or(count.min);
        if max > COPIES_MAX || count.min > max {
            return Err(self.cursor.invalid_since(BAD_COUNT, start));
        }
        Ok(Some(count))
    }

    fn repeat(
        &mut self,
        count: Count,
        start: usize,
        repeated_at: Option<usize>,
    ) -> Result<(), MatcherError> {
        let greedy = self.cursor.eat("?") == self.flags.is_lazy;
        if let Some(before) = repeated_at {
            return Err(self.cursor.invalid_since("invalid nested repetition operator", before));
        }
        let Some(node) = self.group.pop() else {
            return Err(self
                .cursor
                .invalid_since("missing argument to repetition operator", start));
        };
        let Count { min, max } = count;
        let copies = if max == Some(0) { 1 } else { node.copies * max.unwrap_or(min).max(1) };
        if copies > COPIES_MAX {
            return Err(self.cursor.invalid_since(BAD_COUNT, start));
        }
        let hir = Hir::repetition(Repetition { min, max, greedy, sub: Box::new(node.hir) });
        self.push(Node { hir, height: node.height + 1, copies })
    }

    /// Reads what follows the `(` at `start`.
    fn open(&mut self, start: usize) -> Result<(), MatcherError> {
        if self.cursor.eat("?P<") || self.cursor.eat("?<") {
            let name = self.group_name(start)?;
            return self.begin_capture(Some(name));
        }
        if !self.cursor.eat("?") {
            return self.begin_capture(None);
        }
        let flags = self.changed_flags();
        let opens = self.cursor.take();
        match (flags, opens) {
            (Some(flags), Some(':')) => {
                self.begin_group(None)?;
                self.flags = flags;
            }
            (Some(flags), Some(')')) => self.flags = flags,
            _ => {
                return Err(self.cursor.invalid_since("invalid or unsupported Perl syntax", start));
            }
        }
        Ok(())
    }

    fn group_name(&mut self, start: usize) -> Result<&'p str, MatcherError> {
        let name = self.cursor.until(">");
        if name.is_none() {
            self.cursor.take_rest();
        }
        name.filter(|name| !name.is_empty())
            .filter(|name| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'))
            .ok_or_else(|| self.cursor.invalid_since("invalid named capture", start))
    }

    /// Reads flags such as `is-m`; `None` if no flag follows the minus.
    fn changed_flags(&mut self) -> Option<Flags> {
        let mut flags = self.flags;
        self.set_flags(&mut flags, true);
        (!self.cursor.eat("-") || self.set_flags(&mut flags, false)).then_some(flags)
    }

    /// Sets the flags whose letters follow. Returns whether there were any.
    fn set_flags(&mut self, flags: &mut Flags, to: bool) -> bool {
        let letters = self.cursor.take_while(usize::MAX, |byte| b"imsU".contains(&byte));
        for (letter, flag) in [
            ('i', &mut flags.ignores_case),
            ('m', &mut flags.is_multi_line),
            ('s', &mut flags.dot_matches_newline),
            ('U', &mut flags.is_lazy),
        ] {
            if letters.contains(letter) {
                *flag = to;
            }
        }
        !letters.is_empty()
    }

    fn begin_capture(&mut self, name: Option<&'p str>) -> Result<(), MatcherError> {
        self.names.push(name);
        self.begin_group(Some(self.names.len() as u32))
    }

    fn begin_group(&mut self, number: Option<u32>) -> Result<(), MatcherError> {
        if self.outer.len() >= OPEN_GROUPS_MAX {
            return Err(self.cursor.limit(&format!("nests more than {OPEN_GROUPS_MAX} groups")));
        }
        let group = Group { number, flags_before: self.flags, ..Group::default() };
        self.outer.push(std::mem::replace(&mut self.group, group));
        Ok(())
    }

    fn close(&mut self) -> Result<(), MatcherError> {
        let Some(outer) = self.outer.pop() else {
            self.cursor.take_rest();
            return Err(self.cursor.invalid_since("unexpected )", 0));
        };
        let group = std::mem::replace(&mut self.group, outer);
        self.flags = group.flags_before;
        self.push(group.into_node())
    }
}

/// Reads `{n}`, `{n,}` or `{n,m}`.
fn count_in_braces(cursor: &mut Cursor<'_>) -> Option<Count> {
    if !cursor.eat("{") {
        return None;
    }
    let min = number(cursor)?;
    let max = if !cursor.eat(",") {
        Some(min)
    } else if cursor.rest().starts_with('}') {
        None
    } else {
        Some(number(cursor)?)
    };
    cursor.eat("}").then_some(Count { min, max })
}

/// Reads a decimal number without leading zeros. One that overflows is too large as a count anyway.
fn number(cursor: &mut Cursor<'_>) -> Option<u32> {
    let digits = cursor.take_while(usize::MAX, |byte| byte.is_ascii_digit());
    let is_number = digits == "0" || digits.starts_with(|first| first != '0');
    is_number.then(|| digits.parse().unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests;

//! A YAML document whose scalars stay as they were typed.
//!
//! The key decides what a scalar is, as in Thanos. A reader that guesses types makes `1.0` of the
//! prefix `01`.

use std::collections::BTreeMap;
use std::rc::Rc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_saphyr::granit_parser::{
    ErrorKind, Event, Parser, ScalarStyle, ScanError, StrInput, Tag,
};

use super::invalid;
use crate::StorageError;

const DEPTH_MAX: usize = 16;
/// Most values, with each alias counted as all that it stands for.
const NODES_MAX: usize = 100_000;

/// A value of the document. It has no `Debug`, because it may be a secret.
pub(super) struct Node {
    pub(super) value: Value,
    pub(super) line: usize,
    /// Values in it, itself included.
    count: usize,
}

pub(super) enum Value {
    Null,
    Scalar {
        text: String,
        /// Whether it has neither quotes nor a tag.
        is_bare: bool,
    },
    List(Vec<Rc<Node>>),
    Map(Map),
}

pub(super) type Map = BTreeMap<String, Entry>;

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) line: usize,
    pub(super) node: Rc<Node>,
}

/// The one document of a text that is not empty. Errors name places, and never quote the text.
pub(super) fn parse(yaml: &str) -> Result<Option<Rc<Node>>, StorageError> {
    let parser = Parser::new_from_str(yaml.trim_start_matches('\u{feff}'));
    let mut reader = Reader { parser, anchors: BTreeMap::new(), count: 0 };
    let mut document = None;
    while let Some(node) = reader.node(0)? {
        if !matches!(node.value, Value::Null) && document.replace(node.clone()).is_some() {
            return Err(at_line(
                node.line,
                "it is not one valid YAML document: a second one begins",
            ));
        }
    }
    Ok(document)
}

pub(super) fn at_line(line: usize, message: &str) -> StorageError {
    invalid(format!("line {line}: {message}"))
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Rc<Node>>,
    count: usize,
}

impl Reader<'_> {
    /// The next value; `None` at the end of its list, its mapping or the text.
    fn node(&mut self, depth: usize) -> Result<Option<Rc<Node>>, StorageError> {
        while let Some(event) = self.parser.next_event() {
            let (event, span) = event.map_err(|error| syntax_error(&error))?;
            let line = span.start.line();
            if depth > DEPTH_MAX {
                return Err(at_line(line, &format!("it nests deeper than {DEPTH_MAX} levels")));
            }
            let before = self.count;
            let (value, anchor) = match event {
                Event::Scalar { value, style, anchor_id, tag, .. } => {
                    let value = scalar(&value, style, tag.as_deref());
                    (value.ok_or_else(|| at_line(line, "it is no text in base64"))?, anchor_id)
                }
                Event::SequenceStart { anchor_id, .. } => (self.list(depth + 1)?, anchor_id),
                Event::MappingStart { anchor_id, .. } => (self.map(depth + 1)?, anchor_id),
                Event::Alias { anchor_id, .. } => return self.alias(anchor_id, line).map(Some),
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } | Event::StreamEnd { .. } => {
                    break;
                }
                _ => continue,
            };
            self.count += 1;
            let node = Rc::new(Node { value, line, count: self.count - before });
            if anchor != 0 {
                self.anchors.insert(anchor, node.clone());
            }
            return Ok(Some(node));
        }
        Ok(None)
    }

    fn alias(&mut self, anchor: usize, line: usize) -> Result<Rc<Node>, StorageError> {
        let node = self.anchors.get(&anchor);
        let node = node.ok_or_else(|| at_line(line, "an alias stands inside its own anchor"))?;
        self.count += node.count;
        if self.count > NODES_MAX {
            return Err(at_line(line, &format!("aliases make more than {NODES_MAX} values")));
        }
        Ok(node.clone())
    }

    fn list(&mut self, depth: usize) -> Result<Value, StorageError> {
        let mut items = Vec::new();
        while let Some(item) = self.node(depth)? {
            items.push(item);
        }
        Ok(Value::List(items))
    }

    fn map(&mut self, depth: usize) -> Result<Value, StorageError> {
        let mut own = Map::new();
        let mut merged = Map::new();
        while let Some(key) = self.node(depth)? {
            let line = key.line;
            let (Value::Scalar { text, is_bare }, Some(node)) = (&key.value, self.node(depth)?)
            else {
                return Err(at_line(line, "a key is no text; is a placeholder left in the file?"));
            };
            if *is_bare && text == "<<" {
                merge(&mut merged, &node)?;
            } else if let Some(first) = own.insert(text.clone(), Entry { line, node }) {
                return Err(at_line(line, &format!("the key of line {} is repeated", first.line)));
            }
        }
        merged.append(&mut own);
        Ok(Value::Map(merged))
    }
}

/// Adds the keys that `<<` brings. The first mapping with a key wins.
fn merge(merged: &mut Map, node: &Rc<Node>) -> Result<(), StorageError> {
    let sources = match &node.value {
        Value::List(items) => items.as_slice(),
        Value::Null => &[],
        Value::Scalar { .. } | Value::Map(_) => std::slice::from_ref(node),
    };
    for source in sources {
        let Value::Map(entries) = &source.value else {
            return Err(at_line(source.line, "<< takes mappings"));
        };
        for (key, entry) in entries {
            merged.entry(key.clone()).or_insert_with(|| entry.clone());
        }
    }
    Ok(())
}

/// `None` if it is `!!binary`, but no text.
fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Option<Value> {
    let is_bare = matches!(style, ScalarStyle::Plain { .. }) && tag.is_none();
    let text = match tag.and_then(Tag::core_suffix) {
        Some("null") => return Some(Value::Null),
        None if is_bare && ["", "~", "null", "Null", "NULL"].contains(&text) => {
            return Some(Value::Null);
        }
        _ if tag.is_some_and(|tag| tag.suffix() == "binary") => {
            let digits: String = text.split_whitespace().collect();
            String::from_utf8(BASE64_STANDARD.decode(digits).ok()?).ok()?
        }
        _ => text.to_owned(),
    };
    Some(Value::Scalar { text, is_bare })
}

fn syntax_error(error: &ScanError) -> StorageError {
    let reason = match error.kind() {
        // The character may be the first one of a secret.
        ErrorKind::UnexpectedCharacter { .. } => "this character needs quotes".to_owned(),
        _ => error.info(),
    };
    let line = error.marker().line();
    let column = error.marker().col() + 1;
    invalid(format!("line {line}, column {column}: it is not one valid YAML document: {reason}"))
}

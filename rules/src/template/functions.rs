//! The functions of templates: those of Prometheus, and those of Go that need a bound.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use gotmpl::{TemplateError, Value};
use proto::matcher::Replacement;

use super::context::{self, STEP_BYTES, charge};
use super::print_arguments::{self, shown};
use super::time::{self, Kind, Typed};
use super::{TEXT_BYTES_MAX, comparisons, formats, too_long};

/// No template can name these three.
pub(super) const CHARGE: &str = "#charge";
pub(super) const FIELD: &str = "#field";
pub(super) const SHOW: &str = "#show";

/// Most arguments of a function that prints.
const PRINTED_MAX: usize = 64;
/// The engine adds a few digits to a precision, and `format!` panics on one over 65,535.
const WIDTH_MAX: usize = 65_000;
/// Deepest value that `args` may make.
const DEPTH_MAX: usize = 8;
/// Most patterns that stay compiled during an evaluation, and most bytes of each.
const KEPT_PATTERNS_MAX: usize = 64;
const KEPT_PATTERN_BYTES_MAX: usize = 128 << 10;
/// Longest regular expression.
const PATTERN_BYTES_MAX: usize = 1 << 10;

pub(super) type Outcome = Result<Value, String>;
type Function = fn(&[Value]) -> Outcome;

/// Go's functions that the engine runs as they are.
const UNCHANGED: [&str; 6] = ["and", "or", "not", "len", "call", "nil"];

/// Go's functions that make a text or a copy, with the most bytes that one of theirs can become.
const BOUNDED: [(&str, usize); 8] = [
    ("print", 1),
    ("println", 1),
    ("printf", 10),
    ("html", 5),
    ("js", 6),
    ("urlquery", 3),
    ("slice", 0),
    ("index", 0),
];

/// Name, number of arguments, and code.
const OWN: [(&str, usize, Function); 27] = [
    ("query", 1, |args| text(&args[0]).and_then(|q| context::with(|context| context.query(q)))),
    ("first", 1, |args| samples(&args[0])?.first().cloned().ok_or("the vector is empty".into())),
    ("label", 2, |args| label(&args[1], text(&args[0])?)),
    ("value", 1, |args| field(&args[0], "Value", &[])),
    ("strvalue", 1, |args| label(&args[0], "__value__")),
    ("sortByLabel", 2, |args| sorted(samples(&args[1])?, text(&args[0])?)),
    ("match", 2, |args| is_match(text(&args[0])?, text(&args[1])?).map(Value::Bool)),
    ("reReplaceAll", 3, |args| replace_all(text(&args[0])?, text(&args[1])?, text(&args[2])?)),
    ("safeHtml", 1, |args| map_text(&args[0], str::to_owned)),
    ("title", 1, |args| map_text(&args[0], formats::title)),
    ("toUpper", 1, |args| map_text(&args[0], formats::upper)),
    ("toLower", 1, |args| map_text(&args[0], str::to_lowercase)),
    ("urlQueryEscape", 1, |args| map_text(&args[0], gotmpl::url_encode)),
    ("graphLink", 1, |args| map_text(&args[0], |expr| link(expr, 0))),
    ("tableLink", 1, |args| map_text(&args[0], |expr| link(expr, 1))),
    ("stripPort", 1, |args| map_text(&args[0], formats::strip_port)),
    ("stripDomain", 1, |args| map_text(&args[0], formats::strip_domain)),
    ("humanize", 1, |args| Ok(string(formats::with_prefix(number(&args[0])?)))),
    ("humanize1024", 1, |args| Ok(string(formats::with_binary_prefix(number(&args[0])?)))),
    ("humanizePercentage", 1, |args| Ok(string(formats::percent(number(&args[0])?)))),
    ("humanizeDuration", 1, |args| Ok(string(formats::duration(number(&args[0])?)))),
    ("humanizeTimestamp", 1, |args| time::humanized(number(&args[0])?).map(string)),
    ("toTime", 1, |args| time::to_time(number(&args[0])?)),
    ("toDuration", 1, |args| Ok(time::to_duration(number(&args[0])?))),
    ("parseDuration", 1, |args| time::seconds_of(text(&args[0])?).map(Value::Float)),
    ("now", 0, |_| Ok(Value::Float(context::with(|context| context.time_ms) as f64 / 1000.0))),
    ("externalURL", 0, |_| Ok(Value::String(context::with(|c| c.external_url.clone())))),
];

pub(super) fn is_function(name: &str) -> bool {
    UNCHANGED.contains(&name)
        || comparisons::NAMES.contains(&name)
        || BOUNDED.iter().any(|(known, _)| *known == name)
        || function_names().any(|known| known == name)
}

/// The functions that Prometheus adds to those of Go's templates.
pub fn function_names() -> impl Iterator<Item = &'static str> {
    OWN.iter().map(|(name, ..)| *name).chain(["args", "pathPrefix"])
}

/// An engine with all functions, which its clones share.
pub(super) fn engine() -> gotmpl::Template {
    static ENGINE: LazyLock<gotmpl::Template> = LazyLock::new(|| {
        let mut engine = gotmpl::Template::new("").max_range_iters(0);
        for (name, count, function) in OWN {
            engine = with_function(engine, name, move |args| match args.len() == count {
                true => function(args),
                false => Err(format!("it takes {count} arguments, not {}", args.len())),
            });
        }
        for (name, growth) in BOUNDED {
            engine = with_function(engine, name, move |args| call_builtin(name, growth, args));
        }
        for name in comparisons::NAMES {
            engine = with_function(engine, name, move |args| comparisons::compare(name, args));
        }
        engine = with_function(engine, "args", numbered);
        engine = with_function(engine, "pathPrefix", |_| {
            Ok(string(context::with(|context| formats::path_of(&context.external_url).to_owned())))
        });
        engine = engine.func(SHOW, |args| Ok(args.first().map_or(Value::Nil, shown)));
        engine.func(FIELD, |args| fields(args).map_err(TemplateError::Exec)).func(CHARGE, |args| {
            let words = args.first().and_then(Value::as_int).unwrap_or(0);
            charge(words as usize).map(|()| string("")).map_err(TemplateError::Exec)
        })
    });
    ENGINE.clone()
}

/// Adds a function whose result is bounded and charged.
fn with_function(
    engine: gotmpl::Template,
    name: &'static str,
    function: impl Fn(&[Value]) -> Outcome + Send + Sync + 'static,
) -> gotmpl::Template {
    engine.func(name, move |args| {
        let charged = function(args).and_then(|value| match &value {
            Value::String(text) if text.len() > TEXT_BYTES_MAX => Err(too_long()),
            Value::String(text) => charge(text.len() / STEP_BYTES).map(|()| value),
            _ => Ok(value),
        });
        charged.map_err(|cause| TemplateError::Exec(format!("{name}: {cause}")))
    })
}

/// Calls Go's function of this name, unless its text could become far too long.
fn call_builtin(name: &str, growth: usize, args: &[Value]) -> Outcome {
    /// The engine exports no functions, so a template for each number of arguments calls them.
    static CALLS: LazyLock<BTreeMap<(&str, usize), gotmpl::Template>> = LazyLock::new(|| {
        let names = BOUNDED.iter().filter(|(_, growth)| *growth > 0).map(|(name, _)| *name);
        let calls = names.flat_map(|name| (0..=PRINTED_MAX).map(move |count| (name, count)));
        let compiled = calls.filter_map(|(name, count)| {
            let words: String = (0..count).map(|at| format!(" (index . {at})")).collect();
            let template = gotmpl::Template::new("").parse(&format!("{{{{{name}{words}}}}}"));
            Some(((name, count), template.ok()?))
        });
        compiled.collect()
    });
    match (name, args) {
        ("index", [value, keys @ ..]) => return keys.iter().try_fold(value.clone(), index),
        ("slice", [value, ends @ ..]) => return slice(value, ends),
        _ => {}
    }
    let mut bytes = args.iter().map(|arg| size(arg, DEPTH_MAX)).sum::<Result<usize, _>>()?;
    if let ("printf", [Value::String(format), rest @ ..]) = (name, args) {
        bytes = printf_bytes(format, bytes, rest);
    }
    if bytes > 4 * TEXT_BYTES_MAX {
        return Err(too_long());
    }
    charge(bytes * growth / (4 * STEP_BYTES))?;
    let args = print_arguments::arguments(name, args);
    let call = CALLS.get(&(name, args.len()));
    let call = call.ok_or_else(|| format!("it takes at most {PRINTED_MAX} arguments"))?;
    call.execute_to_string(&Value::List(args.into())).map(string).map_err(|e| e.to_string())
}

/// About the most that `printf` writes, given the `bytes` of its arguments.
fn printf_bytes(format: &str, bytes: usize, args: &[Value]) -> usize {
    let mut total = bytes;
    for verb in format.split('%').skip(1) {
        let flags = verb.split(char::is_alphabetic).next().unwrap_or_default();
        let widths = flags.split(|c: char| !c.is_ascii_digit()).filter(|run| !run.is_empty());
        let widths = widths.map(|run| run.parse::<u32>().unwrap_or(u32::MAX) as usize);
        let given =
            args.iter().filter(|arg| flags.contains('*') && !matches!(arg, Value::Float(_)));
        let given = given.filter_map(Value::as_int);
        let given = given.map(|width| width.unsigned_abs().min(u32::MAX.into()) as usize);
        let width = widths.sum::<usize>() + given.sum::<usize>();
        if width > WIDTH_MAX {
            return usize::MAX;
        }
        // A width holds for each item of a list, and an index can repeat an argument.
        let has_items = args.iter().any(|arg| matches!(arg, Value::List(_) | Value::Map(_)));
        total = total.saturating_add(width.saturating_mul(if has_items { bytes } else { 1 }));
        total = total.saturating_add(if flags.contains('[') { bytes } else { 0 });
    }
    total
}

/// About the bytes of a value as text. Each item is charged, as values may share their parts.
fn size(value: &Value, depth: usize) -> Result<usize, String> {
    charge(1)?;
    let depth = depth.checked_sub(1).ok_or("the value is nested too deeply")?;
    match value {
        Value::String(text) => Ok(text.len()),
        Value::List(items) => items.iter().map(|item| Ok(size(item, depth)? + 1)).sum(),
        Value::Map(map) => map.iter().map(|(key, v)| Ok(size(v, depth)? + key.len() + 2)).sum(),
        _ => Ok(8),
    }
}

fn numbered(args: &[Value]) -> Outcome {
    let entries = args.iter().enumerate().map(|(at, arg)| (format!("arg{at}").into(), arg.clone()));
    let map = Value::Map(BTreeMap::from_iter(entries).into());
    if size(&map, DEPTH_MAX)? > 4 * TEXT_BYTES_MAX { Err(too_long()) } else { Ok(map) }
}

fn index(value: Value, key: &Value) -> Outcome {
    let at = key.as_int().and_then(|at| usize::try_from(at).ok());
    let found = match (&value, key) {
        (Value::Map(_), Value::String(name)) => return field(&value, name, &[]),
        (Value::List(items), _) => at.and_then(|at| items.get(at).cloned()),
        (Value::String(text), _) => {
            at.and_then(|at| text.as_bytes().get(at)).map(|byte| Value::Uint((*byte).into()))
        }
        _ => None,
    };
    found.ok_or_else(|| format!("the {} has no such item", value.type_name()))
}

fn slice(value: &Value, ends: &[Value]) -> Outcome {
    let ends = ends.iter().map(|end| end.as_int().and_then(|end| usize::try_from(end).ok()));
    let ends = ends.collect::<Option<Vec<_>>>().filter(|ends| ends.len() <= 2);
    let ends = ends.ok_or("it takes up to two numbers that are not negative")?;
    let start = ends.first().copied().unwrap_or(0);
    let part = match value {
        Value::String(text) => {
            let bytes = text.as_bytes().get(start..ends.get(1).copied().unwrap_or(text.len()));
            bytes.map(|bytes| string(String::from_utf8_lossy(bytes)))
        }
        Value::List(items) => {
            charge(items.len())?;
            let items = items.get(start..ends.get(1).copied().unwrap_or(items.len()));
            items.map(|items| Value::List(items.into()))
        }
        _ => None,
    };
    part.ok_or_else(|| format!("the {} has no such part", value.type_name()))
}

/// The arguments are a value, the names of fields with dots between them, and those of a method.
fn fields(args: &[Value]) -> Outcome {
    let [value, Value::String(path), rest @ ..] = args else { return Ok(Value::Nil) };
    let mut names = path.split('.');
    let last = names.next_back().unwrap_or_default();
    field(&names.try_fold(value.clone(), |value, name| field(&value, name, &[]))?, last, rest)
}

fn field(value: &Value, name: &str, args: &[Value]) -> Outcome {
    if let Some(typed) = Typed::of(value) {
        return typed.call(name, args);
    }
    let found = match value {
        _ if !args.is_empty() => return Err(format!("{name} takes no arguments")),
        Value::Nil => Some(Value::Nil),
        Value::Map(map) if map.contains_key(name) => map.get(name).cloned(),
        // An alert or a sample, which are structs in Go.
        Value::Map(map) if matches!(map.get("Labels"), Some(Value::Map(_))) => None,
        Value::Map(map) if map.contains_key("arg0") => Some(Value::Nil),
        Value::Map(_) => Some(string(context::with(|context| context.missing_label(name)))),
        _ => None,
    };
    found.ok_or_else(|| format!("there is no field {name} in this {}", value.type_name()))
}

fn label(sample: &Value, name: &str) -> Outcome {
    match field(sample, "Labels", &[])? {
        labels @ Value::Map(_) => field(&labels, name, &[]),
        _ => Err("it takes one sample of a query".to_owned()),
    }
}

fn sorted(samples: &[Value], name: &str) -> Outcome {
    charge(samples.len() * 8)?;
    let keyed = samples.iter().map(|sample| Ok((label(sample, name)?, sample.clone())));
    let mut keyed = keyed.collect::<Result<Vec<_>, String>>()?;
    keyed.sort_by(|a, b| a.0.as_str().cmp(&b.0.as_str()));
    Ok(Value::List(keyed.into_iter().map(|(_, sample)| sample).collect()))
}

/// The link opens the web UI for the tenant of the rule.
fn link(expr: &str, tab: u8) -> String {
    let mut link = formats::link(expr, tab);
    if let Some((_, tenant)) = context::with(|context| context.implied_label.clone())
        && !tenant.is_empty()
    {
        link += &format!("&g0.tenant={}", gotmpl::url_encode(&tenant));
    }
    link
}

/// Compiles a pattern, and charges that.
fn compile<'t>(pattern: &str, template: &'t str) -> Result<Replacement<'t>, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("the pattern has more than {PATTERN_BYTES_MAX} bytes"));
    }
    charge(100)?;
    let compiled = Replacement::anywhere(pattern, template).map_err(|error| {
        // With counted repetitions or classes of Unicode it may have taken long to fail.
        if ["{", "\\p", "\\P"].iter().any(|costly| pattern.contains(costly)) {
            charge(usize::MAX).ok();
        }
        error.to_string()
    })?;
    charge(compiled.bytes() / 256)?;
    Ok(compiled)
}

fn search_steps(compiled: &Replacement<'_>, value: &str) -> usize {
    1 + value.len() * (1 + compiled.bytes() / 4096) / STEP_BYTES
}

/// Most patterns are the same for all alerts of a rule, so they are compiled once.
fn is_match(pattern: &str, value: &str) -> Result<bool, String> {
    let kept = context::with(|context| context.patterns.remove_entry(pattern));
    let (pattern, mut compiled) = match kept {
        Some(kept) => kept,
        None => (pattern.to_owned(), compile(pattern, "")?),
    };
    let found = charge(search_steps(&compiled, value)).map(|()| compiled.expand(value, |_| {}));
    context::with(|context| {
        if context.patterns.len() < KEPT_PATTERNS_MAX && compiled.bytes() <= KEPT_PATTERN_BYTES_MAX
        {
            context.patterns.insert(pattern, compiled);
        }
    });
    found
}

fn replace_all(pattern: &str, template: &str, value: &str) -> Outcome {
    if !is_match(pattern, value)? {
        return Ok(string(value));
    }
    let mut compiled = compile(pattern, template)?;
    let steps = search_steps(&compiled, value);
    let mut out = String::new();
    // Where the last match ended, and where the next one is looked for.
    let mut copied = None;
    let mut from = 0;
    while from <= value.len() && out.len() <= TEXT_BYTES_MAX {
        charge(steps + template.len() / STEP_BYTES)?;
        let mut text = String::new();
        let place = compiled.expand_next(value, from, |piece| {
            text.push_str(if text.len() <= TEXT_BYTES_MAX { piece } else { "" });
        });
        let Some(place) = place else { break };
        // As in Go, an empty match right behind another one does not count.
        if copied != Some(place.end) {
            out.push_str(&value[copied.unwrap_or(0)..place.start]);
            out.push_str(&text);
        }
        copied = Some(place.end);
        let next = value[place.end..].chars().next().map_or(1, char::len_utf8);
        from = if place.is_empty() { place.end + next } else { place.end };
    }
    Ok(string(out + &value[copied.unwrap_or(0)..]))
}

pub(super) fn string(text: impl AsRef<str>) -> Value {
    Value::String(text.as_ref().into())
}

fn text(value: &Value) -> Result<&str, String> {
    let text = value.as_str().or_else(|| Typed::of(value).map(|typed| typed.text));
    text.ok_or_else(|| format!("expected a string, not a {}", value.type_name()))
}

fn map_text(value: &Value, map: impl Fn(&str) -> String) -> Outcome {
    let text = text(value)?;
    charge(text.len() / STEP_BYTES).map(|()| string(map(text)))
}

fn samples(value: &Value) -> Result<&[Value], String> {
    match value {
        Value::List(samples) => Ok(samples),
        _ => Err(format!("expected the result of a query, not a {}", value.type_name())),
    }
}

fn number(value: &Value) -> Result<f64, String> {
    if let Some(Typed { kind: Kind::Duration, number, .. }) = Typed::of(value) {
        return Ok(number as f64 / 1e9);
    }
    match value {
        Value::Float(number) => Ok(*number),
        Value::Int(number) => Ok(*number as f64),
        Value::Uint(number) => Ok(*number as f64),
        Value::String(text) => text.parse().map_err(|_| format!("{text:?} is no number")),
        _ => Err(format!("expected a number, not a {}", value.type_name())),
    }
}

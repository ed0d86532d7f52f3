//! Prepares the arguments of `gotmpl`'s printing functions, so that they print what Go prints.

use gotmpl::Value;

use super::functions::string;
use super::time::{Kind, Typed};

/// The engine prints no exponent where Go does, another infinity, and no times.
pub(super) fn shown(value: &Value) -> Value {
    match value {
        Value::Float(float) => string(query::go_general(*float)),
        _ => Typed::of(value).map_or_else(|| value.clone(), |typed| string(typed.text)),
    }
}

/// The arguments for the engine's function of this name.
pub(super) fn arguments(name: &str, args: &[Value]) -> Vec<Value> {
    if let ("printf", [Value::String(format), rest @ ..]) = (name, args) {
        return printf_arguments(format, rest);
    }
    let mut all: Vec<Value> = args.iter().map(shown).collect();
    // Between two that are no texts `print` puts a space, which the engine now would not.
    for at in (1..args.len()).filter(|_| name != "println") {
        if args[at - 1..=at].iter().any(|arg| matches!(arg, Value::String(_))) {
            continue;
        }
        match (&all[at - 1], &all[at]) {
            (Value::String(left), _) => all[at - 1] = string(format!("{left} ")),
            (_, Value::String(right)) => all[at] = string(format!(" {right}")),
            _ => {}
        }
    }
    all
}

/// Gives each verb an argument of its own, and replaces those that the engine misprints.
fn printf_arguments(format: &str, args: &[Value]) -> Vec<Value> {
    let mut all = vec![Value::Nil];
    let mut rewritten = String::new();
    let mut rest = format;
    let mut next = 0;
    let mut is_reordered = false;
    while let Some((text, after)) = rest.split_once('%') {
        let Some(at) = after.find(|c| !"+-# .*[]0123456789".contains(c)) else { break };
        let verb = after[at..].chars().next().unwrap_or('%');
        let mut flags = after[..at].to_owned();
        if let Some((before, index, behind)) = split_index(&flags, args.len()) {
            next = index;
            is_reordered = true;
            flags = format!("{before}{behind}");
        }
        let stars = flags.matches('*').count();
        // The engine reports a bad index or a missing argument.
        if flags.contains('[') || verb != '%' && next + stars >= args.len() {
            break;
        }
        rest = &after[at + verb.len_utf8()..];
        rewritten.push_str(text);
        if verb == '%' {
            rewritten.push_str("%%");
            continue;
        }
        all.extend_from_slice(&args[next..next + stars]);
        let (directive, arg) = directive(&flags, verb, &args[next + stars]);
        rewritten.push_str(&directive);
        all.push(arg);
        next += stars + 1;
    }
    all[0] = string(rewritten + rest);
    if !is_reordered {
        all.extend(args[next..].iter().map(shown));
    }
    all
}

/// The flags before an index such as `[2]`, the argument that it names, and the flags after it.
fn split_index(flags: &str, count: usize) -> Option<(&str, usize, &str)> {
    let (before, rest) = flags.split_once('[')?;
    let (index, behind) = rest.split_once(']')?;
    let index = index.parse::<usize>().ok()?.checked_sub(1)?;
    (index < count && !before.contains('*')).then_some((before, index, behind))
}

fn directive(flags: &str, verb: char, arg: &Value) -> (String, Value) {
    let arg = match (arg, Typed::of(arg)) {
        (Value::Float(float), _) if !float.is_finite() && "eEfFgG".contains(verb) => {
            let sign = match (flags.contains('+'), flags.contains(' ')) {
                _ if *float < 0.0 => "-",
                (false, true) => " ",
                (false, false) if float.is_nan() => "",
                _ => "+",
            };
            // `%v` ignores the precision, and pads with spaces.
            let text = format!("{sign}{}", if float.is_nan() { "NaN" } else { "Inf" });
            return (format!("%{flags}v"), string(text));
        }
        (Value::Float(_), _) if verb == 'v' => shown(arg),
        (_, Some(typed)) if typed.kind != Kind::Time && !"svq".contains(verb) => {
            Value::Int(typed.number)
        }
        (_, Some(typed)) => string(typed.text),
        (Value::Map(_) | Value::List(_), _) if verb == 's' => string(arg.to_string()),
        _ => arg.clone(),
    };
    (format!("%{flags}{verb}"), arg)
}

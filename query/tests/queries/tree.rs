//! Trees of queries as JSON, to compare them.

use serde_json::Value;

/// Greatest nesting that serde_json reads.
const LEVELS_READ: usize = 127;

/// The tree as JSON, with sorted matchers, as printing sorts them. It is null if the tree is too
/// deep for serde_json.
pub fn tree(expr: &query::syntax::Expr) -> Value {
    let written = query::syntax::tree_json(expr, usize::MAX).expect("there is no limit");
    if levels(&written) > LEVELS_READ {
        return Value::Null;
    }
    let mut tree = serde_json::from_slice(&written).expect("it is JSON");
    normalize(&mut tree);
    tree
}

/// The greatest nesting of arrays and objects.
fn levels(json: &[u8]) -> usize {
    let mut level = 0usize;
    let mut deepest = 0;
    let mut in_text = false;
    let mut is_escaped = false;
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_text = !in_text,
            b'[' | b'{' if !in_text => level += 1,
            b']' | b'}' if !in_text => level -= 1,
            _ => {}
        }
        deepest = deepest.max(level);
    }
    deepest
}

fn normalize(tree: &mut Value) {
    if let Some(Value::Array(matchers)) = tree.get_mut("matchers") {
        matchers.sort_by_key(Value::to_string);
        // Such a name is printed only as its matcher.
        if tree["name"].as_str().is_some_and(|name| !name.is_ascii() || name.contains('.')) {
            tree["name"] = "".into();
        }
    }
    match tree {
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Object(fields) => fields.values_mut().for_each(normalize),
        _ => {}
    }
}

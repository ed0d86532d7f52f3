//! Lists the parts of a query, so that the web UI can run and explain each of them.

use serde_json::{Value, json};

use super::ast::{Expr, ExprKind};
use super::bounded::Bounded;
use super::printer::{head, suffix};
use crate::functions::Type;

/// The parts as a JSON array, each before its operands; `None` if it is longer than `bytes_max`.
pub fn outline_json(expr: &Expr, bytes_max: usize) -> Option<Vec<u8>> {
    let mut parts = Vec::new();
    let mut bytes = 0;
    let mut waiting = vec![(expr, 0)];
    while let Some((expr, depth)) = waiting.pop() {
        if let ExprKind::Paren(inner) = &expr.kind {
            waiting.push((inner, depth));
            continue;
        }
        let query = expr.to_string();
        bytes += query.len();
        if bytes > bytes_max {
            return None;
        }
        parts.push(part_json(expr, query, depth));
        let first = waiting.len();
        waiting.extend(expr.children().map(|child| (child, depth + 1)));
        waiting[first..].reverse();
    }
    let mut out = Bounded::new(bytes_max);
    serde_json::to_writer(&mut out, &parts).ok()?;
    Some(out.into_bytes())
}

fn part_json(expr: &Expr, query: String, depth: usize) -> Value {
    let label = match &expr.kind {
        ExprKind::Binary { .. } | ExprKind::Aggregate { .. } | ExprKind::Call { .. } => head(expr),
        ExprKind::Subquery { .. } => suffix(expr),
        ExprKind::Unary { negative, .. } => if *negative { "-" } else { "+" }.to_owned(),
        _ => query.clone(),
    };
    let mut part = json!({
        "depth": depth,
        "label": label.trim_end(),
        "query": query,
        "type": expr.value_type().name(),
        "literal": matches!(expr.kind, ExprKind::Number { .. } | ExprKind::String(_)),
    });
    if let ExprKind::Binary { op, matching, .. } = &expr.kind
        && expr.children().all(|side| side.value_type() == Type::Vector)
    {
        part["join"] = json!({"op": op.name(), "on": matching.on, "labels": matching.labels});
    }
    part
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::parse;

    fn outline(query: &str) -> Vec<Value> {
        serde_json::from_slice(&outline_json(&parse(query).unwrap(), 1 << 20).unwrap()).unwrap()
    }

    #[test]
    fn each_part_is_a_query_of_its_own() {
        let parts = outline("topk by (a) (3, (rate(x[5m]))) / on (a) -max_over_time(y[1h:] @ 5)");
        let lines = parts.iter().map(|it| format!("{} {}", it["depth"], it["label"]));
        let expected = [
            r#"0 "/ on (a)""#,
            r#"1 "topk by (a)""#,
            r#"2 "3""#,
            r#"2 "rate""#,
            r#"3 "x[5m]""#,
            r#"1 "-""#,
            r#"2 "max_over_time""#,
            r#"3 "[1h:] @ 5.000""#,
            r#"4 "y""#,
        ];
        assert_eq!(Vec::from_iter(lines), expected);
        assert_eq!(parts[0]["join"], json!({"op": "/", "on": true, "labels": ["a"]}));
        for part in &parts {
            let parsed = parse(part["query"].as_str().unwrap()).unwrap();
            assert_eq!(parsed.value_type().name(), part["type"]);
        }
        assert_eq!(outline("x > 1")[0].get("join"), None);
        assert_eq!(outline_json(&parse("abs(abs(abs(x)))").unwrap(), 20), None);
    }
}

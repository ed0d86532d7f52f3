//! Checks I58: a graph that is asked for again equals the same one with `nocache=1`. Pure.

use serde_json::Value;

use crate::Violation;

/// Sums of pieces may differ in their last digits.
const ERROR_MAX: f64 = 1e-9;

/// Compares two responses. Both must be successes, or two failures would pass as equal.
pub fn judge(cached: &Value, fresh: &Value) -> Result<(), Violation> {
    if let Some(failed) = [cached, fresh].into_iter().find(|it| it["status"] != "success") {
        return Err(Violation::new("I58", format!("fails with {failed}")));
    }
    let [mut own, mut other] = [cached, fresh].map(points);
    loop {
        match [own.next(), other.next()] {
            [None, None] => break,
            [Some((at, a)), Some((same, b))] if at == same && are_close(a, b) => {}
            [a, b] => return Err(Violation::new("I58", format!("has {a:?} in place of {b:?}"))),
        }
    }
    match ["warnings", "infos"]
        .map(|key| (&cached[key], &fresh[key]))
        .iter()
        .find(|it| it.0 != it.1)
    {
        Some((a, b)) => Err(Violation::new("I58", format!("says {a} in place of {b}"))),
        None => Ok(()),
    }
}

/// Whether the metrics of a node show that it has reused a step.
pub fn has_hit(metrics: &[u8]) -> bool {
    let metrics = String::from_utf8_lossy(metrics);
    let mut values = metrics
        .lines()
        .filter_map(|it| it.strip_prefix("granary_result_cache_reused_steps_total "));
    values.any(|value| value != "0")
}

pub fn no_hit() -> Violation {
    Violation::new("I58", "no query has reused a step")
}

/// Each value with its labels and time.
fn points(response: &Value) -> impl Iterator<Item = ((&Value, &Value), f64)> {
    response["data"]["result"].as_array().into_iter().flatten().flat_map(|series| {
        series["values"].as_array().into_iter().flatten().map(|point| {
            let value = point[1].as_str().and_then(|text| text.parse().ok());
            ((&series["metric"], &point[0]), value.unwrap_or(f64::NAN))
        })
    })
}

fn are_close(a: f64, b: f64) -> bool {
    a.to_bits() == b.to_bits() || (a - b).abs() <= ERROR_MAX * b.abs()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_two_equal_successes_pass() {
        let one = json!({"status": "success", "data": {"result": [{"values": [[5, "1"]]}]}});
        let empty = json!({"status": "success", "data": {"result": []}});
        let error = json!({"status": "error", "error": "a node is down"});
        for (cached, fresh, passes) in [
            (&one, &one, true),
            (&empty, &empty, true),
            (&empty, &one, false),
            (&error, &error, false),
            (&empty, &error, false),
            (&Value::Null, &Value::Null, false),
        ] {
            assert_eq!(judge(cached, fresh).is_ok(), passes, "{cached} {fresh}");
        }
    }
}

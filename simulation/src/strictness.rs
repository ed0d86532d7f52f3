//! A response with status 200 is complete, unless its request has asked otherwise (I5).

use serde_json::{Value, json};

use crate::Violation;

/// The parameter with which a client accepts a partial response.
pub const PARTIAL: &str = "partial_response=true";

/// These warn of the senders' labels or of an intended retention.
const HARMLESS: [&str; 6] = [
    "older samples are hidden",
    "older samples are missing",
    "two senders with identical labels",
    "HA pairs may count twice",
    "series may be split or count twice",
    "PromQL warning",
];

/// Checks the body of a success without [`PARTIAL`].
pub fn judge(node: &str, response: &Value) -> Result<(), Violation> {
    let mut all = response["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    match all.find(|warning| !HARMLESS.iter().any(|words| warning.contains(words))) {
        Some(warning) => {
            Err(Violation::new("I5", format!("{node} responds with status 200, but {warning}")))
        }
        None => Ok(()),
    }
}

/// An error in place of a partial response, as an empty result with that warning. So the checks
/// also find a query that was refused without need.
pub fn as_empty_result(body: &[u8]) -> Option<Value> {
    let response: Value = serde_json::from_slice(body).ok()?;
    let error = response["error"].as_str().filter(|error| error.contains(PARTIAL))?;
    let data = json!({"resultType": "matrix", "result": []});
    Some(json!({"status": "success", "data": data, "warnings": [error]}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_success_may_warn_of_a_retention_but_not_of_missing_data() {
        assert!(judge("n1", &json!({})).is_ok());
        assert!(judge("n1", &json!({"warnings": ["older samples are hidden: ..."]})).is_ok());
        assert!(judge("n1", &json!({"warnings": ["the answer may be incomplete: n2"]})).is_err());
    }
}

//! Parses answers of the query API.

use std::collections::BTreeMap;

use proto::{Labels, LabelsBuilder, TenantName};
use serde::Deserialize;

use super::{Answer, ReadSeries};
use crate::workload::SeriesKey;

/// Why a body is no answer with series.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("not an answer of the query API: {0}")]
pub struct ReplyError(pub String);

/// A vector or matrix.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reply {
    /// With a warning the answer may lack samples.
    pub warnings: Vec<String>,
    /// Labels and samples (timestamp in milliseconds, bits of the value). A vector has one each.
    pub series: Vec<(Labels, Vec<(i64, u64)>)>,
}

#[derive(Deserialize)]
struct Body<'a> {
    status: &'a str,
    #[serde(default)]
    warnings: Vec<String>,
    data: Data<'a>,
}

#[derive(Deserialize)]
struct Data<'a> {
    #[serde(borrow)]
    result: Vec<Entry<'a>>,
}

#[derive(Deserialize)]
struct Entry<'a> {
    metric: BTreeMap<String, String>,
    #[serde(borrow)]
    value: Option<Point<'a>>,
    values: Option<Vec<Point<'a>>>,
}

/// Seconds, and the value as text.
#[derive(Deserialize)]
struct Point<'a>(f64, &'a str);

impl Reply {
    /// Parses the body of a successful answer.
    pub fn parse(body: &[u8]) -> Result<Reply, ReplyError> {
        let text = std::str::from_utf8(body).map_err(|e| ReplyError(e.to_string()))?;
        let Body { status, warnings, data } =
            serde_json::from_str(text).map_err(|e| ReplyError(e.to_string()))?;
        if status != "success" {
            return Err(ReplyError(text.to_owned()));
        }
        let series = data.result.iter().map(series).collect::<Result<_, _>>()?;
        Ok(Reply { warnings, series })
    }

    /// Converts the reply for the history. Every series must name its tenant by `tenant_label`.
    pub fn answer(&self, tenant_label: &str, ended_ms: i64) -> Result<Answer, ReplyError> {
        let series = self.series.iter().map(|(labels, samples)| {
            let key = split_tenant(labels, tenant_label)?;
            Ok(ReadSeries { key, samples: samples.clone() })
        });
        let series = series.collect::<Result<_, ReplyError>>()?;
        Ok(Answer { ended_ms, is_complete: self.warnings.is_empty(), series })
    }

    /// Labels and value of each row of a vector.
    pub fn rows(&self) -> Vec<(Labels, f64)> {
        let mut rows = Vec::new();
        for (labels, samples) in &self.series {
            if let Some((_, bits)) = samples.last() {
                rows.push((labels.clone(), f64::from_bits(*bits)));
            }
        }
        rows
    }
}

fn split_tenant(labels: &Labels, tenant_label: &str) -> Result<SeriesKey, ReplyError> {
    let tenant = labels.get(tenant_label).unwrap_or_default();
    let tenant = TenantName::new(tenant).map_err(|e| ReplyError(format!("{labels}: {e}")))?;
    let mut builder = LabelsBuilder::from_labels(labels);
    builder.remove(tenant_label);
    let labels = builder.build().map_err(|e| ReplyError(e.to_string()))?;
    Ok(SeriesKey { tenant, labels })
}

fn series(entry: &Entry<'_>) -> Result<(Labels, Vec<(i64, u64)>), ReplyError> {
    let labels = Labels::from_pairs(&entry.metric).map_err(|e| ReplyError(e.to_string()))?;
    let samples = match (&entry.value, &entry.values) {
        (Some(one), _) => vec![sample(one)?],
        (None, Some(many)) => many.iter().map(sample).collect::<Result<_, _>>()?,
        (None, None) => return Err(ReplyError(format!("{labels} has no value"))),
    };
    Ok((labels, samples))
}

fn sample(point: &Point<'_>) -> Result<(i64, u64), ReplyError> {
    let Point(seconds, text) = point;
    let value: f64 = text.parse().map_err(|_| ReplyError(format!("{text:?} is no value")))?;
    Ok(((seconds * 1e3).round() as i64, value.to_bits()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MATRIX: &str = r#"{"status":"success","data":{"resultType":"matrix","result":[
        {"metric":{"__name__":"up","tenant_id":"a"},"values":[[1700000000.123,"5"],[1.5,"+Inf"]]}
        ]},"warnings":["n1 is down"]}"#;

    #[test]
    fn series_are_split_into_tenant_and_labels() {
        let reply = Reply::parse(MATRIX.as_bytes()).unwrap();
        let answer = reply.answer("tenant_id", 7).unwrap();
        assert!(!answer.is_complete);
        assert_eq!(answer.series[0].key.to_string(), "a/up{}");
        let samples = [(1_700_000_000_123, 5f64.to_bits()), (1_500, f64::INFINITY.to_bits())];
        assert_eq!(answer.series[0].samples, samples);
    }

    #[test]
    fn vectors_are_rows() {
        let body = r#"{"status":"success","data":{"resultType":"vector","result":[
            {"metric":{"tenant_id":"a"},"value":[3,"NaN"]}]}}"#;
        let reply = Reply::parse(body.as_bytes()).unwrap();
        assert!(reply.warnings.is_empty() && reply.rows()[0].1.is_nan());
    }

    #[test]
    fn anything_else_is_an_error() {
        for body in ["", "{}", r#"{"status":"error"}"#, r#"{"status":"success","data":{}}"#] {
            assert!(Reply::parse(body.as_bytes()).is_err(), "{body}");
        }
        let body = r#"{"status":"success","data":{"result":[{"metric":{},"value":[1,"1"]}]}}"#;
        let reply = Reply::parse(body.as_bytes()).unwrap();
        assert!(reply.answer("tenant_id", 1).is_err());
    }
}

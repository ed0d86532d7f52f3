//! Checks the metrics and labels that a query names against the series of a Prometheus.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde_json::Value;
use tests::query;

pub type LabelNames = BTreeSet<String>;

/// The label names of each metric.
pub struct Exposed(BTreeMap<String, LabelNames>);

impl Exposed {
    pub fn in_prometheus(address: SocketAddr) -> Exposed {
        let form = [("match[]", "{job=~\".+\"}".to_owned())];
        let answer = query::ask(address, "/api/v1/series", &form, &[]).expect("the series");
        let mut metrics: BTreeMap<String, LabelNames> = BTreeMap::new();
        for series in list(&answer.data) {
            let labels = series.as_object().expect("labels").keys().cloned();
            metrics.entry(text(&series["__name__"]).to_owned()).or_default().extend(labels);
        }
        Exposed(metrics)
    }

    /// The labels that the result of a tree from `/api/v1/parse_query` may have. Fails if the tree
    /// names a metric that does not exist, or a label that its operand lacks.
    pub fn labels_of(&self, tree: &Value) -> Result<LabelNames, String> {
        match text(&tree["type"]) {
            "numberLiteral" | "stringLiteral" => Ok(LabelNames::new()),
            "parenExpr" | "unaryExpr" | "subquery" => self.labels_of(&tree["expr"]),
            "vectorSelector" | "matrixSelector" => {
                let name = text(&tree["name"]);
                let labels = self.0.get(name).ok_or(format!("no node has the metric {name}"))?;
                require(labels, list(&tree["matchers"]).iter().map(|m| text(&m["name"])))?;
                Ok(labels.clone())
            }
            "call" => self.labels_of_all(list(&tree["args"])),
            "aggregation" => {
                let labels = self.labels_of(&tree["expr"])?;
                let named = require(&labels, list(&tree["grouping"]).iter().map(text))?;
                Ok(match text(&tree["op"]) {
                    "topk" | "bottomk" => labels,
                    _ if tree["without"] == true => &labels - &named,
                    _ => named,
                })
            }
            "binaryExpr" => {
                let labels = self.labels_of_all([&tree["lhs"], &tree["rhs"]])?;
                require(&labels, list(&tree["matching"]["labels"]).iter().map(text))?;
                require(&labels, list(&tree["matching"]["include"]).iter().map(text))?;
                match text(&tree["op"]) {
                    "and" | "unless" => self.labels_of(&tree["lhs"]),
                    _ => Ok(labels),
                }
            }
            other => Err(format!("the test does not know expressions of the type {other:?}")),
        }
    }

    fn labels_of_all<'a>(
        &self,
        trees: impl IntoIterator<Item = &'a Value>,
    ) -> Result<LabelNames, String> {
        let mut labels = LabelNames::new();
        for tree in trees {
            labels.extend(self.labels_of(tree)?);
        }
        Ok(labels)
    }
}

/// Returns `names` if all are among `labels`.
pub fn require<'a>(
    labels: &LabelNames,
    names: impl Iterator<Item = &'a str>,
) -> Result<LabelNames, String> {
    let names: LabelNames = names.map(str::to_owned).collect();
    match names.difference(labels).next() {
        Some(name) => Err(format!("the label {name} is not among {labels:?}")),
        None => Ok(names),
    }
}

pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

//! label_replace and label_join, and how to change one label of a set.

use proto::labels::LABEL_VALUE_BYTES_MAX;
use proto::matcher::Replacement;
use proto::{KeyedMap, MatcherError};

use super::{Row, RowLabels, Run, Sink};
use crate::dictionary::{NameId, PairId};
use crate::error::QueryError;
use crate::plan::Grid;
use crate::syntax::{Expr, quote};

/// `labels` with the label `name` set to `pair`, or removed.
pub(super) fn with_label(
    run: &Run<'_>,
    labels: &[PairId],
    name: NameId,
    pair: Option<PairId>,
) -> RowLabels {
    let mut out: RowLabels =
        labels.iter().copied().filter(|p| run.names.name_of(*p) != name).collect();
    if let Some(pair) = pair {
        let text = run.names.name(name);
        let at = out
            .iter()
            .position(|p| run.names.name(run.names.name_of(*p)) > text)
            .unwrap_or(out.len());
        out.insert(at, pair);
    }
    out
}

impl Run<'_> {
    /// The labels in braces, the metric's name among them, for messages.
    pub(super) fn label_text(&self, labels: &[PairId]) -> String {
        let parts = labels.iter().map(|pair| {
            let (name, value) = self.names.pair(*pair);
            format!("{name}={}", quote(value.as_bytes()))
        });
        format!("{{{}}}", parts.collect::<Vec<_>>().join(", "))
    }

    /// label_replace(v, destination, replacement, source, regex), which replaces each value of the
    /// source label only once.
    pub(super) fn label_replace(
        &mut self,
        args: &[Expr],
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let destination = self.text(&args[1])?;
        let template = self.text(&args[2])?;
        let source = self.text(&args[3])?;
        let pattern = self.text(&args[4])?;
        let mut replacement = compile(pattern, template)?;
        let _memory = self.account.reserve(replacement.bytes())?;
        if destination.is_empty() {
            return Err(invalid_destination("label_replace", destination));
        }
        let source = self.names.intern_name(source);
        let target = self.names.intern_name(destination);
        let names_metric = destination == proto::labels::METRIC_NAME;
        let mut replaced: KeyedMap<Option<PairId>, Replaced> = KeyedMap::default();
        self.stream(&args[0], grid, &mut |run, row| {
            let from = run.names.pair_of(row.labels, source);
            let result = match replaced.get(&from) {
                Some(result) => *result,
                None => {
                    run.advance(template.len() + pattern.len())?;
                    let result = run.replace(&mut replacement, from, target)?;
                    replaced.insert(from, result);
                    result
                }
            };
            let labels = match result {
                Replaced::NoMatch => return sink(run, row),
                Replaced::Removed => with_label(run, row.labels, target, None),
                Replaced::By(pair) => with_label(run, row.labels, target, Some(pair)),
            };
            let drop_name = row.drop_name && !names_metric;
            sink(run, Row { labels: &labels, drop_name, ..row })
        })
    }

    /// Computes the destination label `target` from the source label `from`.
    fn replace(
        &mut self,
        replacement: &mut Replacement<'_>,
        from: Option<PairId>,
        target: NameId,
    ) -> Result<Replaced, QueryError> {
        let value = from.map_or("", |pair| self.names.value(pair));
        let mut text = String::new();
        let mut bytes = 0;
        let is_match = replacement.expand(value, |piece| {
            bytes += piece.len();
            if bytes <= LABEL_VALUE_BYTES_MAX {
                text.push_str(piece);
            }
        });
        if !is_match {
            return Ok(Replaced::NoMatch);
        }
        bounded("label_replace", bytes)?;
        Ok(match text.as_str() {
            "" => Replaced::Removed,
            text => Replaced::By(self.make_label(target, text)?),
        })
    }

    /// label_join(v, destination, separator, source, …).
    pub(super) fn label_join(
        &mut self,
        args: &[Expr],
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let destination = self.text(&args[1])?;
        let separator = self.text(&args[2])?;
        if destination.is_empty() {
            return Err(invalid_destination("label_join", destination));
        }
        let mut sources = Vec::new();
        for arg in &args[3..] {
            let name = self.text(arg)?;
            if name.is_empty() {
                let text = "invalid source label name in label_join(): ";
                return Err(QueryError::execution(text));
            }
            sources.push(self.names.intern_name(name));
        }
        let target = self.names.intern_name(destination);
        let names_metric = destination == proto::labels::METRIC_NAME;
        self.stream(&args[0], grid, &mut |run, row| {
            run.advance(sources.len())?;
            let values: Vec<&str> =
                sources.iter().map(|name| run.names.value_of(row.labels, *name)).collect();
            let bytes: usize = values.iter().map(|value| value.len() + separator.len()).sum();
            bounded("label_join", bytes.saturating_sub(separator.len()))?;
            let text = values.join(separator);
            let pair = (!text.is_empty()).then(|| run.make_label(target, &text)).transpose()?;
            let labels = with_label(run, row.labels, target, pair);
            let drop_name = row.drop_name && !names_metric;
            sink(run, Row { labels: &labels, drop_name, ..row })
        })
    }
}

/// What label_replace makes of the destination label.
#[derive(Clone, Copy)]
enum Replaced {
    /// The source label does not match: the series stays as it is.
    NoMatch,
    /// The new value is empty.
    Removed,
    By(PairId),
}

/// Fails if a label value would be longer than a stored one may be. Nested calls could double its
/// length at every level.
fn bounded(function: &str, bytes: usize) -> Result<(), QueryError> {
    let limit = LABEL_VALUE_BYTES_MAX;
    if bytes <= limit {
        return Ok(());
    }
    Err(QueryError::Limit(format!(
        "{function}() would make a label value of up to {bytes} bytes; at most {limit} are allowed"
    )))
}

fn compile<'t>(pattern: &str, template: &'t str) -> Result<Box<Replacement<'t>>, QueryError> {
    // Boxed, as each level of a nested query keeps one on the stack.
    Replacement::new(pattern, template).map(Box::new).map_err(|error| match error {
        MatcherError::Limit(text) => QueryError::Limit(format!("label_replace(): {text}")),
        MatcherError::Invalid { .. } => QueryError::execution(format!(
            "invalid regular expression in label_replace(): {pattern}"
        )),
    })
}

fn invalid_destination(function: &str, name: &str) -> QueryError {
    QueryError::execution(format!("invalid destination label name in {function}(): {name}"))
}

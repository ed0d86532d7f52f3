//! Finds what holds for the labels of all results of a query. It may miss some of it.

use proto::{MatchOp, Matcher};
use query::syntax::{AggregateOp, BinaryOp, Cardinality, Expr, ExprKind, Matching, Type};

/// Functions that keep the labels of their one vector, beside those named `*_over_time`.
const KEEPING: [&str; 14] = [
    "abs",
    "ceil",
    "changes",
    "clamp",
    "clamp_max",
    "clamp_min",
    "delta",
    "deriv",
    "floor",
    "increase",
    "irate",
    "predict_linear",
    "rate",
    "round",
];

/// What is known of the labels of some series.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct FixedLabels {
    /// All of the series match these.
    matchers: Vec<Matcher>,
    /// They have no other labels than these.
    only: Option<Vec<String>>,
}

impl FixedLabels {
    pub(crate) fn of(expr: &Expr) -> FixedLabels {
        match &expr.kind {
            ExprKind::Selector(selector) | ExprKind::Range { selector, .. } => {
                // The engine adds and removes labels with reserved names.
                let own = selector.matchers.iter().filter(|it| !it.name().starts_with("__"));
                FixedLabels { matchers: own.cloned().collect(), only: None }
            }
            ExprKind::Paren(inner)
            | ExprKind::Unary { expr: inner, .. }
            | ExprKind::Subquery { expr: inner, .. } => FixedLabels::of(inner),
            ExprKind::Aggregate { op: AggregateOp::CountValues, .. } => FixedLabels::default(),
            // Those with a parameter mostly select whole series.
            ExprKind::Aggregate { expr, labels, without, param, .. } => {
                let mut kept = FixedLabels::of(expr).keeping(labels, !*without);
                kept.only.take_if(|_| param.is_some());
                kept
            }
            ExprKind::Binary { op, lhs, rhs, matching, .. } => {
                let [left, right] = [lhs, rhs].map(|side| FixedLabels::of(side));
                if rhs.value_type() == Type::Scalar
                    || matches!(op, BinaryOp::And | BinaryOp::Unless)
                {
                    left
                } else if lhs.value_type() == Type::Scalar {
                    right
                } else if *op == BinaryOp::Or {
                    left.or(&right)
                } else {
                    left.joined(right, matching)
                }
            }
            ExprKind::Call { function, args } => {
                let name = function.name;
                let is_over_time = name.ends_with("_over_time") && !name.starts_with("absent");
                let series = args.iter().find(|arg| arg.value_type() != Type::Scalar);
                let fixed = series.map(FixedLabels::of).unwrap_or_default();
                match name {
                    "label_replace" => fixed.replacing(&args[1..]),
                    "histogram_quantile" => fixed.keeping(&["le".to_owned()], false),
                    _ if is_over_time || KEEPING.contains(&name) => fixed,
                    _ => FixedLabels::default(),
                }
            }
            ExprKind::Number { .. } | ExprKind::String(_) => FixedLabels::default(),
        }
    }

    /// After only these labels are kept, or all others.
    fn keeping(mut self, names: &[String], is_kept: bool) -> FixedLabels {
        self.matchers.retain(|it| names.iter().any(|name| name == it.name()) == is_kept);
        FixedLabels { only: is_kept.then(|| names.to_vec()).or(self.only), ..self }
    }

    fn replacing(self, args: &[Expr]) -> FixedLabels {
        let texts = args.iter().filter_map(|arg| match &arg.kind {
            ExprKind::String(text) => str::from_utf8(text).ok(),
            _ => None,
        });
        let [target, value, source, regex] = Vec::from_iter(texts)[..] else {
            return FixedLabels::default();
        };
        let mut fixed = self.keeping(&[target.to_owned()], false);
        fixed.only.iter_mut().for_each(|only| only.push(target.to_owned()));
        let always_matches =
            source.is_empty() && regex.is_empty() || [".*", "(.*)"].contains(&regex);
        if always_matches && !value.contains('$') {
            fixed.matchers.push(Matcher::equal(target, value));
        }
        fixed
    }

    fn or(mut self, other: &FixedLabels) -> FixedLabels {
        self.matchers.retain(|it| other.matchers.contains(it));
        let only = self.only.zip(other.only.clone()).map(|(own, more)| [own, more].concat());
        FixedLabels { matchers: self.matchers, only }
    }

    fn joined(mut self, right: FixedLabels, matching: &Matching) -> FixedLabels {
        if matching.fill_left.is_some() || matching.fill_right.is_some() {
            return FixedLabels::default();
        }
        let many = match matching.cardinality {
            Cardinality::OneToOne => {
                self.matchers.extend(right.matchers);
                return self.keeping(&matching.labels, matching.on);
            }
            Cardinality::ManyToOne => self,
            Cardinality::OneToMany => right,
        };
        let mut kept = many.keeping(&matching.include, false);
        kept.only.iter_mut().for_each(|only| only.extend(matching.include.iter().cloned()));
        kept
    }

    /// Whether a matcher restricts this label.
    pub(crate) fn restricts(&self, name: &str) -> bool {
        self.matchers.iter().any(|it| it.name() == name)
    }

    pub(crate) fn lacks(&self, name: &str) -> bool {
        self.only.as_ref().is_some_and(|only| !only.iter().any(|it| it == name))
    }

    /// Whether none of the series can match.
    pub(crate) fn contradicts(&self, wanted: &Matcher) -> bool {
        let excludes = |fixed: &Matcher, other: &Matcher| {
            fixed.op() == MatchOp::Equal && !other.matches(fixed.value())
        };
        let mut own = self.matchers.iter().filter(|it| it.name() == wanted.name());
        own.any(|own| excludes(own, wanted) || excludes(wanted, own))
    }
}

#[cfg(test)]
mod tests {
    use crate::read_group;

    #[test]
    fn a_rule_reads_another_one_unless_their_labels_exclude_that() {
        for (writer, selector, expected) in [
            ("expr: e, labels: {w: long}", "m{w='short'}", false),
            ("expr: e, labels: {w: long}", "m{w=~'lo.*'}", true),
            ("expr: e, labels: {w: long}", "m{other='x'}", true),
            ("expr: e, labels: {w: long}", "n", false),
            ("expr: sum(e) / sum(f)", "m{w='short'}", false),
            ("expr: sum(e)", "m{tenant_id='a'}", true),
            ("expr: 'topk(1, e)'", "m{w='short'}", true),
            ("expr: \"label_replace(e, 'w', '7d', '', '')\"", "m{w='short'}", false),
            ("expr: sum(e) or f", "m{w='short'}", true),
            ("expr: \"e{w=~'1d|7d'} / f\"", "m{w='short'}", false),
            ("expr: \"e{w!='short'} / on (a) group_left f\"", "m{w='short'}", false),
            ("expr: \"e{w='long'} * on (a) group_left (w) f\"", "m{w='short'}", true),
            ("expr: \"2 * avg_over_time(e{w='long'}[7d])\"", "m{w!='long'}", false),
            ("expr: \"sum by (w) (e{w='long'}) / sum by (w) (f{w='long'})\"", "m{w='s'}", false),
            ("expr: \"e{w='long'}\", labels: {w: short}", "m{w='short'}", true),
            ("expr: \"e{w='long'}\", labels: {w: ''}", "m{w=''}", true),
            ("expr: \"sum(e{w='long'})\"", "m{w=''}", true),
            ("expr: \"e{w='long'} or e\"", "m{w='short'}", true),
            ("expr: \"e{w='long'} / ignoring (w) f{w='long'}\"", "m{w=''}", true),
            ("expr: \"label_replace(e{w='long'}, 'w', 's', '', '')\"", "m{w='s'}", true),
        ] {
            let rules = format!(
                "[{{record: m, {writer}}}, {{record: r, expr: \"{selector}\"}}, \
                 {{record: m, expr: e, labels: {{w: short}}}}]"
            );
            let group = read_group(&format!("name: g\nrules: {rules}")).unwrap();
            let found = group.rules[1].may_read_results_of(&group.rules[0], &group);
            assert_eq!(found, expected, "{writer} and {selector}");
        }
    }
}

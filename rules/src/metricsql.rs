//! Recognizes MetricsQL, the query language of VictoriaMetrics, in a query that is not PromQL.

const KEYWORDS: [&str; 6] = ["with", "default", "if", "ifnot", "keep_metric_names", "limit"];
const FUNCTIONS: &str = "\
    aggr_over_time alias any ascent_over_time bitmap_and bitmap_or bitmap_xor bottomk_avg \
    bottomk_last bottomk_max bottomk_median bottomk_min buckets_limit changes_prometheus \
    count_eq_over_time count_gt_over_time count_le_over_time count_ne_over_time \
    count_values_over_time decreases_over_time default_rollup delta_prometheus deriv_fast \
    descent_over_time distinct distinct_over_time drop_common_labels drop_empty_series \
    duration_over_time geomean geomean_over_time histogram histogram_over_time \
    histogram_quantiles histogram_share hoeffding_bound_lower hoeffding_bound_upper holt_winters \
    ideriv increase_prometheus increase_pure increases_over_time integrate interpolate \
    keep_last_value keep_next_value label_copy label_del label_graphite_group label_keep \
    label_lowercase label_map label_match label_mismatch label_move label_set label_transform \
    label_uppercase label_value labels_equal lag lifetime limit_offset mad median \
    median_over_time mode mode_over_time now outlier_iqr_over_time outliers_iqr outliers_mad \
    outliersk prometheus_buckets quantiles quantiles_over_time rand rand_exponential rand_normal \
    range_avg range_first range_last range_linear_regression range_mad range_max range_median \
    range_min range_normalize range_over_time range_quantile range_stddev range_stdvar range_sum \
    range_trim_outliers range_trim_spikes range_trim_zscore range_zscore rate_over_sum \
    rate_prometheus remove_resets rollup rollup_candlestick rollup_delta rollup_deriv \
    rollup_increase rollup_rate rollup_scrape_interval ru running_avg running_max running_min \
    running_sum scrape_interval share share_eq_over_time share_gt_over_time share_le_over_time \
    smooth_exponential sort_by_label_numeric sort_by_label_numeric_desc stale_samples_over_time \
    sum2 sum2_over_time sum_eq_over_time sum_gt_over_time sum_le_over_time tfirst_over_time \
    timestamp_with_name timezone_offset tlast_change_over_time tlast_over_time tmax_over_time \
    tmin_over_time topk_avg topk_last topk_max topk_median topk_min ttf union zscore \
    zscore_over_time";
/// The parts of an error of PromQL's parser, and what MetricsQL allows there.
const LENIENCIES: [(&str, &str, &str); 9] = [
    ("expected type range vector", "got instant vector", "a function without its range"),
    ("expected type instant vector", "got range vector", "a range in place of an instant vector"),
    ("binary expression must contain only", "", "a range in place of an instant vector"),
    ("expected type instant vector", "got scalar", "a scalar in place of a vector"),
    ("not allowed in binary scalar expression", "", "a scalar in place of a vector"),
    ("ranges only allowed for vector selectors", "", "a subquery without a colon"),
    ("must be preceded by", "", "offset or @ after an expression"),
    ("for aggregate expression", "expected 1, got 2", "an aggregation of several arguments"),
    ("unexpected <op:*> in grouping opts", "", "`*` in place of label names"),
];

/// What an expression uses of MetricsQL. `error` is what PromQL's parser says about it.
pub(crate) fn feature_of(expr: &str, error: &str) -> Option<String> {
    if let Some((_, rest)) = error.split_once("unknown function with name \"") {
        let name = rest.split('"').next()?;
        if FUNCTIONS.split(' ').any(|known| known == name) {
            return Some(format!("the function {name}"));
        }
        if !name.contains(char::is_lowercase) {
            return Some("a function name in capitals".to_owned());
        }
    }
    let code = without_texts(expr);
    // In lower case, it would be minutes.
    let is_millions =
        |word: &&str| word.strip_suffix('M').is_some_and(|it| it.parse::<f64>().is_ok());
    if let Some(number) = words(&code).find(is_millions) {
        return Some(format!("the number {number}"));
    }
    let code = code.to_ascii_lowercase();
    let has_word = |text: &str, word: &str| words(text).any(|it| it == word);
    let mut filters = code.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    let outside = String::from_iter(code.split(['{', '}']).step_by(2).flat_map(|it| [it, " "]));
    if let Some(keyword) = KEYWORDS.iter().find(|keyword| has_keyword(&outside, keyword)) {
        Some(format!("the keyword {keyword}"))
    } else if filters.any(|filter| has_word(filter, "or")) {
        Some("`or` between label matchers".to_owned())
    } else if let Some(number) = words(&outside).find(|word| is_own_number(word)) {
        Some(format!("the number {number}"))
    } else {
        let known = LENIENCIES.iter().find(|it| error.contains(it.0) && error.contains(it.1));
        known.map(|(.., feature)| (*feature).to_owned())
    }
}

/// After a comma or a parenthesis, the word is the name of a label or a metric.
fn has_keyword(code: &str, keyword: &str) -> bool {
    code.match_indices(keyword).any(|(at, _)| {
        let (before, rest) = code.split_at(at);
        words(before).last() == Some("")
            && words(rest).next() == Some(keyword)
            && (keyword == "with" || !before.trim_end().ends_with(['(', ',']))
    })
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && !"_.:".contains(it))
}

/// Such as `5i`, `2Gi` or `1.5h`.
fn is_own_number(word: &str) -> bool {
    let unit = word.trim_start_matches(|it: char| it.is_ascii_digit() || it == '.');
    let is_size = "i k ki kb kib mi mb mib g gi gb gib t ti tb tib".split(' ').any(|it| it == unit);
    let is_fraction = word.contains('.') && ["s", "m", "h", "d", "w", "y"].contains(&unit);
    word.starts_with(|it: char| it.is_ascii_digit()) && (is_size || is_fraction)
}

/// The expression without its strings and comments.
fn without_texts(expr: &str) -> String {
    let mut code = String::new();
    let mut rest = expr.chars();
    while let Some(next) = rest.next() {
        let end = match next {
            '"' | '\'' | '`' => next,
            '#' => '\n',
            _ => {
                code.push(next);
                continue;
            }
        };
        while let Some(inner) = rest.next().filter(|inner| *inner != end) {
            if inner == '\\' && "\"'".contains(end) {
                rest.next();
            }
        }
        code.push(' ');
    }
    code
}

#[cfg(test)]
mod tests {
    fn error_of(expr: &str) -> String {
        let text = format!("{{name: g, rules: [{{record: r, expr: '{expr}'}}]}}");
        crate::read_group(&text).unwrap_err()[0].to_string()
    }

    #[test]
    fn a_function_of_prometheus_2_is_not_blamed_on_victoriametrics() {
        let error = error_of("holt_winters(x[5m], 0.5, 0.5)");
        assert!(error.ends_with("it is double_exponential_smoothing"), "{error}");
    }

    #[test]
    fn an_error_names_what_only_victoriametrics_has() {
        for (expr, feature) in [
            ("rollup_rate(x[5m])", "the function rollup_rate"),
            ("WITH (f = x) f", "the keyword with"),
            ("sum(x) default 0", "the keyword default"),
            (r#"x{a="1" or b="2"}"#, "`or` between label matchers"),
            ("x > 2Gi", "the number 2gi"),
            ("x > 5M", "the number 5M"),
            ("RATE(x[5m])", "a function name in capitals"),
            ("sum(x, y)", "an aggregation of several arguments"),
            ("x * on (a) group_left (*) y", "`*` in place of label names"),
            ("sum(rate(x))", "a function without its range"),
            ("max_over_time(sum(x)[1h])", "a subquery without a colon"),
            ("sum(x[5m])", "a range in place of an instant vector"),
            ("x or 0", "a scalar in place of a vector"),
            ("sum(x) offset 1d", "offset or @ after an expression"),
        ] {
            let error = error_of(expr);
            assert!(error.contains(&format!("{feature} is MetricsQL")), "{error}");
        }
        for expr in
            ["maxx_over_time(x[5m])", "sum by (limit) (x) +", r#"sum(x{default="if \" or"}"#]
        {
            assert!(!error_of(expr).contains("MetricsQL"), "{expr}");
        }
    }
}

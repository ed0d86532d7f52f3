//! Chooses the format of a scrape by its `Accept` header, and writes names as that format needs.

use std::borrow::Cow;

use proto::labels::METRIC_NAME;

pub(super) type Label<'l> = (Cow<'l, str>, Cow<'l, str>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Format {
    pub(super) is_protobuf: bool,
    /// Whether names may have any characters. Else the others become underscores.
    allows_utf8: bool,
}

impl Format {
    /// The known format with the highest weight; text if there is none.
    pub(super) fn accepted_by(header: &str) -> Format {
        let offers = header.split(',').rev().filter_map(Format::offered);
        // Of equal weights this takes the last, which is the first of the header.
        let best = offers.max_by(|a, b| a.0.total_cmp(&b.0));
        best.map(|(_, format)| format).unwrap_or_default()
    }

    fn offered(offer: &str) -> Option<(f64, Format)> {
        let parts: Vec<&str> = offer.split(';').map(str::trim).collect();
        let is_protobuf = parts[0] == "application/vnd.google.protobuf"
            && parts.contains(&"proto=io.prometheus.client.MetricFamily")
            && parts.contains(&"encoding=delimited");
        let allows_utf8 = parts.contains(&"escaping=allow-utf-8");
        let weight = parts.iter().find_map(|part| part.strip_prefix("q=")?.parse().ok());
        let weight = weight.unwrap_or(1.0);
        let is_known = is_protobuf || parts[0] == "text/plain";
        (is_known && weight > 0.0).then_some((weight, Format { is_protobuf, allows_utf8 }))
    }

    pub(super) fn content_type(self) -> &'static str {
        match (self.is_protobuf, self.allows_utf8) {
            (true, _) => {
                "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; \
                 encoding=delimited"
            }
            (false, true) => "text/plain; version=1.0.0; charset=utf-8; escaping=allow-utf-8",
            (false, false) => "text/plain; version=0.0.4; charset=utf-8",
        }
    }

    pub(super) fn metric_name(self, name: &str) -> Cow<'_, str> {
        self.escaped(name, true)
    }

    /// The labels besides the metric's name, sorted.
    pub(super) fn labels<'l>(
        self,
        stored: impl Iterator<Item = (&'l str, &'l str)>,
    ) -> Vec<Label<'l>> {
        let others = stored.filter(|(name, _)| *name != METRIC_NAME);
        let mut labels: Vec<Label<'l>> =
            others.map(|(name, value)| (self.escaped(name, false), value.into())).collect();
        // With honor_labels, an empty label keeps the scraper from adding its own.
        if !labels.iter().any(|(name, _)| name == "instance") {
            labels.push(("instance".into(), "".into()));
        }
        labels.sort_by(|a, b| a.0.cmp(&b.0));
        // A name that is there twice after escaping would fail the whole scrape.
        labels.dedup_by(|later, first| {
            let is_same = later.0 == first.0;
            if is_same {
                first.1 = format!("{};{}", first.1, later.1).into();
            }
            is_same
        });
        labels
    }

    fn escaped(self, name: &str, is_metric: bool) -> Cow<'_, str> {
        if self.allows_utf8 || is_classic(name, is_metric) {
            return name.into();
        }
        let characters = name.chars().enumerate();
        characters.map(|(at, c)| if is_allowed(c, at, is_metric) { c } else { '_' }).collect()
    }
}

/// Whether Prometheus 2 takes the name of a metric or label.
pub(super) fn is_classic(name: &str, is_metric: bool) -> bool {
    name.chars().enumerate().all(|(at, character)| is_allowed(character, at, is_metric))
}

fn is_allowed(character: char, at: usize, is_metric: bool) -> bool {
    character.is_ascii_alphabetic()
        || character == '_'
        || character.is_ascii_digit() && at > 0
        || character == ':' && is_metric
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_known_format_with_the_highest_weight_wins() {
        let protobuf = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;\
                        encoding=delimited";
        for (header, is_protobuf, allows_utf8) in [
            ("", false, false),
            ("*/*", false, false),
            ("application/openmetrics-text;escaping=allow-utf-8,text/plain;q=0.5", false, false),
            ("text/plain;q=0.3, text/plain; escaping=allow-utf-8; q=0.4", false, true),
            (&format!("{protobuf};q=0.7,text/plain;q=0.2"), true, false),
            (&format!("text/plain,{protobuf}"), false, false),
            (&format!("{protobuf};q=0"), false, false),
            ("application/vnd.google.protobuf;encoding=text", false, false),
        ] {
            let expected = Format { is_protobuf, allows_utf8 };
            assert_eq!(Format::accepted_by(header), expected, "{header}");
        }
    }
}

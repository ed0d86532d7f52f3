//! What a write leaves out, and to which tenant it goes.

use proto::record::{MetadataEntry, MetricType};
use proto::remote_write::RequestWriter;
use tests::ClusterPlan;

use super::*;
use crate::bad_input::{field, post, raw_labels, request, sample, stored};

#[test]
fn exemplars_and_metadata_that_are_left_out_fail_no_write() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let labels = raw_labels(&[("__name__", "traced"), ("l", "x")]);
    let exemplar = request(&[labels, sample(now_ms(), 1.0), field(3, &[])]);
    let mut metadata = RequestWriter::default();
    for (family, help_bytes, times) in [("long", 5_000, 1), ("", 1, 1), ("many", 1, 10_001)] {
        let entry = MetadataEntry {
            family: family.to_owned(),
            metric_type: MetricType::Gauge,
            help: "h".repeat(help_bytes),
            unit: String::new(),
        };
        (0..times).for_each(|_| metadata.metadata(&entry));
    }
    let no_utf8 = field(3, &field(2, &[0xff]));
    for body in [&exemplar[..], &exemplar, metadata.as_bytes(), &no_utf8] {
        let response = post(node, "t", body);
        assert_eq!(response.status, 204, "{response:?}");
    }
    assert_eq!(stored(node, "traced"), [("x".to_owned(), "1".to_owned())]);
    wait_metric(node, "granary_receive_left_out_total{kind=\"exemplar\"} 2");
    wait_metric(node, "granary_receive_left_out_total{kind=\"metadata\"} 4");
    wait_metric(node, "granary_receive_samples_rejected_total 0");
    assert_eq!(node.log_text().matches("an exemplar is too old").count(), 1);
}

#[test]
fn the_first_line_of_a_400_names_metric_and_reason() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let now = now_ms();
    let twice = raw_labels(&[("__name__", "m"), ("x", "1"), ("x", "2")]);
    let control = raw_labels(&[("__name__", "m\n"), ("\u{1b}[2J", "1")]);
    for (labels, time, reason) in [
        (twice, now, r#"the metric "m": invalid labels: the label name "x" occurs twice"#),
        (control, 1, r#"m\n{\u{1b}[2J="1"}: timestamp 1 is too old"#),
    ] {
        let response = post(node, "t", &request(&[labels, sample(time, 1.0)]));
        let line = response.body.lines().next().unwrap_or_default();
        assert!(response.status == 400 && line.contains(reason), "{response:?}");
    }
}

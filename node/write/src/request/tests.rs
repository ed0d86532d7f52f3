//! What a walk over a body keeps, rejects and leaves out.

use proto::remote_write::RequestWriter;
use tenants::limits::LABEL_LIMITS;

use super::*;

const ALL: AcceptedTime = AcceptedTime { from_ms: 0, to_ms: 1_000 };

fn parse(writer: &RequestWriter, aliases: &Aliases) -> Request {
    let body = Bytes::copy_from_slice(writer.as_bytes());
    Request::parse(TenantName::new("a").unwrap(), 7, &body, ALL, &LABEL_LIMITS, aliases).unwrap()
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

#[test]
fn samples_outside_of_the_accepted_time_are_named_and_the_rest_kept() {
    let mut writer = RequestWriter::default();
    writer.series(&labels(&[("__name__", "up")]), &[(-1, 1.0), (500, 2.0), (1_001, 3.0)]);
    let request = parse(&writer, &Aliases::default());
    assert_eq!(request.samples_of(0), (&[500][..], &[2.0][..]));
    assert_eq!(request.rejections.count, 2);
    assert!(request.rejections.named[0].contains("--receive.accept-age"));
    assert!(request.rejections.named[1].contains("--receive.accept-ahead"));
}

/// A request with one series of these fields.
fn body_of(fields: &[&[u8]]) -> Bytes {
    let series = fields.concat();
    let mut body = vec![0x0a];
    proto::varint::put_uvarint(&mut body, series.len() as u64);
    body.extend_from_slice(&series);
    Bytes::from(body)
}

#[test]
fn each_kind_of_rejected_samples_of_a_series_is_named_once_however_many_there_are() {
    // Labels of 16 KB are allowed; those of 100 KB are the one reason for all samples.
    for (value_bytes, reasons) in [(4_000, 2), (25_000, 1)] {
        let long = "v".repeat(value_bytes);
        let pairs = [("__name__", "m"), ("a", &long), ("b", &long), ("c", &long), ("d", &long)];
        let labels = labels(&pairs);
        let old = [0x12, 0x02, 0x10, 0x01].repeat(100_000);
        let exemplars = [0x1a, 0x00].repeat(100_000);
        let histograms = [0x22, 0x01, 0xff].repeat(100_000);
        let body = body_of(&[labels.as_bytes(), &old, &exemplars, &histograms]);
        let accepted = AcceptedTime { from_ms: 500, to_ms: 1_000 };
        let tenant = TenantName::new("a").unwrap();
        let started = tokio::time::Instant::now();
        let request =
            Request::parse(tenant, 7, &body, accepted, &LABEL_LIMITS, &Aliases::default()).unwrap();
        println!("200,000 samples were rejected in {:?}", started.elapsed());
        assert_eq!(request.rejections.count, 200_000);
        assert_eq!(request.rejections.exemplars.count, 100_000);
        assert!(request.rejections.named.iter().all(|text| text.len() < 800));
        assert_eq!(request.rejections.named.len(), reasons);
        assert_eq!(request.samples(), 0);
    }
}

#[test]
fn metadata_with_an_endless_name_is_left_out_with_a_short_text() {
    let mut writer = RequestWriter::default();
    writer.metadata(&MetadataEntry {
        family: "f".repeat(1 << 20),
        metric_type: proto::MetricType::Unknown,
        help: String::new(),
        unit: String::new(),
    });
    let request = parse(&writer, &Aliases::default());
    assert_eq!((request.rejections.count, request.metadata.len()), (0, 0));
    assert_eq!(request.rejections.metadata.count, 1);
    assert!(request.rejections.metadata.reason.unwrap().len() < 300);
}

#[test]
fn a_series_whose_labels_are_over_a_limit_is_rejected_by_the_name_of_the_limit() {
    let mut writer = RequestWriter::default();
    let long = "v".repeat(4_097);
    writer.series(&labels(&[("__name__", "bad"), ("l", &long)]), &[(500, 1.0), (501, 1.0)]);
    writer.series(&labels(&[("__name__", "good")]), &[(500, 1.0)]);
    let request = parse(&writer, &Aliases::default());
    assert_eq!(request.series(), 1);
    assert_eq!(request.rejections.count, 2);
    let text = &request.rejections.named[0];
    assert!(text.contains("\"bad\"") && text.contains("max_label_value_length"), "{text}");
}

#[test]
fn unsorted_labels_become_an_alias() {
    let last = labels(&[("b", "2")]);
    let first = labels(&[("__name__", "m")]);
    let body = body_of(&[last.as_bytes(), first.as_bytes(), &[0x12, 0x02, 0x10, 0x05]]);
    let tenant = TenantName::new("a").unwrap();
    let aliases = Aliases::default();
    let request = Request::parse(tenant.clone(), 7, &body, ALL, &LABEL_LIMITS, &aliases).unwrap();
    let sorted = labels(&[("__name__", "m"), ("b", "2")]);
    let real = SeriesId::of(sorted.as_bytes(), 7);
    assert_eq!(request.canonical_labels(0), None);
    let reencoded = request.reencoded(&BTreeSet::from([0]), 7, &aliases);
    assert_eq!(reencoded.ids, [real]);
    assert_eq!(reencoded.canonical_labels(0), Some(sorted));
    let again = Request::parse(tenant, 7, &body, ALL, &LABEL_LIMITS, &aliases).unwrap();
    assert_eq!(again.ids, [real]);
}

#[test]
fn a_series_without_a_name_is_invalid() {
    let mut writer = RequestWriter::default();
    writer.series(&labels(&[("job", "x")]), &[(1, 1.0)]);
    writer.series(&Labels::empty(), &[(1, 1.0)]);
    let request = parse(&writer, &Aliases::default());
    assert_eq!(request.canonical_labels(0), None);
    assert_eq!(request.canonical_labels(1), None);
    let reencoded = request.reencoded(&BTreeSet::from([0, 1]), 7, &Aliases::default());
    assert_eq!((reencoded.series(), reencoded.rejections.count), (0, 2));
}

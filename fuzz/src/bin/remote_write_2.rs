//! An uncompressed body of remote write 2.0.

#![no_main]

use proto::histogram::FlatHistogram;
use proto::remote_write::v2::{Request, RequestWriter, Series, WrittenLabels};
use proto::remote_write::{Entry, parse_labels, read_histogram};
use proto::{MetadataEntry, MetricType, Times};

fn body(histogram: FlatHistogram) -> Vec<u8> {
    let metadata = MetadataEntry {
        family: "up".to_owned(),
        metric_type: MetricType::Gauge,
        help: "Whether.".to_owned(),
        unit: "s".to_owned(),
    };
    let series = Series {
        samples: &[(Times { time_ms: 9, start_ms: 1 }, 0.5)],
        histograms: &[(Times::at(2), histogram)],
        exemplars: &[fuzz::exemplar()],
        metadata: Some(&metadata),
    };
    let mut writer = RequestWriter::default();
    writer.series(&fuzz::labels(), series);
    writer.to_bytes()
}

libfuzzer_sys::fuzz_target!(init: fuzz::seed(fuzz::histograms().map(body)), |bytes: &[u8]| {
    let body = bytes.to_vec().into();
    let Ok(request) = Request::parse(&body) else { return };
    let symbols = request.symbols();
    let mut histogram = FlatHistogram::default();
    let mut labels = Vec::new();
    let mut written = WrittenLabels::default();
    for series in request.series().flatten() {
        let mut alone = WrittenLabels::default();
        let name = written.write(&symbols, &series);
        assert_eq!((name, written.entries()), (alone.write(&symbols, &series), alone.entries()));
        if let Ok(name) = name {
            assert!(name.is_none_or(|name| symbols.get(name).is_ok()));
            parse_labels(written.entries()).iter().for_each(fuzz::check_labels);
        }
        for entry in series.entries().flatten() {
            match entry {
                Entry::Histogram(message) if read_histogram(message, &mut histogram).is_ok() => {
                    fuzz::check_histogram(&mut histogram);
                }
                Entry::Exemplar(sent) if symbols.read_exemplar(sent, &mut labels).is_some() => {
                    parse_labels(&labels).iter().for_each(fuzz::check_labels);
                }
                Entry::Sample(..) | Entry::Histogram(_) | Entry::Exemplar(_) => {}
            }
        }
    }
});

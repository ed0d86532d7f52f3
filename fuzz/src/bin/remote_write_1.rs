//! An uncompressed body of remote write 1.0, with its histograms and exemplars.

#![no_main]

use proto::histogram::FlatHistogram;
use proto::remote_write::{
    Entry, Part, RequestWriter, parse_labels, read_exemplar, read_histogram, walk,
};

fn body(histogram: FlatHistogram) -> Vec<u8> {
    let mut writer = RequestWriter::default();
    writer.series(&fuzz::labels(), &[(1, 0.5)]);
    writer.histograms(&fuzz::labels(), &[(2, histogram)]);
    writer.exemplars(&fuzz::labels(), &[fuzz::exemplar()]);
    writer.as_bytes().to_vec()
}

libfuzzer_sys::fuzz_target!(init: fuzz::seed(fuzz::histograms().map(body)), |bytes: &[u8]| {
    let mut histogram = FlatHistogram::default();
    let mut labels = Vec::new();
    for part in walk(bytes).flatten() {
        let Part::Series(series) = part else { continue };
        series.parse_labels().iter().for_each(fuzz::check_labels);
        for entry in series.entries().flatten() {
            match entry {
                Entry::Histogram(message) if read_histogram(message, &mut histogram).is_ok() => {
                    fuzz::check_histogram(&mut histogram);
                }
                Entry::Exemplar(message) if read_exemplar(message, &mut labels).is_some() => {
                    parse_labels(&labels).iter().for_each(fuzz::check_labels);
                }
                Entry::Sample(..) | Entry::Histogram(_) | Entry::Exemplar(_) => {}
            }
        }
    }
});

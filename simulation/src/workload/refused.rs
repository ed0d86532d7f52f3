//! Pushes that must be refused, wholly or in part.

use bytes::Bytes;
use proto::Labels;
use proto::histogram::FlatHistogram;

use super::Workload;
use super::encode::{Pairs, Writer, claim_length, compress, decompress, pairs_of};
use super::push::{Expect, Fate, Push, SentSample, SeriesKey};
use super::samples::SeriesAt;

#[derive(Clone, Copy)]
enum Defect {
    TooOld,
    TooNew,
    Snappy,
    Protobuf,
    TenantHeader,
    ContentType,
    Length,
    Labels,
    Histogram,
}

impl Workload {
    pub(super) fn refused(&mut self, client: usize, now_ms: i64) -> Push {
        let (kind, defect) = self.random.weighted([
            (30, ("too old", Defect::TooOld)),
            (10, ("too new", Defect::TooNew)),
            (10, ("broken snappy", Defect::Snappy)),
            (10, ("broken protobuf", Defect::Protobuf)),
            (8, ("bad tenant header", Defect::TenantHeader)),
            (5, ("bad content type", Defect::ContentType)),
            (5, ("oversize", Defect::Length)),
            (15, ("invalid labels", Defect::Labels)),
            (7, ("invalid histogram", Defect::Histogram)),
        ]);
        match defect {
            Defect::TooOld | Defect::TooNew => self.out_of_time(client, now_ms, kind, defect),
            Defect::Labels | Defect::Histogram => self.with_extra(client, now_ms, kind, defect),
            Defect::Snappy
            | Defect::Protobuf
            | Defect::TenantHeader
            | Defect::ContentType
            | Defect::Length => self.unreadable(client, now_ms, kind, defect),
        }
    }

    /// A scrape, and samples whose times are never accepted, or perhaps not.
    fn out_of_time(
        &mut self,
        client: usize,
        now_ms: i64,
        kind: &'static str,
        defect: Defect,
    ) -> Push {
        let spans = self.options.spans;
        let (before, after) = spans.surely_refused(now_ms);
        let (first, last) = match (defect, self.random.percent(25)) {
            (Defect::TooOld, false) => (before - 4 * spans.window_ms, before - 1),
            (Defect::TooOld, true) => (before - 5, spans.surely_accepted(now_ms).0),
            (_, false) => (after + 1, after + 4 * spans.window_ms),
            (_, true) => (spans.surely_accepted(now_ms).1, after + 5),
        };
        let mut draft = self.scrape(client, now_ms);
        draft.truncate(2);
        for (index, samples) in &mut draft {
            let t = self.random.between(first.min(last), first.max(last));
            let sample = self.fresh(SeriesAt { client, series: *index }, t);
            // In order of time, as a client sends that catches up.
            samples.insert(if sample.0 < now_ms { 0 } else { samples.len() }, sample);
        }
        self.seal(client, now_ms, kind, draft)
    }

    /// A scrape, and a series that can never be stored.
    fn with_extra(
        &mut self,
        client: usize,
        now_ms: i64,
        kind: &'static str,
        defect: Defect,
    ) -> Push {
        let mut draft = self.scrape(client, now_ms);
        draft.truncate(3);
        let mut push = self.seal_version_1(client, now_ms, kind, draft);
        let mut writer = Writer::default();
        let t = now_ms;
        let bits = self.draw_bits(SeriesAt { client, series: 0 }, false);
        let key = self.clients[client].series[0].clone();
        match defect {
            Defect::Histogram => {
                let negative = FlatHistogram { count: -1.0, ..FlatHistogram::default() };
                writer.histograms(&pairs_of(&key.labels), [(t, negative)]);
            }
            _ => {
                writer.series(&self.invalid_labels(&key.labels), &[(t, bits)]);
                push.samples.push(never(key, t, bits));
            }
        }
        // Concatenated protobuf messages are one message.
        let mut body = decompressed(&push);
        body.extend_from_slice(&writer.into_bytes());
        push.body = compress(&body);
        push.has_extra = true;
        push.expect = Expect::Partly;
        push
    }

    fn invalid_labels(&mut self, labels: &Labels) -> Pairs {
        let mut pairs = pairs_of(labels);
        match self.random.below(4) {
            0 => pairs.retain(|(name, _)| name != b"__name__"),
            1 => pairs.push(pairs[0].clone()),
            2 => pairs.push((Vec::new(), b"nameless".to_vec())),
            _ => pairs.push((b"zone".to_vec(), vec![0xff, 0xfe])),
        }
        pairs
    }

    /// A scrape that a node cannot read or must not accept.
    fn unreadable(
        &mut self,
        client: usize,
        now_ms: i64,
        kind: &'static str,
        defect: Defect,
    ) -> Push {
        let draft = self.scrape(client, now_ms);
        let mut push = self.seal_version_1(client, now_ms, kind, draft);
        for sample in &mut push.samples {
            *sample = never(sample.series.clone(), sample.t, sample.bits);
        }
        push.expect = Expect::Refused(400);
        match defect {
            Defect::Snappy => push.body = cut_short(&push.body),
            Defect::Protobuf => push.body = compress(&cut_short(&decompressed(&push))),
            Defect::TenantHeader => push.tenant_header = Some("no/such tenant".to_owned()),
            Defect::ContentType => {
                push.content_type = "application/json";
                push.expect = Expect::Refused(415);
            }
            _ => {
                push.body = claim_length(self.options.decoded_bytes_max + 1);
                push.expect = Expect::Refused(413);
            }
        }
        push
    }
}

fn never(series: SeriesKey, t: i64, bits: u64) -> SentSample {
    SentSample { is_wellformed: false, ..SentSample::new(series, t, bits, Fate::Never) }
}

fn cut_short(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&bytes[..bytes.len() - 1])
}

fn decompressed(push: &Push) -> Vec<u8> {
    decompress(&push.body).expect("it was compressed here")
}

//! Small observations for unit tests.

use bytes::Bytes;
use proto::{Labels, TenantName};

use crate::history::History;
use crate::invariants::Contents;
use crate::workload::value::{Origin, bits_of};
use crate::workload::{Expect, Fate, Outcome, Protocol, Push, SentSample, SeriesKey};

pub fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

/// The series `m` of a tenant.
pub fn key(tenant: &str) -> SeriesKey {
    SeriesKey { tenant: TenantName::new(tenant).unwrap(), labels: labels(&[("__name__", "m")]) }
}

/// The value of a sample of tenant "a".
pub fn bits(serial: u64) -> u64 {
    bits_of(Origin { tenant: 0, serial }, false)
}

/// Samples of tenant "a".
pub fn contents(samples: &[(i64, u64)]) -> Contents {
    Contents::from([(key("a"), samples.iter().copied().collect())])
}

/// A push of valid samples of one series.
pub fn push(number: u64, series: &SeriesKey, samples: &[(i64, u64)]) -> Push {
    let mut sent = Vec::new();
    for (t, bits) in samples {
        sent.push(SentSample::new(series.clone(), *t, *bits, Fate::Kept));
    }
    Push {
        number,
        first: number,
        client: 0,
        client_name: format!("{}-prometheus-0", series.tenant),
        tenant_header: Some(series.tenant.to_string()),
        protocol: Protocol::One,
        content_type: "application/x-protobuf",
        body: Bytes::new(),
        samples: sent,
        expect: Expect::Taken,
        has_extra: false,
        kind: "scrape",
    }
}

/// A history in which samples of tenant "a" with these timestamps and serials were sent at 0 and
/// acknowledged at 1.
pub fn acked(samples: &[(i64, u64)]) -> History {
    let samples: Vec<_> = samples.iter().map(|(t, serial)| (*t, bits(*serial))).collect();
    let push = push(1, &key("a"), &samples);
    let mut history = History::default();
    history.sent(&push, "n1", 0);
    history.settled(&push, Outcome::Status(200), 1).unwrap();
    history
}

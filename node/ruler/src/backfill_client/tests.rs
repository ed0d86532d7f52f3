//! A backfill against a node that has limits and loses requests.

use proptest::prelude::*;

use super::wire::Series;
use super::*;

const HOUR_MS: i64 = 3_600_000;

/// A node at which each time has one result.
#[derive(Default)]
struct Fake {
    steps_max: i64,
    /// Every so many requests get no response.
    lost_every: usize,
    requests: usize,
    /// The pass and the time of each result, and how many of them are in the list.
    stored: Vec<(usize, i64)>,
    listed: usize,
}

impl Fake {
    fn outcome(&self, Part { job, first_ms, steps, .. }: Part) -> Outcome {
        let unlisted = &self.stored[self.listed..];
        assert!(unlisted.iter().all(|(pass, _)| *pass == job.pass), "a chain lacks its input");
        if steps > self.steps_max {
            return Outcome::TooLarge("too large".to_owned());
        }
        let times_ms = (0..steps).map(|step| first_ms + step * HOUR_MS);
        let samples = times_ms.map(|time_ms| [(time_ms, 1.0)]);
        let chunks = Vec::from_iter(samples.flat_map(storage::chunk::encode).flatten());
        let labels = Labels::from_pairs([("pass", job.pass.to_string())]).expect("they are valid");
        Outcome::Filled {
            series: vec![Series::encode(&labels, &chunks)],
            counts: Counts::default(),
        }
    }
}

impl Surroundings for Fake {
    fn ask(&mut self, request: &Request<'_>) -> Result<(u16, Vec<u8>), String> {
        self.requests += 1;
        if self.requests.is_multiple_of(self.lost_every) {
            return Err("lost".to_owned());
        } else if request.is_post {
            self.listed = self.stored.len();
            return Ok((200, br#"{"since_ms": 1}"#.to_vec()));
        }
        let part = request.parameters.iter().find(|(name, _)| *name == "part");
        let outcome = part.map(|(_, it)| self.outcome(serde_json::from_str(it).expect("a part")));
        Ok((200, serde_json::to_vec(&outcome).expect("it is JSON")))
    }

    fn store(&mut self, series: BTreeMap<Labels, Vec<Chunk>>) -> Result<(), String> {
        for (labels, chunks) in series {
            let pass = labels.get("pass").and_then(|it| it.parse().ok()).expect("a number");
            assert!(chunks.iter().all(|it| it.min_ms / RANGE_MS == chunks[0].min_ms / RANGE_MS));
            self.stored.extend(chunks.iter().map(|chunk| (pass, chunk.min_ms)));
        }
        Ok(())
    }

    fn pause(&mut self, _: Duration) {}

    fn show(&mut self, done: f64, _: &str) {
        assert!((0.0..=1.0).contains(&done));
    }
}

fn jobs(first: i64, last: i64) -> Vec<Job> {
    let [first_ms, last_ms] = [first, last].map(|hour| hour * HOUR_MS);
    let job = |pass| Job { pass, first_ms, last_ms, interval_ms: HOUR_MS, ..Job::default() };
    vec![job(0), job(1)]
}

#[test]
fn a_limit_that_one_time_exceeds_stops_the_run() {
    let error = Backfill::default()
        .carry_out(jobs(0, 9), Deletions::default(), &mut Fake::default())
        .unwrap_err();
    assert!(error.ends_with("1970-01-01T00:00:00Z: too large"), "{error}");
}

proptest! {
    #[test]
    fn each_time_and_the_one_after_the_last_is_asked_for_once(
        first in 0..60i64,
        last in 60..200i64,
        steps_max in 1..70i64,
        lost_every in 2..20usize,
    ) {
        let mut fake = Fake { steps_max, lost_every, ..Fake::default() };
        Backfill::default().carry_out(jobs(first, last), Deletions::default(), &mut fake).unwrap();
        let hours = first..=last + 1;
        let wanted = (0..2).flat_map(|pass| hours.clone().map(move |hour| (pass, hour * HOUR_MS)));
        prop_assert_eq!(&fake.stored, &Vec::from_iter(wanted));
        prop_assert_eq!(fake.listed, fake.stored.len());
    }
}

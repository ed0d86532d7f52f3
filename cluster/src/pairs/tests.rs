//! Elections from scripted sightings.

use super::election::{Election, Round};
use super::*;
use crate::state::{Change, PairChange, PairTerm};

const START_MS: i64 = 1_000_000;

/// A leader and the pair of the servers `a` and `b`, of which `a` is elected.
struct Leader {
    state: ClusterState,
    watch: Watch,
    election: Election,
    fenced: u64,
}

fn key() -> PairKey {
    PairKey::new("t", "eu")
}

impl Leader {
    fn new() -> Leader {
        let mut state = ClusterState::default();
        let term = PairTerm { server: "a".to_owned(), ..PairTerm::default() };
        state.apply_change(1, &Change::Pair(key(), PairChange::Begin { term, pairs_max: 1 }));
        Leader { state, watch: Watch::default(), election: Election::default(), fenced: u64::MAX }
    }

    fn hear(&mut self, server: &str, ms: i64) {
        let seen = Sighting { newest_ms: ms, last_ms: ms, heard_ms: ms, ..Sighting::default() };
        self.watch.add(&key(), server, &seen);
    }

    fn round(&mut self, now_ms: i64) {
        let Leader { state, watch, fenced, .. } = self;
        let sightings = &watch.sightings;
        let round = Round { state, sightings, fenced: *fenced, is_complete: true, now_ms };
        for (key, change) in self.election.changes(&round) {
            self.state.apply_change(2, &Change::Pair(key, change));
        }
    }

    /// Plays seconds in which each server sends at its step. Returns the second of a switch.
    fn play(&mut self, step_s: i64, offset_s: i64, dies_s: i64) -> Option<i64> {
        (0..600).find(|second| {
            let now_ms = START_MS + second * 1_000;
            if second % step_s == 0 && *second <= dies_s {
                self.hear("a", now_ms);
            }
            if second % step_s == offset_s {
                self.hear("b", now_ms);
            }
            self.round(now_ms);
            self.state.pairs()[&key()].current().server == "b"
        })
    }
}

#[test]
fn a_healthy_server_stays_elected_whatever_its_steps() {
    for step_s in [1, 5, 15, 60, 120] {
        for offset_s in 0..step_s {
            assert_eq!(Leader::new().play(step_s, offset_s, i64::MAX), None, "{step_s} {offset_s}");
        }
    }
}

#[test]
fn a_pair_with_uneven_pauses_stops_switching() {
    for (interval_s, of_a, of_b) in
        [(60, [0, 15, 15], [29, 44, 44]), (300, [0, 30, 70], [100, 130, 170])]
    {
        let mut leader = Leader::new();
        for second in 0..7_200 {
            let now_ms = START_MS + second * 1_000;
            for (server, scrapes) in [("a", of_a), ("b", of_b)] {
                if scrapes.contains(&(second % interval_s)) {
                    leader.hear(server, now_ms);
                }
            }
            leader.round(now_ms);
            if leader.state.pairs()[&key()].switches() > 0 {
                let seen = Sighting { interval_ms: interval_s * 500, ..Sighting::default() };
                leader.watch.add(&key(), "b", &seen);
            }
        }
        let switches = leader.state.pairs()[&key()].switches();
        assert!((1..=4).contains(&switches), "{switches} at {interval_s}");
    }
}

#[test]
fn an_earlier_outage_does_not_delay_a_switch() {
    let mut leader = Leader::new();
    leader.hear("a", START_MS - 60_000);
    leader.watch.add(&key(), "a", &Sighting { interval_ms: 30_000, ..Sighting::default() });
    leader.round(START_MS - 60_000);
    assert_eq!(leader.play(5, 2, 60), Some(78));
}

#[test]
fn a_gap_in_one_series_does_not_make_outages_look_like_pauses() {
    let mut leader = Leader::new();
    for (interval_at_ms, interval_ms) in [(1, 60_000), (2, 15_000), (2, 45_000), (3, 0)] {
        let seen = Sighting { interval_ms, interval_at_ms, ..Sighting::default() };
        leader.watch.add(&key(), "a", &seen);
    }
    for before_ms in [160_000, 105_000, 50_000] {
        leader.hear("a", START_MS - before_ms);
        leader.round(START_MS - before_ms);
    }
    assert_eq!(leader.play(5, 2, 60), Some(78));
}

#[test]
fn a_shard_does_not_take_over_from_one_that_restarts() {
    let mut leader = Leader::new();
    leader.watch.add(&key(), "b", &Sighting { differs_ms: START_MS, ..Sighting::default() });
    assert_eq!(leader.play(5, 2, 60), None);
}

#[test]
fn a_server_that_has_just_started_gives_way_to_the_steady_standby() {
    let mut leader = Leader::new();
    for second in 0..120 {
        let now_ms = START_MS + second * 1_000;
        for (server, seconds) in [("a", 1..47), ("b", 8..120), ("c", 51..120)] {
            if seconds.step_by(15).any(|it| it == second) {
                leader.hear(server, now_ms);
            }
        }
        leader.round(now_ms);
    }
    assert_eq!(leader.state.pairs()[&key()].current().server, "b");
}

#[test]
fn the_standby_takes_over_after_ten_seconds_and_a_step() {
    for (step_s, offset_s, expected_s) in
        [(1, 0, 72), (5, 2, 78), (15, 3, 94), (15, 12, 88), (60, 3, 141)]
    {
        let mut leader = Leader::new();
        assert_eq!(leader.play(step_s, offset_s, 60), Some(expected_s), "{step_s} {offset_s}");
        let term = leader.state.pairs()[&key()].current();
        assert_eq!((term.from_ms, term.overlap_until_ms), (START_MS, Some(START_MS + 60_000)));
    }
}

#[test]
fn each_term_has_a_later_overlap_although_its_predecessor_has_got_no_further() {
    let mut leader = Leader::new();
    leader.hear("a", START_MS + 9);
    leader.hear("b", START_MS);
    for (switches, successor, overlap_ms) in [(0, "b", 9), (1, "a", 10)] {
        let close = PairChange::Close { switches, successor: successor.to_owned() };
        leader.state.apply_change(2, &Change::Pair(key(), close));
        leader.round(START_MS + 9);
        let term = leader.state.pairs()[&key()].current();
        assert_eq!(term.overlap_until_ms, Some(START_MS + overlap_ms));
    }
}

#[test]
fn a_new_leader_does_not_count_the_silence_so_far_as_a_step() {
    let mut leader = Leader::new();
    leader.hear("a", START_MS);
    for (ms, successor) in [(22_000, None), (27_000, Some("b"))] {
        leader.hear("b", START_MS + ms);
        leader.round(START_MS + ms);
        assert_eq!(leader.state.pairs()[&key()].successor(), successor);
    }
}

#[test]
fn the_next_term_waits_for_the_writes_of_the_last_one() {
    let mut leader = Leader::new();
    let watch = Arc::default();
    let write = PairWrite::begin(&watch, || Arc::new(leader.state.clone()));
    leader.fenced = 0;
    assert_eq!(leader.play(1, 0, 60), None);
    assert_eq!(leader.state.pairs()[&key()].successor(), Some("b"));
    assert_eq!(watch.lock().exchange(&Sightings::new(), &leader.state, 0).fenced, 0);
    drop(write);
    leader.fenced = watch.lock().exchange(&Sightings::new(), &leader.state, 0).fenced;
    leader.round(START_MS);
    assert_eq!(leader.state.pairs()[&key()].current().server, "b");
}

#[test]
fn a_server_that_no_node_remembers_is_replaced_without_an_overlap() {
    let mut leader = Leader::new();
    assert_eq!(leader.play(1, 0, -1), Some(31));
    let terms = Vec::from_iter(leader.state.pairs()[&key()].terms());
    assert_eq!((terms.len(), terms[0].from_ms), (1, START_MS + 31_000));
}

#[test]
fn idle_standbys_and_pairs_are_forgotten() {
    let mut leader = Leader::new();
    leader.hear("a", START_MS);
    leader.hear("b", START_MS);
    for (minutes, servers) in [(14, 2), (16, 1), (1_440, 1), (1_441, 0)] {
        let now_ms = START_MS + minutes * 60_000;
        leader.round(now_ms);
        let news = leader.watch.exchange(&Sightings::new(), &leader.state, now_ms).news;
        assert_eq!(news.get(&key()).map_or(0, Servers::len), servers, "{minutes}");
        assert_eq!(leader.state.pairs().len(), servers.min(1));
    }
}

//! What the servers of a run scrape.

use proto::labels::{DELTA, TEMPORALITY_LABEL};
use proto::{Labels, STALE_NAN_BITS};

use super::history::{Kind, Sample};
use crate::random::Random;
use crate::workload::DELTAS;
use crate::workload::value::{Origin, bits_of, histogram_bits_of};

pub const SCRAPE_MS: i64 = 15_000;
const REPLICA_LABEL: &str = "__replica__";
const PAIRS: [&str; 2] = ["east", "west"];
/// The pair that two shards pose as.
pub const SHARDS: &str = "shards";
pub const COUNTER: &str = "requests_total";
pub const HISTOGRAM: &str = "latency";
/// The metric whose series end.
pub const VERSIONS: &str = "build_info";
/// The target that also has the uneven series, and those outside the pair.
pub const BUSY: &str = "east-0";
/// A gauge of a job whose scrapes can fail.
pub const QUEUE: &str = "queue_length";
/// A slow job takes part in one of so many scrapes.
const SLOW_EVERY: i64 = 4;
/// A brief version can precede another one for so long, so that not all servers see it.
const BRIEF_MS: i64 = SCRAPE_MS / 2;
/// A target restarts with another version so often. Its counter goes on.
const VERSION_MS: i64 = 47_000;
/// Most versions of a target in a run.
const VERSIONS_MAX: usize = 24;
/// Most series of the other jobs, of no pair, and of rules.
const OTHER_SERIES_MAX: usize = 16;
/// A counter rises by so much in a millisecond. The remainder names the server.
const STEP: i64 = 4;
/// The increase of a counter in a second.
pub const RATE: f64 = STEP as f64 * 1000.0;
/// A target reads its counter up to this long after the timestamp of the scrape.
const READ_MS_MAX: i64 = 200;

/// The senders of a run.
#[derive(Clone, Copy, Debug)]
pub struct Script {
    pub twins: usize,
    pairs: usize,
    /// Of each pair.
    targets: usize,
    /// Agents scrape within milliseconds of each other, and do not sort labels.
    are_agents: bool,
    has_shards: bool,
    has_brief_versions: bool,
}

/// A target as one server sees it.
pub struct Target {
    kind: Kind,
    pair: &'static str,
    instance: String,
    pub next_ms: i64,
    /// When its versions change.
    phase_ms: i64,
    /// How long a brief version lasts.
    pub brief_ms: i64,
    /// That of the last scrape, negative if it is brief. A server that restarts writes no stale
    /// marker for it.
    pub version: Option<i64>,
    /// Whether the next scrape of [`QUEUE`] fails.
    pub will_fail: bool,
}

pub struct Scraper {
    pub number: usize,
    pub is_agent: bool,
    pub targets: Vec<Target>,
}

impl Script {
    pub fn draw(random: &mut Random) -> Script {
        Script {
            twins: random.pick([2, 2, 3]),
            pairs: random.pick([1, 2]),
            targets: random.pick([1, 2, 3]),
            are_agents: random.percent(50),
            has_shards: random.percent(40),
            has_brief_versions: random.percent(40),
        }
    }

    /// More series than one server of each pair and the rules have in the longest run.
    pub fn series_max(self) -> usize {
        let targets = self.pairs * self.targets + 2 * usize::from(self.has_shards);
        let brief = self.pairs * usize::from(self.has_brief_versions);
        targets * (3 + VERSIONS_MAX) + brief * VERSIONS_MAX + OTHER_SERIES_MAX
    }

    /// The twins, and then the shards.
    pub fn scrapers(self, random: &mut Random) -> Vec<Scraper> {
        let mut all = Vec::from_iter((0..self.twins).map(|number| self.scraper(number)));
        for pair in &PAIRS[..self.pairs] {
            for instance in 0..self.targets {
                let brief_ms = if self.has_brief_versions && instance == 0 { BRIEF_MS } else { 0 };
                let target =
                    Target { brief_ms, ..Target::draw(random, Kind::Twin, pair, instance) };
                for scraper in &mut all {
                    let offset_ms = random.between(0, if self.are_agents { 20 } else { SCRAPE_MS });
                    let instance = target.instance.clone();
                    let next_ms = target.next_ms + offset_ms;
                    scraper.targets.push(Target { instance, next_ms, ..target });
                }
            }
        }
        for number in (0..2).filter(|_| self.has_shards) {
            let own = (0..2).map(|at| Target::draw(random, Kind::Shard, SHARDS, 2 * number + at));
            all.push(Scraper { targets: own.collect(), ..self.scraper(number) });
        }
        all
    }

    fn scraper(self, number: usize) -> Scraper {
        Scraper { number, is_agent: self.are_agents, targets: Vec::new() }
    }
}

impl Target {
    fn draw(random: &mut Random, kind: Kind, pair: &'static str, instance: usize) -> Target {
        Target {
            kind,
            pair,
            instance: format!("{pair}-{instance}"),
            next_ms: random.between(0, SCRAPE_MS),
            phase_ms: random.between(0, VERSION_MS),
            brief_ms: 0,
            version: None,
            will_fail: false,
        }
    }

    /// The samples of the scrape at `next_ms`, by a server that first started at `began_ms`.
    pub fn scrape(&mut self, server: usize, began_ms: i64, random: &mut Random) -> Vec<Sample> {
        let read_ms = self.next_ms + random.between(0, READ_MS_MAX);
        let [fine, coarse] = [read_ms, read_ms / 1000].map(|count| Origin {
            tenant: 0,
            serial: (count * STEP).unsigned_abs() + server as u64 + 1,
        });
        let bits = bits_of(fine, false);
        // Twins have the same series, so all of them must see the first version too.
        let age_ms = self.next_ms.max(began_ms + 2 * SCRAPE_MS) + self.phase_ms;
        let is_brief = age_ms % VERSION_MS < self.brief_ms;
        let version = age_ms / VERSION_MS * if is_brief { -1 } else { 1 };
        let ended = self.version.replace(version).filter(|before| *before != version);
        let mut all = vec![
            self.sample(server, COUNTER, None, bits),
            self.sample(server, HISTOGRAM, None, histogram_bits_of(coarse)),
            self.sample(server, VERSIONS, Some(version), bits),
            self.sample(server, "scrape_duration_seconds", None, bits),
        ];
        all.extend(ended.map(|_| self.sample(server, VERSIONS, ended, STALE_NAN_BITS)));
        if self.instance == BUSY {
            all.extend(self.other_jobs(server, bits));
            all.extend(self.outsiders(server, bits));
        }
        all
    }

    fn sample(&self, server: usize, metric: &str, version: Option<i64>, bits: u64) -> Sample {
        let kind = if version.is_some_and(i64::is_negative) { Kind::Uneven } else { self.kind };
        let version = version.map(|version| version.to_string());
        let label = version.as_deref().map(|version| ("version", version));
        Sample { kind, ..self.sample_with(server, metric, label, bits) }
    }

    fn other_jobs(&mut self, server: usize, bits: u64) -> Vec<Sample> {
        let has_failed = std::mem::take(&mut self.will_fail);
        let mut all = vec![
            ("queue", QUEUE, if has_failed { STALE_NAN_BITS } else { bits }),
            ("queue", "up", f64::from(u8::from(!has_failed)).to_bits()),
        ];
        if self.next_ms / SCRAPE_MS % SLOW_EVERY == 0 {
            all.push(("slow", "disk_bytes", bits));
        }
        let each = all.into_iter().map(|(job, metric, bits)| Sample {
            kind: Kind::Uneven,
            ..self.sample_with(server, metric, Some(("job", job)), bits)
        });
        each.collect()
    }

    fn sample_with(
        &self,
        server: usize,
        metric: &str,
        label: Option<(&str, &str)>,
        bits: u64,
    ) -> Sample {
        let mut pairs =
            vec![("__name__", metric), ("cluster", self.pair), ("instance", &self.instance)];
        pairs.extend(label);
        let series = labels_of(&pairs);
        let name = server.to_string();
        pairs.push((REPLICA_LABEL, &name));
        Sample {
            kind: self.kind,
            series,
            sent: labels_of(&pairs),
            time_ms: self.next_ms,
            bits,
            acked_ms: None,
        }
    }

    /// A series without either of the two labels, and deltas with both.
    fn outsiders(&self, server: usize, bits: u64) -> [Sample; 3] {
        let name = server.to_string();
        let replica = (REPLICA_LABEL, name.as_str());
        let cluster = ("cluster", self.pair);
        let all = [
            labels_of(&[("__name__", "without_cluster"), replica]),
            labels_of(&[("__name__", "without_replica"), cluster, ("instance", &name)]),
            labels_of(&[("__name__", DELTAS), cluster, replica, (TEMPORALITY_LABEL, DELTA)]),
        ];
        let like = self.sample(server, COUNTER, None, bits);
        all.map(|sent| Sample { kind: Kind::Outside, series: sent.clone(), sent, ..like })
    }
}

fn labels_of(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).expect("the names are valid and differ")
}

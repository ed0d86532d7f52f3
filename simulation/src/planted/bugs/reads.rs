//! The planted bugs of reads: of replicas, and of other systems.

use super::{Bug, bug};

pub const BUGS: [Bug; 14] = [
    bug(
        "G94",
        "skip-too-many",
        "a query skips W failure domains",
        &["I5"],
        "responses are incomplete although all nodes are up",
    ),
    bug(
        "G95",
        "never-ask-skipped",
        "a query does not turn to the skipped replicas when another one fails",
        &["I5"],
        "responses are incomplete although only one node is down",
    ),
    bug(
        "G96",
        "trust-shard-owners",
        "a node that evaluates shards assumes that no other node has samples of them",
        &["I4", "I6", "I30"],
        "aggregations lack the samples that a fallback took",
    ),
    bug(
        "G97",
        "key-with-replica-label",
        "the key of a series includes its replica label and temporality",
        &["I4", "I6", "I30"],
        "the servers of an HA pair are in different shards, so their series counts twice",
    ),
    bug(
        "G128",
        "selectors-skip-old-samples",
        "a user's selectors do not apply to reads of downsampled blocks",
        &["I41"],
        "a restricted user sees the history of hidden series",
    ),
    bug(
        "G129",
        "hide-failed-endpoint",
        "a read leaves out an endpoint that is down or slow, without a warning",
        &["I37"],
        "a response lacks the endpoint's samples and looks complete",
    ),
    bug(
        "G130",
        "backfill-before-list",
        "a backfill evaluates a rule before the node has listed the results that it reads",
        &["I37"],
        "a chained rule lacks results after a backfill that succeeded",
    ),
    bug(
        "G131",
        "import-marked-blocks",
        "an import from Mimir ignores deletion marks",
        &["I41"],
        "samples that were deleted in the old system come back",
    ),
    bug(
        "G132",
        "broken-export-is-whole",
        "an export of VictoriaMetrics that breaks off counts as complete",
        &["I37", "I41"],
        "half of a day is imported, and the next run skips that day",
    ),
    bug(
        "G134",
        "successor-ends-nothing",
        "an HA pair shows the series of both servers, and not those of its leader",
        &["I45"],
        "a target shows two versions until the other server's next scrape",
    ),
    bug(
        "G135",
        "any-marker-ends-a-pair",
        "the stale marker of one server always ends a series of an HA pair",
        &["I46"],
        "one failed scrape hides a series that the other server still scrapes",
    ),
    bug(
        "G136",
        "ranges-mix-servers",
        "a rate uses the samples of both servers of an HA pair although one of them has all",
        &["I47"],
        "a graph dips when one server restarts",
    ),
    bug(
        "G137",
        "selections-ignore-matchers",
        "a block returns the cached series of other matchers",
        &["I2", "I3", "I6"],
        "a query gets the series of an earlier one",
    ),
    bug(
        "G138",
        "short-ids-unverified",
        "a node takes another series for one whose short id it lacks, and ignores the digest",
        &["I1", "I2", "I3"],
        "a query finds samples in a series that they were not sent for",
    ),
];

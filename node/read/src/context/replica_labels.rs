//! Finds HA pairs in the series that sources return, before they are merged.

use config::DEFAULT_REPLICA_LABELS;
use storage::PackedSeries;

use super::{LabelRules, Notice};

/// The Prometheus Operator omits the number of the first shard from pod names.
pub(crate) const FIRST_SHARD: &str = "0";
/// Anything longer is a hash in the name of a pod.
const SHARD_DIGITS_MAX: usize = 4;

/// Extracts the Prometheus shard from a replica label's value: `1` from `k8s-shard-1-0`. This may
/// be the only way to tell two shards from the two servers of an HA pair.
pub(crate) fn shard_of(replica: &str) -> &str {
    let mut next = "";
    for word in replica.rsplit(|it: char| !it.is_ascii_alphanumeric()) {
        match word.strip_prefix("shard") {
            Some("") if next.len() == 1 || is_shard_number(next) => return next,
            Some(number) if is_shard_number(number) => return number,
            _ => next = word,
        }
    }
    FIRST_SHARD
}

fn is_shard_number(text: &str) -> bool {
    (1..=SHARD_DIGITS_MAX).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_digit())
}

/// Whether the series have more than one value of a label.
fn differ_in(parts: &[PackedSeries], name: &str) -> bool {
    let mut values = parts.iter().flat_map(|part| part.pairs().values_of(name));
    values.next().is_some_and(|first| values.any(|value| value != first))
}

/// Whether some series may come from another server than the others. One that was sent with the
/// tenant label counts as such if that label is dropped.
pub(crate) fn have_several_servers(parts: &[PackedSeries], rules: &LabelRules) -> bool {
    let mut hidden = parts.iter().flat_map(PackedSeries::groups).map(|it| it.hidden_labels());
    let tenant_label = rules.hides_tenant.then_some(&rules.tenant_label);
    hidden.next().is_some_and(|first| hidden.any(|labels| labels != first))
        || rules.replica_labels.iter().chain(tenant_label).any(|name| {
            differ_in(parts, name)
                || parts.iter().any(|part| part.pairs().values_of(name).next().is_some())
                    && parts.iter().any(|part| any_lacks(part, name))
        })
}

fn any_lacks(part: &PackedSeries, name: &str) -> bool {
    let named = (0u32..).zip(part.pairs().texts()).filter(|(_, pair)| pair.0 == name);
    let named = Vec::from_iter(named.map(|(number, _)| number));
    let mut series = part.groups().iter().flat_map(|it| (0..it.len()).map(|at| it.numbers(at)));
    series.any(|numbers| !numbers.iter().any(|number| named.contains(number)))
}

/// The default replica labels that `--query.replica-label` has replaced. There are none if
/// deduplication is off.
pub(crate) fn unused_replica_labels(rules: &LabelRules) -> impl Iterator<Item = &'static str> {
    let defaults = DEFAULT_REPLICA_LABELS.into_iter().filter(|_| !rules.replica_labels.is_empty());
    defaults.filter(|name| !rules.is_replica(name))
}

/// A notice for each unused default replica label that has several values in these series.
pub(crate) fn not_deduplicated(parts: &[PackedSeries], rules: &LabelRules) -> Vec<Notice> {
    let differing = unused_replica_labels(rules).filter(|name| differ_in(parts, name));
    differing.map(|label| Notice::NotDeduplicated { label: label.to_owned() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shard_in_their_names_keeps_two_servers_from_being_a_pair() {
        for (one, other, are_pair) in [
            ("A", "B", true),
            ("primary", "hot-standby", true),
            ("prometheus-k8s-0", "prometheus-k8s-1", true),
            ("prometheus-eu-1a-0", "prometheus-eu-1b-0", true),
            ("ip-10-0-1-5.ec2.internal", "ip-10-0-2-7.ec2.internal", true),
            ("agent-shard-7654896457-x2k4p", "agent-shard-5d8f7c9b6-q7w2z", true),
            ("sharded-0", "sharded-1", true),
            ("k8s-shard-1-0", "k8s-shard-1-1", true),
            ("k8s-0", "k8s-shard-1-0", false),
            ("prom-agent-k8s-shard-1-0", "prom-agent-k8s-shard-12-1", false),
            ("shard-a-0", "shard-b-0", false),
            ("shard0_a", "shard1_a", false),
            ("prometheus-shard-0", "prometheus-shard-1", false),
        ] {
            assert_eq!(shard_of(one) == shard_of(other), are_pair, "{one} and {other}");
        }
    }
}

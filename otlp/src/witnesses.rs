//! Picks a few series of a resource by which the sink can notice that other resources share them.
//!
//! Senders list their points in any order, so the choice goes by hash: first the metrics, then one
//! series of each.

use crate::deltas::mix;

const WITNESSES_MAX: usize = 6;

struct Witness {
    /// Of the metric. Those with a start come first, because it tells senders apart.
    rank: (bool, u64),
    hash: u64,
    start_ns: u64,
    series: Vec<u8>,
}

#[derive(Default)]
pub(crate) struct Witnesses {
    /// By rank.
    chosen: Vec<Witness>,
}

impl Witnesses {
    /// `metric` is a hash of the name. `series` is called only if that metric is chosen.
    #[inline]
    pub(crate) fn offer<'s>(
        &mut self,
        metric: u64,
        start_ns: u64,
        series: impl FnOnce() -> &'s [u8],
    ) {
        let rank = (start_ns == 0, metric);
        let found = self.chosen.binary_search_by_key(&rank, |witness| witness.rank);
        let (Ok(at) | Err(at)) = found;
        if at == WITNESSES_MAX {
            return;
        }
        if found.is_err() {
            self.chosen.truncate(WITNESSES_MAX - 1);
            self.chosen.insert(at, Witness { rank, hash: u64::MAX, start_ns, series: Vec::new() });
        }
        let series = series();
        let hash = mix(0, series);
        let witness = &mut self.chosen[at];
        if hash <= witness.hash {
            witness.hash = hash;
            witness.start_ns = start_ns;
            series.clone_into(&mut witness.series);
        }
    }

    /// The series with their starts. Then it is ready for the next resource.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = (Vec<u8>, u64)> {
        self.chosen.drain(..).map(|witness| (witness.series, witness.start_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_choice_does_not_depend_on_the_order_and_prefers_series_with_a_start() {
        let choose = |numbers: Vec<u8>| {
            let mut witnesses = Witnesses::default();
            for series in numbers.chunks(1) {
                witnesses.offer((series[0] % 20).into(), (series[0] % 2).into(), || series);
            }
            Vec::from_iter(witnesses.take())
        };
        let chosen = choose((0..100).collect());
        assert_eq!(chosen, choose((0..100).rev().chain(0..100).collect()));
        assert_eq!(Vec::from_iter(chosen.iter().map(|(_, start)| *start)), [1; WITNESSES_MAX]);
    }
}

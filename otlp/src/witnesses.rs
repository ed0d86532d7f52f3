//! Picks a few series of a resource by which the sink can notice that other resources share them.
//!
//! Senders list their points in any order, so the choice goes by hash.

use proto::SeriesId;

const WITNESSES_MAX: usize = 4;

struct Witness {
    /// Series with a start come first, because it tells senders apart.
    rank: (bool, u64),
    start_ns: u64,
    series: Vec<u8>,
}

#[derive(Default)]
pub(crate) struct Witnesses {
    /// By rank.
    chosen: Vec<Witness>,
}

impl Witnesses {
    #[inline]
    pub(crate) fn offer(&mut self, series: &[u8], start_ns: u64) {
        let rank = (start_ns == 0, SeriesId::of(series, 0).0 as u64);
        let Err(at @ ..WITNESSES_MAX) = self.chosen.binary_search_by_key(&rank, |it| it.rank)
        else {
            return;
        };
        let replaced = (self.chosen.len() == WITNESSES_MAX).then(|| self.chosen.pop()).flatten();
        let mut buffer = replaced.map(|witness| witness.series).unwrap_or_default();
        series.clone_into(&mut buffer);
        self.chosen.insert(at, Witness { rank, start_ns, series: buffer });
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
            numbers.into_iter().for_each(|n| witnesses.offer(&[n], u64::from(n % 2)));
            Vec::from_iter(witnesses.take())
        };
        let chosen = choose((0..100).collect());
        assert_eq!(chosen, choose((0..100).rev().chain(0..100).collect()));
        assert_eq!(Vec::from_iter(chosen.iter().map(|(_, start)| *start)), [1; WITNESSES_MAX]);
    }
}

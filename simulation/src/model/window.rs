//! The samples of one series in the window of a query, each with its possible values.

use proto::STALE_NAN_BITS;

use super::Function;
use super::expected::{Bound, slack_of};
use super::rate::increase;
use crate::history::{Allowed, Question};

/// Most combinations of possible samples that are tried one by one.
const WORLDS_MAX: usize = 64;

/// The possible values of one timestamp.
struct Place {
    t: i64,
    /// Values without the stale marker.
    values: Vec<f64>,
    may_be_stale: bool,
    may_be_absent: bool,
}

pub struct Window {
    /// Exclusive.
    start_ms: i64,
    end_ms: i64,
    places: Vec<Place>,
}

impl Place {
    /// Whether a range may see no sample here.
    fn may_be_hidden(&self) -> bool {
        self.may_be_absent || self.may_be_stale
    }

    fn worlds(&self) -> usize {
        self.values.len() + usize::from(self.may_be_hidden())
    }
}

impl Window {
    pub fn new(question: &Question, allowed: Vec<(i64, Allowed)>) -> Window {
        let mut places = Vec::new();
        for (t, Allowed { values, may_be_absent, .. }) in allowed {
            let may_be_stale = values.contains(&STALE_NAN_BITS);
            let values = values.into_iter().filter(|bits| *bits != STALE_NAN_BITS);
            let values = values.map(f64::from_bits).collect();
            places.push(Place { t, values, may_be_stale, may_be_absent });
        }
        Window { start_ms: question.from_ms - 1, end_ms: question.to_ms, places }
    }

    /// Lets a rate leave out each sample that is so close to another one that it seems to come from
    /// a second sender.
    pub fn allow_thinning(&mut self) {
        let sure = self.places.iter().filter(|place| !place.may_be_hidden()).map(|place| place.t);
        let times = Vec::from_iter([self.start_ms].into_iter().chain(sure).chain([self.end_ms]));
        let longest_ms = times.array_windows().map(|[a, b]| b - a).max().unwrap_or(0);
        for at in 1..self.places.len() {
            self.places[at].may_be_absent |=
                4 * (self.places[at].t - self.places[at - 1].t) <= longest_ms;
        }
    }

    /// The possible results of a function; `None` if it surely has none.
    pub fn bound(&self, function: Function) -> Option<Bound> {
        match function {
            Function::Newest => self.newest(),
            Function::CountOverTime => self.count(),
            Function::MaxOverTime => self.max(),
            Function::Rate => self.increases((self.end_ms - self.start_ms) as f64 / 1e3),
            Function::Increase => self.increases(1.0),
            Function::DeltaIncrease => self.sum(),
        }
    }

    /// Goes back in time until there is surely a sample.
    fn newest(&self) -> Option<Bound> {
        let mut values = Vec::new();
        let mut may_be_absent = false;
        for place in self.places.iter().rev() {
            values.extend(&place.values);
            may_be_absent |= place.may_be_stale;
            if !place.may_be_absent {
                return Bound::of(&values, may_be_absent);
            }
        }
        Bound::of(&values, true)
    }

    fn count(&self) -> Option<Bound> {
        let sure = self.places.iter().filter(|place| !place.may_be_hidden()).count();
        let possible = self.places.iter().filter(|place| !place.values.is_empty()).count();
        let low = sure.max(1) as f64;
        Bound::of(&[low, possible as f64], sure == 0).filter(|_| possible > 0)
    }

    fn sum(&self) -> Option<Bound> {
        let places = self.places.iter();
        places.filter_map(|p| Bound::of(&p.values, p.may_be_hidden())).reduce(Bound::plus)
    }

    fn max(&self) -> Option<Bound> {
        let sure = self.places.iter().filter(|place| !place.may_be_hidden());
        let sure =
            sure.filter_map(|place| place.values.iter().copied().reduce(f64::min)).reduce(f64::max);
        let all = Bound::of(
            &self.places.iter().flat_map(|p| p.values.clone()).collect::<Vec<_>>(),
            true,
        )?;
        Some(Bound { may_be_absent: sure.is_none(), low: sure.unwrap_or(all.low), ..all })
    }

    /// The increases for all combinations of possible samples, each divided by `divisor`.
    fn increases(&self, divisor: f64) -> Option<Bound> {
        let possible = self.places.iter().filter(|place| !place.values.is_empty()).count();
        if possible < 2 {
            return None;
        }
        let sure = self.places.iter().filter(|place| !place.may_be_hidden()).count();
        let worlds = self.places.iter().try_fold(1usize, |n, place| n.checked_mul(place.worlds()));
        let Some(worlds) = worlds.filter(|worlds| *worlds <= WORLDS_MAX) else {
            let low = f64::NEG_INFINITY;
            let high = f64::INFINITY;
            return Some(Bound { may_be_absent: sure < 2, low, high, slack: 0.0 });
        };
        let start_ms = self.start_ms;
        let end_ms = self.end_ms;
        let found: Vec<_> =
            (0..worlds).map(|world| increase(&self.world(world), start_ms, end_ms)).collect();
        let values: Vec<f64> = found.iter().flatten().map(|value| value / divisor).collect();
        let bound = Bound::of(&values, found.iter().any(Option::is_none))?;
        Some(Bound { slack: slack_of(bound.low).max(slack_of(bound.high)), ..bound })
    }

    /// One combination of possible samples.
    fn world(&self, mut number: usize) -> Vec<(i64, f64)> {
        let mut samples = Vec::new();
        for place in &self.places {
            let choice = number % place.worlds();
            number /= place.worlds();
            samples.extend(place.values.get(choice).map(|value| (place.t, *value)));
        }
        samples
    }
}

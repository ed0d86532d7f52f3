//! How much a counter grew in a window, as Prometheus 3 extrapolates it.

/// The increase of a counter over a window, corrected for resets; `None` with fewer than two
/// samples.
///
/// It is extrapolated to an end of the window if a sample is near, else by half the mean distance
/// of samples, and never to before the counter was zero.
pub fn increase(samples: &[(i64, f64)], start_ms: i64, end_ms: i64) -> Option<f64> {
    let [(first_ms, first), .., (last_ms, last)] = samples else { return None };
    let resets = samples.windows(2).filter(|two| two[1].1 < two[0].1).map(|two| two[0].1);
    let grown = last - first + resets.sum::<f64>();
    let covered = seconds(last_ms - first_ms);
    let distance = covered / (samples.len() - 1) as f64;
    let mut before = extrapolated(first_ms - start_ms, distance);
    if grown > 0.0 && *first >= 0.0 {
        before = before.min(covered * (first / grown));
    }
    let after = extrapolated(end_ms - last_ms, distance);
    Some(grown * ((covered + before + after) / covered))
}

/// How much of the gap between a sample and the end of the window is extrapolated.
fn extrapolated(gap_ms: i64, distance: f64) -> f64 {
    let gap = seconds(gap_ms);
    if gap >= distance * 1.1 { distance / 2.0 } else { gap }
}

/// Prometheus computes in seconds, and their rounding decides a gap of exactly 1.1 distances.
fn seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_examples_of_prometheus_hold() {
        // A counter that grows by 10 every 10 s, with 5 samples over the whole window of 50 s.
        let steady: Vec<_> = (1..=5).map(|i| (i * 10_000, 100.0 + 10.0 * i as f64)).collect();
        assert_eq!(increase(&steady, 0, 50_000), Some(50.0));
        // Far from the start it is extrapolated by half a distance.
        assert_eq!(increase(&steady, -30_000, 50_000), Some(45.0));
        // It is not extrapolated to before zero.
        let young = [(10_000, 1.0), (20_000, 11.0)];
        assert_eq!(increase(&young, 0, 20_000), Some(11.0));
        let reset = [(10_000, 100.0), (20_000, 5.0)];
        assert_eq!(increase(&reset, 10_000, 20_000), Some(5.0));
        assert_eq!(increase(&steady[..1], 0, 50_000), None);
    }

    #[test]
    fn a_gap_at_the_threshold_is_rounded_as_in_prometheus() {
        let rounded = |samples: &[_], end_ms| increase(samples, 0, end_ms).map(f64::round);
        // Both gaps are exactly 1.1 distances. The first counts as near, the second as far.
        assert_eq!(rounded(&[(11, 100.0), (21, 110.0)], 21), Some(21.0));
        let far = [(55, 100.0), (105, 110.0), (155, 120.0), (205, 130.0)];
        assert_eq!(rounded(&far, 205), Some(35.0));
    }
}

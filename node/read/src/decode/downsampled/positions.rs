//! Steps through the values of a copy window by window, or through many regular windows at once.

use super::DecodedCopy;
use super::windows::{ShareExtent, WindowShare};

/// Points at the next unread value of a copy.
pub(super) struct WindowCursor<'s> {
    pub(super) source: &'s DecodedCopy,
    pub(super) number: usize,
    window_ms: i64,
    pub(super) at: usize,
    /// The window of the value `at`; `None` after the last value.
    pub(super) window: Option<i64>,
    /// The index of the first entry of `source.counts` in or after that window.
    counted: usize,
}

impl<'s> WindowCursor<'s> {
    pub(super) fn new(number: usize, source: &'s DecodedCopy, window_ms: i64) -> WindowCursor<'s> {
        let mut position =
            WindowCursor { source, number, window_ms, at: 0, window: None, counted: 0 };
        position.advance(0);
        position
    }

    pub(super) fn advance(&mut self, values: usize) {
        self.at += values;
        let time_ms = self.source.values.timestamps.get(self.at);
        self.window = time_ms.map(|time_ms| time_ms.div_euclid(self.window_ms));
        let start_ms = self.start_ms(0);
        let counts = &self.source.counts;
        // Fast path: each value usually has exactly one count.
        if counts.get(self.counted + values.saturating_sub(1)).is_some_and(|it| it.0 < start_ms) {
            self.counted += values;
        }
        self.counted += counts[self.counted..].iter().take_while(|it| it.0 < start_ms).count();
    }

    /// The start of the window that is `later` windows after the current one.
    fn start_ms(&self, later: usize) -> i64 {
        let window = self.window.unwrap_or(i64::MAX).saturating_add(later as i64);
        window.saturating_mul(self.window_ms)
    }

    /// Consumes the values of the next `windows` windows. More than one requires raw floats.
    pub(super) fn take(&mut self, windows: usize) -> WindowShare {
        let end_ms = self.start_ms(windows);
        let later = &self.source.values.timestamps[self.at + 1..];
        let length = 1 + later.iter().take_while(|time_ms| **time_ms < end_ms).count();
        let counts = self.source.counts[self.counted..].iter().take_while(|it| it.0 < end_ms);
        let share = WindowShare {
            window: self.window.unwrap_or_default(),
            source: self.number,
            values: self.at..self.at + length,
            count: counts.map(|it| it.1).sum::<f64>() as u64,
            extent: if windows == 1 { ShareExtent::Window } else { ShareExtent::Raw },
        };
        self.advance(length);
        share
    }

    pub(super) fn has_raw_floats(&self) -> bool {
        self.source.resolution_ms == 0 && self.source.values.histograms.is_empty()
    }

    /// How many of the next windows are [`ShareExtent::Regular`].
    pub(super) fn regular_windows(&self, windows_max: usize) -> usize {
        let DecodedCopy { values, counts, .. } = self.source;
        if !values.histograms.is_empty() {
            return 0;
        }
        let resolutions_ms = values.resolutions_ms.get(self.at..).unwrap_or_default();
        let all = values.timestamps[self.at..].iter().zip(resolutions_ms);
        let mut end_ms = self.start_ms(0).saturating_sub(1);
        let regular = all.zip(&counts[self.counted..]).take(windows_max).take_while(|it| {
            let ((time_ms, resolution_ms), (counted_ms, _)) = *it;
            end_ms = end_ms.wrapping_add(self.window_ms);
            *time_ms == end_ms && *counted_ms == end_ms && *resolution_ms == self.window_ms
        });
        regular.count()
    }

    /// The number of raw samples in the regular window at offset `later` from the current one.
    #[inline]
    pub(super) fn count(&self, later: usize) -> f64 {
        self.source.counts[self.counted + later].1
    }

    pub(super) fn regular_share(&self, later: std::ops::Range<usize>) -> WindowShare {
        WindowShare {
            window: self.window.unwrap_or_default() + later.start as i64,
            source: self.number,
            values: self.at + later.start..self.at + later.end,
            count: self.count(later.start) as u64,
            extent: ShareExtent::Regular { first_count: self.counted + later.start },
        }
    }
}

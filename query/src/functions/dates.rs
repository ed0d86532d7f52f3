//! Dates in UTC from Unix seconds, by the proleptic Gregorian calendar.

use chrono::{Datelike, NaiveDate};

const DAY_SECONDS: i64 = 86_400;
/// The calendar repeats after an era.
const ERA_DAYS: i64 = 146_097;
const ERA_YEARS: i64 = 400;

/// The same date in the era from 1970 on: a sample's value may be far beyond the years of chrono.
fn date_in_era(days: i64) -> NaiveDate {
    NaiveDate::from_epoch_days(days.rem_euclid(ERA_DAYS) as i32).expect("it is before 2370")
}

/// Year, month (1 to 12) and day (1 to 31) of a day since 1970-01-01.
fn civil(days: i64) -> (i64, u32, u32) {
    let date = date_in_era(days);
    (i64::from(date.year()) + days.div_euclid(ERA_DAYS) * ERA_YEARS, date.month(), date.day())
}

/// A time in the format of RFC 3339.
pub fn rfc3339(seconds: i64) -> String {
    let (year, month, day) = civil(seconds.div_euclid(DAY_SECONDS));
    let second = seconds.rem_euclid(DAY_SECONDS);
    let hour = second / 3_600;
    let minute = second / 60 % 60;
    let second = second % 60;
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}

/// Days since the epoch. The cast saturates.
fn days(seconds: f64) -> i64 {
    (seconds.floor() as i64).div_euclid(DAY_SECONDS)
}

fn second_of_day(seconds: f64) -> i64 {
    (seconds.floor() as i64).rem_euclid(DAY_SECONDS)
}

pub(super) fn minute(seconds: f64) -> f64 {
    (second_of_day(seconds) / 60 % 60) as f64
}

pub(super) fn hour(seconds: f64) -> f64 {
    (second_of_day(seconds) / 3600) as f64
}

pub(super) fn day_of_week(seconds: f64) -> f64 {
    (days(seconds) + 4).rem_euclid(7) as f64
}

pub(super) fn day_of_month(seconds: f64) -> f64 {
    civil(days(seconds)).2 as f64
}

pub(super) fn day_of_year(seconds: f64) -> f64 {
    date_in_era(days(seconds)).ordinal().into()
}

pub(super) fn days_in_month(seconds: f64) -> f64 {
    date_in_era(days(seconds)).num_days_in_month().into()
}

pub(super) fn month(seconds: f64) -> f64 {
    civil(days(seconds)).1 as f64
}

pub(super) fn year(seconds: f64) -> f64 {
    civil(days(seconds)).0 as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_around_leap_days_and_before_the_epoch() {
        for (seconds, y, m, d) in [
            (1_456_790_399.0, 2016, 2, 29),
            (1_456_790_400.0, 2016, 3, 1),
            (951_782_400.0, 2000, 2, 29),
            (-1.0, 1969, 12, 31),
            (0.0, 1970, 1, 1),
            (1e15, 31_690_708, 7, 5),
        ] {
            assert_eq!(civil(days(seconds)), (y, m, d), "{seconds}");
        }
        assert_eq!(day_of_year(1_483_191_420.0), 366.0);
        assert_eq!(hour(-1.0), 23.0);
        assert_eq!((minute(-0.5), minute(-60.5), hour(-0.5)), (59.0, 58.0, 23.0));
        assert_eq!(day_of_week(0.0), 4.0);
    }

    #[test]
    fn no_number_panics() {
        for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, f64::MAX, f64::MIN] {
            for part in [minute, hour, day_of_week, day_of_month, day_of_year, year] {
                assert!(part(value).is_finite());
            }
        }
    }
}

//! The calendar in UTC, and Go's layouts, which show how to write 2006-01-02 15:04:05.

use chrono::{DateTime, Datelike, NaiveDate, Timelike};

use super::SECOND_NS;

pub(super) const DAY_NS: i64 = 86_400 * SECOND_NS;
const MONTHS: &str =
    "January February March April May June July August September October November December";
const WEEKDAYS: &str = "Sunday Monday Tuesday Wednesday Thursday Friday Saturday";
/// Of two with the same beginning, the longer one comes first.
const OFFSETS: [&str; 5] = ["070000", "07:00:00", "0700", "07:00", "07"];

/// A time as the calendar and the clock show it.
pub(super) struct Civil {
    pub year: i64,
    pub month: i64,
    pub day: i64,
    pub year_day: i64,
    /// 0 is Sunday.
    pub weekday: i64,
    pub hour: i64,
    pub minute: i64,
    pub second: i64,
    pub nanosecond: i64,
}

pub(super) fn month_name(month: i64) -> &'static str {
    MONTHS.split(' ').nth(month as usize - 1).unwrap_or_default()
}

pub(super) fn weekday_name(weekday: i64) -> &'static str {
    WEEKDAYS.split(' ').nth(weekday as usize).unwrap_or_default()
}

/// Days from 1970 to the first of a month. Months beyond 1 to 12 are those of other years.
pub(super) fn days_until(year: i64, month: i64) -> Option<i64> {
    let months = year * 12 + month - 1;
    let year = months.div_euclid(12).try_into().ok()?;
    let first = NaiveDate::from_ymd_opt(year, months.rem_euclid(12) as u32 + 1, 1)?;
    Some(first.to_epoch_days().into())
}

impl Civil {
    pub(super) fn of(time_ns: i64) -> Civil {
        let time = DateTime::from_timestamp_nanos(time_ns);
        Civil {
            year: time.year().into(),
            month: time.month().into(),
            day: time.day().into(),
            year_day: time.ordinal().into(),
            weekday: time.weekday().num_days_from_sunday().into(),
            hour: time.hour().into(),
            minute: time.minute().into(),
            second: time.second().into(),
            nanosecond: time_ns.rem_euclid(SECOND_NS),
        }
    }

    pub(super) fn format(&self, mut layout: &str) -> String {
        let mut out = String::new();
        while let Some(first) = layout.chars().next() {
            let element = self.fraction(layout).or_else(|| offset(layout));
            let element = element.or_else(|| self.element(layout));
            let (length, text) = element.unwrap_or_else(|| (first.len_utf8(), first.to_string()));
            out.push_str(&text);
            layout = &layout[length..];
        }
        out
    }

    /// The length of the element at the start of a layout, and its text.
    fn element(&self, layout: &str) -> Option<(usize, String)> {
        let hour_of_twelve = (self.hour + 11) % 12 + 1;
        // "Janet" and "Month" are ordinary words.
        let is_word = layout.as_bytes().get(3).is_some_and(u8::is_ascii_lowercase);
        Some(match layout.as_bytes() {
            _ if layout.starts_with("January") => (7, month_name(self.month).to_owned()),
            _ if layout.starts_with("Monday") => (6, weekday_name(self.weekday).to_owned()),
            [b'J', b'a', b'n', ..] if !is_word => (3, month_name(self.month)[..3].to_owned()),
            [b'M', b'o', b'n', ..] if !is_word => (3, weekday_name(self.weekday)[..3].to_owned()),
            [b'M', b'S', b'T', ..] => (3, "UTC".to_owned()),
            [b'P', b'M', ..] => (2, if self.hour < 12 { "AM" } else { "PM" }.to_owned()),
            [b'p', b'm', ..] => (2, if self.hour < 12 { "am" } else { "pm" }.to_owned()),
            _ if layout.starts_with("2006") => (4, self.year.to_string()),
            _ if layout.starts_with("_2006") => return None,
            [b'_', b'_', b'2', ..] => (3, format!("{:3}", self.year_day)),
            [b'0', b'0', b'2', ..] => (3, format!("{:03}", self.year_day)),
            [b'_', b'2', ..] => (2, format!("{:2}", self.day)),
            [b'1', b'5', ..] => (2, format!("{:02}", self.hour)),
            [b'0', b'6', ..] => (2, format!("{:02}", self.year % 100)),
            [b'0', digit @ b'1'..=b'5', ..] | [digit @ b'1'..=b'5', ..] => {
                let numbers = [self.month, self.day, hour_of_twelve, self.minute, self.second];
                let width = 1 + usize::from(layout.starts_with('0'));
                (width, format!("{:0width$}", numbers[usize::from(digit - b'1')]))
            }
            _ => return None,
        })
    }

    /// `.000` keeps trailing zeros, and `.999` drops them.
    fn fraction(&self, layout: &str) -> Option<(usize, String)> {
        let digits = layout.strip_prefix(['.', ','])?;
        let digit = digits.chars().next().filter(|digit| ['0', '9'].contains(digit))?;
        let after = digits.trim_start_matches(digit);
        if after.starts_with(|next: char| next.is_ascii_digit()) {
            return None;
        }
        let length = layout.len() - after.len();
        let all = format!("{}{:09}", &layout[..1], self.nanosecond);
        let text = &all[..length.min(all.len())];
        let trimmed = text.trim_end_matches('0').trim_end_matches(['.', ',']);
        Some((length, if digit == '9' { trimmed } else { text }.to_owned()))
    }
}

fn offset(layout: &str) -> Option<(usize, String)> {
    let rest = layout.strip_prefix(['-', 'Z'])?;
    let form = OFFSETS.iter().find(|form| rest.starts_with(**form))?;
    let numeric = format!("+{}", form.replace('7', "0"));
    Some((1 + form.len(), if layout.starts_with('Z') { "Z".to_owned() } else { numeric }))
}

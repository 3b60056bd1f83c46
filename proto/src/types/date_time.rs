//! Dates and times of day, in UTC, which names contain in place of FILETIME.

use super::FileTime;

/// Units of FILETIME in a second.
const TICKS: u64 = 10_000_000;
const DAY_SECONDS: u64 = 86_400;
/// First year of FILETIME, with which a period of the calendar begins, too.
const FIRST_YEAR: u64 = 1601;
/// Years and days after which the calendar repeats itself.
const PERIOD: (u64, u64) = (400, 146_097);

/// A date with a time of day, to the second.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DateTime {
    pub year: u64,
    /// From 1 on, like the day.
    pub month: u64,
    pub day: u64,
    pub hour: u64,
    pub minute: u64,
    pub second: u64,
}

impl DateTime {
    /// Converts to FILETIME. `None` if there is no such second, or if it is out of range.
    pub fn to_file_time(self) -> Option<FileTime> {
        let is_there = (FIRST_YEAR..=9999).contains(&self.year)
            && (1..=12).contains(&self.month)
            && (1..=days_of_month(self.year, self.month)).contains(&self.day)
            && self.hour < 24
            && self.minute < 60
            && self.second < 60;
        if !is_there {
            return None;
        }
        let periods = (self.year - FIRST_YEAR) / PERIOD.0;
        let years = FIRST_YEAR + periods * PERIOD.0..self.year;
        let days = periods * PERIOD.1
            + years.map(days_of_year).sum::<u64>()
            + (1..self.month).map(|month| days_of_month(self.year, month)).sum::<u64>()
            + self.day
            - 1;
        let seconds = days * DAY_SECONDS + self.hour * 3600 + self.minute * 60 + self.second;
        Some(FileTime(seconds * TICKS))
    }

    /// The date and time of day of `at`.
    pub fn of(at: FileTime) -> DateTime {
        let seconds = at.0 / TICKS;
        let mut days = seconds / DAY_SECONDS;
        let mut year = FIRST_YEAR + days / PERIOD.1 * PERIOD.0;
        days %= PERIOD.1;
        while days >= days_of_year(year) {
            days -= days_of_year(year);
            year += 1;
        }
        let mut month = 1;
        while days >= days_of_month(year, month) {
            days -= days_of_month(year, month);
            month += 1;
        }
        let hour = seconds / 3600 % 24;
        let minute = seconds / 60 % 60;
        DateTime { year, month, day: days + 1, hour, minute, second: seconds % 60 }
    }
}

fn is_leap(year: u64) -> bool {
    year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400))
}

fn days_of_year(year: u64) -> u64 {
    365 + u64::from(is_leap(year))
}

fn days_of_month(year: u64, month: u64) -> u64 {
    match month {
        2 => 28 + u64::from(is_leap(year)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(year: u64, month: u64, day: u64) -> DateTime {
        DateTime { year, month, day, ..DateTime::default() }
    }

    #[test]
    fn dates_are_those_of_the_calendar() {
        let unix = |seconds| FileTime::from_unix(seconds, 0);
        let noon = DateTime { hour: 12, minute: 34, second: 56, ..at(2024, 2, 29) };
        for (date, time) in [
            (at(1601, 1, 1), FileTime(0)),
            (at(1970, 1, 1), unix(0)),
            (at(2000, 3, 1), unix(951_868_800)),
            (noon, unix(1_709_210_096)),
            (at(2100, 3, 1), unix(4_107_542_400)),
        ] {
            assert_eq!(date.to_file_time(), Some(time), "{date:?}");
            assert_eq!(DateTime::of(time), date);
        }
        for missing in [at(2023, 2, 29), at(1900, 2, 29), at(2024, 0, 1), at(2024, 4, 31)] {
            assert_eq!(missing.to_file_time(), None, "{missing:?}");
        }
        assert_eq!(DateTime { hour: 24, ..at(2024, 1, 1) }.to_file_time(), None);
        assert_eq!(at(1600, 12, 31).to_file_time(), None);
    }

    #[test]
    fn every_day_follows_the_one_before() {
        for day in 0..PERIOD.1 + 500 {
            let time = FileTime(day * DAY_SECONDS * TICKS);
            assert_eq!(DateTime::of(time).to_file_time(), Some(time), "day {day}");
        }
    }
}

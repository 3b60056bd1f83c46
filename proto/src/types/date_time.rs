//! Dates and times of day, in UTC, which names contain in place of FILETIME.

use time::{Date, Duration, Month, UtcDateTime};

use super::FileTime;

/// Units of FILETIME in a second.
const TICKS: u64 = 10_000_000;
/// Where FILETIME begins, in seconds since 1970.
const FIRST_SECOND: i64 = -11_644_473_600;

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
        let small = |field: u64| u8::try_from(field).ok();
        let month = Month::try_from(small(self.month)?).ok()?;
        let date =
            Date::from_calendar_date(self.year.try_into().ok()?, month, small(self.day)?).ok()?;
        let at = date.with_hms(small(self.hour)?, small(self.minute)?, small(self.second)?).ok()?;
        let seconds = u64::try_from(at.as_utc().unix_timestamp() - FIRST_SECOND).ok()?;
        Some(FileTime(seconds * TICKS))
    }

    /// The date and time of day of `at`, but at most the end of the year 9999.
    pub fn of(at: FileTime) -> DateTime {
        let seconds = FIRST_SECOND + (at.0 / TICKS).cast_signed();
        let at = UtcDateTime::UNIX_EPOCH.saturating_add(Duration::seconds(seconds));
        DateTime {
            year: at.year().unsigned_abs().into(),
            month: u8::from(at.month()).into(),
            day: at.day().into(),
            hour: at.hour().into(),
            minute: at.minute().into(),
            second: at.second().into(),
        }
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
    fn a_time_with_five_digits_in_its_year_is_the_last_one_with_four() {
        let last = DateTime { hour: 23, minute: 59, second: 59, ..at(9999, 12, 31) };
        assert_eq!(DateTime::of(FileTime(u64::MAX)), last);
        assert_eq!(at(10_000, 1, 1).to_file_time(), None);
    }
}

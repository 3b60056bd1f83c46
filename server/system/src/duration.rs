//! Durations as people write and read them.

use std::time::Duration;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// Parses one or more numbers with a unit each, such as `200ms`, `1.5s`, `2 min` or `1h30m`.
/// `None` if the text is no such duration, or not a whole number of nanoseconds.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut nanos = 0_u128;
    let mut rest = text.trim();
    loop {
        let (number, after_number) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let unit_length = after_number.find(is_numeric).unwrap_or(after_number.len());
        let (unit, after_unit) = after_number.split_at(unit_length);
        nanos = nanos.checked_add(multiply_exactly(number, nanos_per_unit(unit.trim())?)?)?;
        rest = after_unit;
        if rest.is_empty() {
            let seconds = u64::try_from(nanos / NANOS_PER_SECOND).ok()?;
            return Some(Duration::new(seconds, (nanos % NANOS_PER_SECOND) as u32));
        }
    }
}

fn nanos_per_unit(unit: &str) -> Option<u128> {
    Some(match unit {
        "ns" => 1,
        "us" | "µs" => 1_000,
        "ms" => 1_000_000,
        "s" => NANOS_PER_SECOND,
        "m" | "min" => 60 * NANOS_PER_SECOND,
        "h" => 3_600 * NANOS_PER_SECOND,
        _ => return None,
    })
}

/// Multiplies a decimal number without floating point, so that a recorded plan replays exactly.
fn multiply_exactly(number: &str, factor: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let product = format!("{whole}{fraction}").parse::<u128>().ok()?.checked_mul(factor)?;
    product.is_multiple_of(divisor).then_some(product / divisor)
}

/// Like [`parse_duration`], and takes a number without a unit for seconds.
pub fn parse_duration_or_seconds(text: &str) -> Option<Duration> {
    match text.parse::<f64>() {
        Ok(_) => parse_duration(&format!("{}s", text.trim_start_matches('+'))),
        Err(_) => parse_duration(text),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is no interval: write whole seconds or more, such as 15m, 1h or 7d")]
pub struct InvalidInterval(String);

/// Parses the interval of a schedule, which may also be whole days, and returns its seconds.
pub fn parse_interval(text: &str) -> Result<u64, InvalidInterval> {
    let seconds = match text.trim().strip_suffix('d') {
        Some(days) => days.parse::<u32>().ok().map(|days| u64::from(days) * 86_400),
        None => {
            parse_duration(text).filter(|time| time.subsec_nanos() == 0).map(|time| time.as_secs())
        }
    };
    seconds.filter(|seconds| *seconds > 0).ok_or_else(|| InvalidInterval(text.to_owned()))
}

/// The inverse of [`parse_interval`].
pub fn format_interval(seconds: u64) -> String {
    let units = [(86_400, "d"), (3_600, "h"), (60, "m")];
    let (factor, unit) =
        units.into_iter().find(|(factor, _)| seconds.is_multiple_of(*factor)).unwrap_or((1, "s"));
    format!("{}{unit}", seconds / factor)
}

/// Formats a duration, such as "34 seconds".
pub fn format_age(age: Duration) -> String {
    match age.as_secs() {
        1 => "1 second".to_owned(),
        seconds @ 0..120 => format!("{seconds} seconds"),
        seconds @ 120..7_200 => format!("{} minutes", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// A time with one or two decimals.
pub fn format_seconds(time: Duration) -> String {
    let seconds = time.as_secs_f64();
    if seconds < 1.0 { format!("{seconds:.2} s") } else { format!("{seconds:.1} s") }
}

/// A short duration, such as "3.9 ms".
pub fn format_millis(time: Duration) -> String {
    let value = time.as_secs_f64() * 1000.0;
    match value {
        short if short < 0.1 => format!("{short:.3} ms"),
        short if short < 10.0 => format!("{short:.1} ms"),
        long => format!("{long:.0} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_fractions_and_sums_are_read_exactly() {
        for (text, nanos) in [
            ("7ns", 7),
            ("1.5us", 1_500),
            ("2µs", 2_000),
            (" 200 ms ", 200_000_000),
            (".5s", 500_000_000),
            ("1.000000001s", 1_000_000_001),
            ("2 min", 120_000_000_000),
            ("1h1m30s", 3_690_000_000_000),
        ] {
            assert_eq!(parse_duration(text), Some(Duration::from_nanos(nanos)), "{text}");
        }
    }

    #[test]
    fn other_text_is_refused() {
        let too_long = "9999999999999999999h";
        for text in ["", "5", "s", ".s", "1x", "-1s", "1m30", "1.2.3s", "0.5ns", "1e3s", too_long] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn an_interval_has_a_unit_and_whole_seconds() {
        for text in ["90s", "15m", "36h", "7d"] {
            assert_eq!(format_interval(parse_interval(text).unwrap()), text);
        }
        for text in ["", "5", "0d", "1500ms", "-1d"] {
            assert!(parse_interval(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_age_has_one_large_unit() {
        let format = |seconds| format_age(Duration::from_secs(seconds));
        assert_eq!([format(1), format(34), format(600)], ["1 second", "34 seconds", "10 minutes"]);
        assert_eq!([format(7_300), format(200_000)], ["2 hours", "2 days"]);
    }

    #[test]
    fn short_times_have_few_digits() {
        assert_eq!(format_millis(Duration::from_micros(12)), "0.012 ms");
        assert_eq!(format_millis(Duration::from_micros(3_940)), "3.9 ms");
        assert_eq!(format_millis(Duration::from_millis(1_500)), "1500 ms");
    }
}

//! Durations as people write them in arguments and plan files.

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
}

//! Numbers of bytes, as people write and read them.

use bytesize::{ByteSize, GB, GIB, MB, MIB, TB, TIB};

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is no size: write 500GiB, or 2TB for powers of 1,000")]
pub struct InvalidSize(String);

/// Parses a number of bytes with its unit.
pub fn parse_size(text: &str) -> Result<u64, InvalidSize> {
    let size = text.trim().parse::<ByteSize>().map_err(|_| InvalidSize(text.to_owned()))?;
    Ok(size.0)
}

/// The inverse of [`parse_size`], which never rounds.
pub fn format_size(bytes: u64) -> String {
    let units = [(TIB, "TiB"), (TB, "TB"), (GIB, "GiB"), (GB, "GB"), (MIB, "MiB"), (MB, "MB")];
    let (factor, unit) =
        units.into_iter().find(|(factor, _)| bytes.is_multiple_of(*factor)).unwrap_or((1, ""));
    format!("{}{unit}", bytes / factor)
}

/// A rounded size for messages, such as "1.5 GiB".
pub fn format_bytes(size: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    let mut value = size as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    if value < 10.0 {
        format!("{value:.1} {}", UNITS[unit])
    } else {
        format!("{value:.0} {}", UNITS[unit])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_formatted_size_parses_to_the_same_number() {
        for text in ["500GiB", "2TB", "1536MiB", "1234567"] {
            assert_eq!(format_size(parse_size(text).unwrap()), text);
        }
    }

    #[test]
    fn sizes_in_messages_are_short() {
        assert_eq!(format_bytes(64 << 20), "64 MiB");
        assert_eq!(format_bytes(3 << 29), "1.5 GiB");
        assert_eq!(format_bytes(512), "0.5 KiB");
    }
}

//! The complete copies in a directory of the other site, their names, and which of them are kept.
//!
//! Names and ages follow that site's clock, so a sender cannot displace older copies by sending many, or by a wrong time.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use holdfast_host::certificates::format_date;
use holdfast_system::files::entry_names;

/// The entries of a copy's directory.
pub const FILES: &str = "files";
pub const MANIFEST_FILE: &str = "manifest.json";
pub const SETTINGS_FILE: &str = "settings.toml.age";

/// Every copy is kept for so long.
const RECENT: Duration = Duration::from_secs(48 * 60 * 60);
const NAME_PATTERN: &str = "0000-00-00_00.00.00";
const DATE_LENGTH: usize = 10;

/// The name of a copy, such as `2026-12-24_18.00.00`, in UTC. Names sort by their time.
pub fn copy_name(time: Duration) -> String {
    let second = time.as_secs() % 86_400;
    format!("{}_{:02}.{:02}.{:02}", format_date(time), second / 3600, second / 60 % 60, second % 60)
}

pub fn is_copy_name(name: &str) -> bool {
    let fits = |(found, wanted): (u8, u8)| {
        if wanted == b'0' { found.is_ascii_digit() } else { found == wanted }
    };
    name.len() == NAME_PATTERN.len() && name.bytes().zip(NAME_PATTERN.bytes()).all(fits)
}

/// The copies to delete from the sorted `names`. The newest and the recent ones stay, and the first one of each of the latest
/// `keep_days` days that have a copy. Days without one do not count, so that a cluster that was away loses nothing by returning.
pub fn expired(names: &[String], keep_days: usize, now: Duration) -> Vec<&String> {
    let mut first_of_day = BTreeMap::new();
    for name in names {
        first_of_day.entry(&name[..DATE_LENGTH]).or_insert(name);
    }
    let daily: Vec<&String> = first_of_day.into_values().rev().take(keep_days).collect();
    let recent_from = copy_name(now.saturating_sub(RECENT));
    let is_kept =
        |name: &String| Some(name) == names.last() || *name >= recent_from || daily.contains(&name);
    names.iter().filter(|name| !is_kept(name)).collect()
}

/// Leaves out names that are not UTF-8, which no backup has made.
pub fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let names = entry_names(directory, &|_| false)?;
    Ok(names.into_iter().filter_map(|name| name.into_string().ok()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(day: u64, hour: u64) -> Duration {
        Duration::from_secs(((20_000 + day) * 24 + hour) * 3600)
    }

    fn kept(times: &[Duration], keep_days: usize, now: Duration) -> Vec<Duration> {
        let names: Vec<String> = times.iter().copied().map(copy_name).collect();
        let expired = expired(&names, keep_days, now);
        times.iter().copied().filter(|time| !expired.contains(&&copy_name(*time))).collect()
    }

    #[test]
    fn names_are_recognized() {
        assert_eq!(copy_name(at(0, 18)), "2024-10-04_18.00.00");
        assert!(is_copy_name(&copy_name(at(0, 0))));
        assert!(!is_copy_name("2024-10-04_18.00.0x") && !is_copy_name("parts"));
    }

    #[test]
    fn older_copies_are_thinned_to_one_a_day() {
        let times =
            [at(0, 1), at(1, 1), at(1, 2), at(2, 1), at(2, 2), at(5, 1), at(5, 2), at(5, 3)];
        assert_eq!(kept(&times, 3, at(5, 3)), [at(1, 1), at(2, 1), at(5, 1), at(5, 2), at(5, 3)]);
    }

    #[test]
    fn neither_a_flood_of_copies_nor_a_long_absence_displaces_more_than_one_day() {
        let earlier = [at(0, 1), at(1, 1), at(2, 1)];
        let flood = (0..24).map(|hour| at(400, hour));
        let times: Vec<Duration> = earlier.into_iter().chain(flood).collect();
        assert_eq!(kept(&times, 3, at(400, 23)), times[1..]);
        assert_eq!(kept(&earlier, 3, at(9000, 0)), earlier);
    }
}

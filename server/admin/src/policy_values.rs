//! Sizes, networks, intervals and privileges as administrators write them, on the command line and in settings files.

use std::net::IpAddr;

use bytesize::ByteSize;
use holdfast_proto::types::Privileges;
use ipnet::IpNet;

/// For a share on storage without quotas.
pub const UNENFORCED_LIMIT_WARNING: &str = "clients see the size limit, but it is NOT enforced: that takes CephFS, btrfs, or XFS with the mount option prjquota, where `holdfast share set --size-limit` as root sets the quota";

/// A text that is not the value of a setting.
#[derive(Debug, thiserror::Error)]
pub enum InvalidValue {
    #[error("{0:?} is no size: write 500GiB, or 2TB for powers of 1,000")]
    Size(String),
    #[error("{0:?} is no network: write 192.0.2.0/24, 2001:db8::/32 or one address")]
    Network(String),
    #[error("{0:?} is no interval: write whole seconds or more, such as 15m, 1h or 7d")]
    Interval(String),
    #[error(
        "{0:?} is no privilege: write backup, restore, security, manage-volume or backup-operator"
    )]
    Privilege(String),
    #[error(
        "{written:?} would be one pattern. For several, write {parts:?} in a file, and '{}' in a command. In one name, ? stands for \
         any character",
        parts.join(",")
    )]
    PatternList { written: String, parts: Vec<String> },
}

/// Parses a number of bytes with its unit.
pub fn parse_size(text: &str) -> Result<u64, InvalidValue> {
    text.trim()
        .parse::<ByteSize>()
        .map(|size| size.0)
        .map_err(|_| InvalidValue::Size(text.to_owned()))
}

/// The inverse of [`parse_size`], which never rounds.
pub fn format_size(bytes: u64) -> String {
    use bytesize::{GB, GIB, MB, MIB, TB, TIB};
    let units = [(TIB, "TiB"), (TB, "TB"), (GIB, "GiB"), (GB, "GB"), (MIB, "MiB"), (MB, "MB")];
    let (factor, unit) =
        units.into_iter().find(|(factor, _)| bytes.is_multiple_of(*factor)).unwrap_or((1, ""));
    format!("{}{unit}", bytes / factor)
}

/// Parses CIDR notation, or a single address.
pub fn parse_network(text: &str) -> Result<IpNet, InvalidValue> {
    let text = text.trim();
    let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok();
    // Clients' addresses are compared as IPv4, so a network of IPv4-mapped addresses would match nobody.
    let network = network.filter(|network| network.addr() == network.addr().to_canonical());
    network.map(|network| network.trunc()).ok_or_else(|| InvalidValue::Network(text.to_owned()))
}

/// Refuses a pattern for names that looks like a list of several, because it would match none of those names.
pub fn check_single_pattern(pattern: &str) -> Result<(), InvalidValue> {
    let split = |separators: &[char]| -> Vec<String> {
        let parts = pattern.split(separators).map(str::trim).filter(|part| !part.is_empty());
        parts.map(str::to_owned).collect()
    };
    let punctuated = split(&[',', ';', '|']);
    let words = split(&[',', ';', '|', ' ']);
    // Single patterns may have these characters, too, as `*,v` and `Copy of *` do.
    let parts = if words.len() > 1 && words.iter().all(|word| word.starts_with("*.")) {
        words
    } else if punctuated.iter().filter(|part| part.contains(['*', '.'])).count() > 1
        || [", ", "; "].iter().any(|separator| pattern.contains(separator))
    {
        punctuated
    } else {
        return Ok(());
    };
    Err(InvalidValue::PatternList { written: pattern.to_owned(), parts })
}

/// Parses the interval of a schedule, and returns its seconds.
pub fn parse_interval(text: &str) -> Result<u64, InvalidValue> {
    let seconds = match text.trim().strip_suffix('d') {
        Some(days) => days.parse::<u32>().ok().map(|days| u64::from(days) * 86_400),
        None => holdfast_system::duration::parse_duration(text)
            .filter(|it| it.subsec_nanos() == 0)
            .map(|it| it.as_secs()),
    };
    seconds.filter(|seconds| *seconds > 0).ok_or_else(|| InvalidValue::Interval(text.to_owned()))
}

/// The inverse of [`parse_interval`].
pub fn format_interval(seconds: u64) -> String {
    let units = [(86_400, "d"), (3_600, "h"), (60, "m")];
    let (factor, unit) =
        units.into_iter().find(|(factor, _)| seconds.is_multiple_of(*factor)).unwrap_or((1, "s"));
    format!("{}{unit}", seconds / factor)
}

pub(crate) fn parse_privileges(names: &[String]) -> Result<Privileges, InvalidValue> {
    names.iter().try_fold(Privileges::NONE, |all, name| {
        Ok(all
            | Privileges::from_name(name).ok_or_else(|| InvalidValue::Privilege(name.clone()))?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn a_list_in_one_pattern_is_refused_with_its_right_spelling() {
        for list in ["*.exe, *.bat", "*.exe,*.bat", "*.exe;*.bat", "*.exe *.bat", "*.exe | *.bat"] {
            let message = check_single_pattern(list).unwrap_err().to_string();
            assert!(message.contains(r#"["*.exe", "*.bat"] in a file"#), "{message}");
        }
        for list in ["Thumbs.db,desktop.ini", "core, tmp"] {
            assert!(check_single_pattern(list).is_err(), "{list}");
        }
        for pattern in ["*.exe", "*,v", "Copy of *.doc", "Network Trash Folder", "a?b", "* - *.tmp"]
        {
            assert!(check_single_pattern(pattern).is_ok(), "{pattern}");
        }
    }

    #[test]
    fn a_formatted_size_parses_to_the_same_number() {
        for text in ["500GiB", "2TB", "1536MiB", "1234567"] {
            assert_eq!(format_size(parse_size(text).unwrap()), text);
        }
    }
}

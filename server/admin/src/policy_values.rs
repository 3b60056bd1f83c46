//! Networks, patterns and privileges as administrators write them, on the command line and in settings files.

use std::net::IpAddr;

use holdfast_proto::types::Privileges;
use ipnet::IpNet;

/// A text that is not the value of a setting.
#[derive(Debug, thiserror::Error)]
pub enum InvalidValue {
    #[error("{0:?} is no network: write 192.0.2.0/24, 2001:db8::/32 or one address")]
    Network(String),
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
}

//! Parsers for the values of arguments, in the forms that people write: `90s`, `node2`, `yes`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use anyhow::anyhow;
use holdfast_cluster::peer_address::PeerAddress;
use holdfast_proto::types::Guid;
use holdfast_system::duration::parse_duration_or_seconds;

/// Valid range of the time for which a persistent handle waits for its client, in seconds.
const CA_TIMEOUT_SECONDS: RangeInclusive<u64> = 1..=300;

/// Parses a time in seconds: `60`, `90s`, `5m`, `1h` or `1m30s`.
pub fn parse_seconds(text: &str) -> anyhow::Result<u64> {
    let parsed = parse_duration_or_seconds(text)
        .filter(|time| time.subsec_nanos() == 0)
        .map(|time| time.as_secs());
    parsed.ok_or_else(|| anyhow!("write seconds, such as 60, or a time such as 90s, 5m or 1h"))
}

/// Parses the time for which a persistent handle waits for its client. Returns seconds.
pub fn parse_ca_timeout(text: &str) -> anyhow::Result<u64> {
    let shortest = CA_TIMEOUT_SECONDS.start();
    let longest = CA_TIMEOUT_SECONDS.end();
    let timeout = parse_seconds(text)?;
    match CA_TIMEOUT_SECONDS.contains(&timeout) {
        true => Ok(timeout),
        false => Err(anyhow!("write a time from {shortest} to {longest} seconds")),
    }
}

/// Parses the number of a node: `2` or `node2`.
pub fn parse_node_id(text: &str) -> anyhow::Result<u64> {
    let number = text.strip_prefix("node").unwrap_or(text);
    number.parse().map_err(|_| {
        anyhow!("write the number of a node, such as 2; `holdfast status` lists the nodes")
    })
}

/// Parses the number of a node that is to get a certificate.
pub fn parse_new_node_id(text: &str) -> anyhow::Result<u64> {
    parse_node_id(text).ok().filter(|number| (1..=u64::from(u16::MAX)).contains(number)).ok_or_else(
        || {
            anyhow!(
                "write a number from 1 to {}: node.id in the node's configuration file",
                u16::MAX
            )
        },
    )
}

/// Parses the address at which other nodes reach a node.
pub fn parse_node_address(text: &str) -> anyhow::Result<PeerAddress> {
    text.parse().map_err(|_| {
        anyhow!(
            "write an IP address or DNS name with its port, such as 192.0.2.4:14451: cluster.listen \
             in the configuration file of the node"
        )
    })
}

/// Parses a floating address.
pub fn parse_floating_address(text: &str) -> anyhow::Result<String> {
    match (text.parse::<IpAddr>(), text.split_once('/')) {
        (Ok(_), _) => Ok(text.to_owned()),
        (Err(_), Some((address, _))) if address.parse::<IpAddr>().is_ok() => {
            Err(anyhow!("leave out the prefix length, and write {address}"))
        }
        _ => Err(anyhow!("write an IP address, such as 192.0.2.10; names are not looked up")),
    }
}

/// Parses the number of a session.
pub fn parse_session_id(text: &str) -> anyhow::Result<u64> {
    text.parse().map_err(|_| {
        anyhow!(
            "write the number of a session; `holdfast session list` shows them with their users"
        )
    })
}

/// Parses the number of a volume.
pub fn parse_volume_id(text: &str) -> anyhow::Result<u64> {
    text.parse().map_err(|_| {
anyhow!("write the number of the volume, such as 1: its id in the configuration file of the node")
})
}

/// Parses a value that is on or off.
pub fn parse_yes_or_no(text: &str) -> anyhow::Result<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => Ok(true),
        "false" | "no" | "off" => Ok(false),
        _ => Err(anyhow!("write yes or no")),
    }
}

/// Parses the number of days until a certificate expires.
pub fn parse_days(text: &str) -> anyhow::Result<u32> {
    let parsed = text.strip_suffix('d').unwrap_or(text).parse::<u32>().ok();
    parsed
        .filter(|days| (1..=36_500).contains(days))
        .ok_or_else(|| anyhow!("write a number of days from 1 to 36500"))
}

/// Parses the number of hours for which a token is valid.
pub fn parse_hours(text: &str) -> anyhow::Result<u32> {
    let parsed = text.strip_suffix('h').unwrap_or(text).parse::<u32>().ok();
    parsed
        .filter(|hours| (1..=720).contains(hours))
        .ok_or_else(|| anyhow!("write a number of hours from 1 to 720"))
}

pub fn parse_cluster_id(text: &str) -> anyhow::Result<Guid> {
    text.parse().map_err(|_| {
        anyhow!("not a cluster's id; it looks like 01234567-89ab-4cde-8f01-23456789abcd")
    })
}

/// Checks a cluster's name. The part before the first dot is the NetBIOS name, and the whole is the
/// DNS name.
pub fn parse_cluster_name(text: &str) -> anyhow::Result<String> {
    let label_fits = |label: &str, length_max: usize| {
        let letter = |c: char| c.is_ascii_alphanumeric() || c == '-';
        !label.is_empty() && label.len() <= length_max && label.chars().all(letter)
    };
    let mut labels = text.split('.');
    let netbios_fits = labels.next().is_some_and(|label| label_fits(label, 15));
    if netbios_fits && labels.all(|label| label_fits(label, 63)) && text.len() <= 255 {
        return Ok(text.to_owned());
    }
    Err(anyhow!(
        "a name has letters, digits and hyphens, and dots between its parts, of which the first \
         has at most 15 characters"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_may_have_units() {
        for (text, expected) in [
            ("60", 60),
            ("0", 0),
            ("90s", 90),
            ("1m", 60),
            ("2min", 120),
            ("1h", 3600),
            ("1m30s", 90),
        ] {
            assert_eq!(parse_seconds(text).unwrap(), expected, "{text}");
        }
        for wrong in
            ["", "m", "1x", "-1", "1.5s", "1m30", "99999999999999999999", "9999999999999999999h"]
        {
            assert!(parse_seconds(wrong).is_err(), "{wrong}");
        }
        assert_eq!(parse_ca_timeout("3m").unwrap(), 180);
        assert!(parse_ca_timeout("6m").is_err() && parse_ca_timeout("0").is_err());
    }

    #[test]
    fn nodes_may_be_named_and_switches_answered() {
        assert_eq!(parse_node_id("2").unwrap(), 2);
        assert_eq!(parse_node_id("node2").unwrap(), 2);
        assert!(
            parse_node_id("nod").is_err()
                && parse_new_node_id("0").is_err()
                && parse_new_node_id("70000").is_err()
        );
        assert!(parse_yes_or_no("Yes").unwrap());
        assert!(!parse_yes_or_no("off").unwrap());
        assert_eq!(parse_days("30d").unwrap(), 30);
        assert_eq!(parse_hours("24").unwrap(), 24);
        assert!(parse_days("0").is_err() && parse_hours("721").is_err());
    }
}

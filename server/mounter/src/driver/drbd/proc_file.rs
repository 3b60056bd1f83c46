//! The state of a device in /proc/drbd, which only DRBD 8.4 lists there. Unlike drbdsetup, reading it takes no lock.

use super::status::{Connection, Disk, Status};

/// The lines of one device. The first begins with its minor.
pub fn device_lines(devices: &str, minor: u32) -> impl Iterator<Item = &str> {
    let minor_of = |line: &str| line.split_once(':')?.0.trim().parse::<u32>().ok();
    let lines = devices.lines().skip_while(move |line| minor_of(line) != Some(minor));
    lines.take_while(move |line| minor_of(line).is_none_or(|found| found == minor))
}

/// Like [`Status::could_write_alone`]. False for a device that is down.
pub fn could_write_alone(devices: &str, minor: u32) -> bool {
    let line = device_lines(devices, minor).next().unwrap_or_default();
    let field =
        |label| line.split(' ').find_map(|word| word.strip_prefix(label)?.split('/').next());
    let connection = match field("cs:") {
        None | Some("StandAlone") => Connection::StandAlone,
        Some(
            "Disconnecting" | "Unconnected" | "Timeout" | "BrokenPipe" | "NetworkFailure"
            | "ProtocolError" | "TearDown" | "WFConnection",
        ) => Connection::Connecting,
        Some(_) => Connection::Connected,
    };
    Status::allows_writing_alone(connection, field("ds:").map_or(Disk::Missing, Disk::parse))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_copy_without_its_peer_could_write_alone() {
        for (state, expected) in [
            ("cs:WFConnection ro:Secondary/Unknown ds:UpToDate/DUnknown C r-----", true),
            ("cs:NetworkFailure ro:Primary/Unknown ds:UpToDate/DUnknown C s-----", true),
            ("cs:StandAlone ro:Secondary/Unknown ds:Consistent/DUnknown   r-----", true),
            ("cs:WFConnection ro:Secondary/Unknown ds:Outdated/DUnknown C r-----", false),
            ("cs:StandAlone ro:Primary/Unknown ds:Diskless/UpToDate   s-----", false),
            ("cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----", false),
            ("cs:WFBitMapS ro:Primary/Secondary ds:UpToDate/Consistent C r-----", false),
            ("cs:Unconfigured", false),
        ] {
            let devices = format!(
                "version: 8.4.11\n 0: cs:StandAlone ds:UpToDate/DUnknown\n    ns:0\n10: {state}\n"
            );
            assert_eq!(could_write_alone(&devices, 10), expected, "{state}");
            assert!(!could_write_alone(&devices, 1));
        }
    }
}

//! Compares the encoding of entries and snapshots with fixed bytes. A later version must read what this one wrote, and
//! what this version does not know is refused.

use holdfast_machine::change::{ChangeReport, DirectoryChange, ForwardedChange};
use holdfast_machine::command::*;
use holdfast_machine::encoding::{
    EncodingError, decode_entry, decode_entry_with_reports, decode_snapshot, encode_entry,
    encode_entry_with_reports, encode_snapshot,
};
use holdfast_machine::state::{ClusterState, CommandEntry};
use holdfast_proto::types::*;

fn entry() -> CommandEntry {
    CommandEntry {
        elapsed_nanos: 5,
        submit: SubmitId { node: NodeId(1), incarnation: Incarnation(9), sequence: 300 },
        command: Command::Lock {
            open: OpenRef { open: OpenId(7), generation: 2 },
            ranges: vec![LockRange { offset: 16, length: 1, exclusive: true }],
            fail_immediately: false,
            sequence: Some(LockSequence { index: 64, number: 15 }),
        },
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// All 128 bits are kept, because some file systems number their files with that many.
#[test]
fn a_file_key_keeps_all_its_bits() {
    let file = FileKey { volume: VolumeId(3), file: 0x0123_4567_89ab_cdef_0011_2233_4455_6677 };
    let made =
        CommandEntry { command: Command::EndCreate { intent: IntentId(1), file }, ..entry() };
    assert_eq!(decode_entry(&encode_entry(&made)).unwrap(), made);
}

#[test]
fn an_entry_carries_forwarded_changes_beside_its_command() {
    let dir = FileKey { volume: VolumeId(3), file: 7 };
    let from = FileLocation { parent: dir, ancestors: [].into(), path: "a".to_owned() };
    let to = FileLocation { path: "b".to_owned(), ..from.clone() };
    let changes = [
        DirectoryChange::Added { location: from.clone(), directory: false },
        DirectoryChange::unknown_in(dir, &from),
        DirectoryChange::Renamed { from, to, directory: false, replaced: true },
    ];
    let forwarded = |change| ForwardedChange { change, staged_intent: Some(IntentId(4)) };
    let reports = vec![ChangeReport {
        sender: NodeIncarnation { node: NodeId(2), number: Incarnation(5) },
        sequence: 3,
        changes: changes.map(forwarded).into(),
        watched_by_sender: [dir].into(),
    }];
    let bytes = encode_entry_with_reports(&entry(), &reports);
    assert_eq!(decode_entry_with_reports(&bytes), Ok((entry(), reports)));
    assert_eq!(decode_entry(&bytes), Ok(entry()));
}

#[test]
fn the_encoding_of_an_entry_is_fixed() {
    let golden =
        "080110051a07080110091 8ac02 2217 da0114 0a0408071002 1206081010011801 22040840100f"
            .replace(' ', "");
    assert_eq!(hex(&encode_entry(&entry())), golden);
    assert_eq!(decode_entry(&encode_entry(&entry())).unwrap(), entry());
}

/// Fields that were added to fences and joins take no bytes if they are not used. Older versions can then read these
/// entries, and their entries can be read.
#[test]
fn the_encoding_of_a_fence_is_fixed() {
    let fenced = NodeIncarnation { node: NodeId(2), number: Incarnation(7) };
    let fence = |proof, volumes| CommandEntry {
        command: Command::Cluster(ClusterCommand::FenceNode {
            incarnation: fenced,
            proof,
            volumes,
        }),
        ..entry()
    };
    let by_command = FenceProof::Command { exit_status: 0 };
    let timed = FenceProof::LeaseExpired;
    let identity = |fence_command_volumes| CommandEntry {
        command: Command::Cluster(ClusterCommand::JoinNode {
            node: NodeId(2),
            identity: NodeIdentity { pid: 9, fence_command_volumes, ..NodeIdentity::default() },
            proof: FenceProof::Rejoined,
        }),
        ..entry()
    };
    let head = "080110051a07080110091 8ac02";
    for (entry, golden) in [
        (fence(by_command.clone(), Vec::new()), "220c 3a0a 0a0408021007 12022200"),
        (
            fence(by_command, vec![VolumeId(2), VolumeId(3)]),
            "2210 3a0e 0a0408021007 12022200 1a020203",
        ),
        (fence(timed, Vec::new()), "220c 3a0a 0a0408021007 12022a00"),
        (identity(Vec::new()), "220c 1a0a 0802 12022809 1a021200"),
        (identity(vec![VolumeId(2)]), "220f 1a0d 0802 120528095a0102 1a021200"),
    ] {
        assert_eq!(hex(&encode_entry(&entry)), format!("{head}{golden}").replace(' ', ""));
        assert_eq!(decode_entry(&encode_entry(&entry)).unwrap(), entry);
    }
}

#[test]
fn the_encoding_of_open_settings_is_fixed() {
    let open = OpenRef { open: OpenId(7), generation: 2 };
    let head = "080110051a07080110091 8ac02";
    for (command, golden) in [
        (
            Command::MakeResilient { open, timeout_millis: 120_000 },
            "220d b2040a 0a0408071002 10c0a907",
        ),
        (
            Command::SetPosition { open, position: 4_096, mode: 2 },
            "220e ba040b 0a0408071002 108020 1802",
        ),
    ] {
        let entry = CommandEntry { command, ..entry() };
        assert_eq!(hex(&encode_entry(&entry)), format!("{head}{golden}").replace(' ', ""));
        assert_eq!(decode_entry(&encode_entry(&entry)).unwrap(), entry);
    }
}

#[test]
fn unknown_formats_fields_and_commands_are_refused() {
    let bytes = encode_entry(&entry()).to_vec();
    assert!(decode_entry(&[]).is_err());
    assert!(matches!(decode_entry(&bytes[..bytes.len() - 1]), Err(EncodingError::Malformed(_))));
    let mut later = bytes.clone();
    later[1] = 2;
    assert!(matches!(
        decode_entry(&later),
        Err(EncodingError::UnknownFormat { found: 2, known: 1 })
    ));
    // A field that a later version added, in the entry or within its command.
    let mut more = bytes.clone();
    more.extend_from_slice(&[0x50, 0x01]);
    assert_eq!(decode_entry(&more), Err(EncodingError::UnknownFields));
    // A command that a later version added: field 99, an empty message.
    let mut other = bytes[..13].to_vec();
    other.extend_from_slice(&[0x22, 0x03, 0x9A, 0x06, 0x00]);
    assert_eq!(decode_entry(&other), Err(EncodingError::Missing("Command")));
}

#[test]
fn a_snapshot_that_contradicts_itself_is_refused() {
    let empty = ClusterState::default();
    let bytes = encode_snapshot(&empty);
    assert_eq!(hex(&bytes), "08012203 38e807".replace(' ', ""));
    assert_eq!(decode_snapshot(&bytes).unwrap(), empty);
    // A session of an incarnation that never existed.
    let mut session = bytes.to_vec();
    let row =
        [&[0x08, 0x01, 0x12, 0x04, 0x08, 0x01, 0x10, 0x01, 0x22, 0x10][..], &[0; 16]].concat();
    session.extend_from_slice(&[0x42, row.len() as u8]);
    session.extend_from_slice(&row);
    assert!(matches!(decode_snapshot(&session), Err(EncodingError::Inconsistent(_))));
    assert!(decode_snapshot(&bytes[1..]).is_err());
}

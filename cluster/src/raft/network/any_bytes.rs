//! Decodes arbitrary bytes, as a peer may send them. Built only for fuzzing and for tests.

use bytes::Bytes;

use super::frame::{FrameBody, from_packet, to_packet};
use super::member_messages::{decode_change_status, decode_member_change};
use super::pb;
use super::peer_messages::{decode_reply, decode_request};
use super::snapshot_transfer::SnapshotAssembler;
use crate::raft::messages as raft;
use crate::raft::type_config::Vote;

/// Decodes `bytes` as a frame, and the contents of the frame as their receiver would.
pub fn decode(bytes: &[u8]) {
    let packet = pb::Packet { frame: Bytes::copy_from_slice(bytes) };
    let Ok((tag, body)) = from_packet(packet) else { return };
    let again = from_packet(to_packet(tag, body.clone()));
    assert_eq!(again.ok(), Some((tag, body.clone())), "a frame does not come back");
    // The bytes may be refused, but must not cause a panic.
    let _refused_or_not = match body {
        FrameBody::Append(append) => raft::decode_append_request(append).is_ok(),
        FrameBody::Appended(appended) => raft::decode_append_reply(appended).is_ok(),
        FrameBody::Vote(vote) => raft::decode_vote_request(vote, Vote::new_committed(1, 1)).is_ok(),
        FrameBody::Voted(voted) => raft::decode_vote_reply(voted).is_ok(),
        FrameBody::SnapshotPiece(piece) => SnapshotAssembler::default().add_piece(piece).is_ok(),
        FrameBody::SnapshotTaken(taken) => raft::decode_ballot(taken.vote).is_ok(),
        FrameBody::TransferLeader(transfer) => raft::decode_transfer_request(transfer).is_ok(),
        FrameBody::Ask(ask) => decode_request(ask).is_ok(),
        FrameBody::PassOn(passed) => passed.ask.is_some_and(|ask| decode_request(ask).is_ok()),
        FrameBody::Answer(answer) => {
            decode_reply(answer);
            true
        }
        FrameBody::Submit(submit) => crate::encoding::decode_entry(&submit.entry).is_ok(),
        FrameBody::ChangeReport(report) => crate::encoding::decode_change_report(&report).is_ok(),
        FrameBody::ChangeMembers(change) => decode_member_change(change).is_ok(),
        FrameBody::MembersChanged(changed) => decode_change_status(changed).is_some(),
        FrameBody::Hello(_)
        | FrameBody::Welcome(_)
        | FrameBody::Failed(_)
        | FrameBody::Done(_)
        | FrameBody::LeadershipRequest(_)
        | FrameBody::Submitted(_)
        | FrameBody::ReadIndex(_)
        | FrameBody::ReadAt(_)
        | FrameBody::Renew(_)
        | FrameBody::Renewed(_)
        | FrameBody::Stuck(_)
        | FrameBody::TurnedAway(_) => true,
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ballot() -> Option<pb::Ballot> {
        Some(pb::Ballot { term: 3, node: 1, committed: true })
    }

    fn frames() -> Vec<FrameBody> {
        let id = |index| Some(pb::LogId { term: 3, index });
        let command = pb::log_entry::Payload::Command(Bytes::from_static(b"an entry"));
        vec![
            FrameBody::Append(pb::Append {
                session: 9,
                vote: ballot(),
                previous: id(6),
                entries: vec![pb::LogEntry { id: id(7), payload: Some(command) }],
                leader_commit: id(6),
                ..pb::Append::default()
            }),
            FrameBody::Vote(pb::Vote { vote: ballot(), last_log: id(7), ..pb::Vote::default() }),
            FrameBody::SnapshotPiece(pb::SnapshotPiece {
                session: 4,
                offset: 0,
                data: Bytes::from_static(b"state"),
                end: Some(pb::SnapshotEnd {
                    vote: ballot(),
                    meta: Some(pb::SnapshotMeta { last_log: id(7), ..pb::SnapshotMeta::default() }),
                    length: 5,
                    crc32c: crc32c::crc32c(b"state"),
                }),
            }),
            FrameBody::TransferLeader(pb::TransferLeader {
                from: ballot(),
                to: 2,
                last_log: id(7),
            }),
            FrameBody::Submit(pb::Submit { entry: Bytes::from_static(b"an entry") }),
        ]
    }

    #[test]
    fn no_bytes_of_a_peer_make_a_node_panic() {
        for body in frames() {
            let whole = to_packet(1, body).frame;
            for length in 0..=whole.len() {
                decode(&whole[..length]);
            }
            let mut bytes = whole.to_vec();
            for at in 0..bytes.len() {
                for value in 0..=u8::MAX {
                    bytes[at] = value;
                    decode(&bytes);
                }
                bytes[at] = whole[at];
            }
        }
    }

    #[test]
    fn the_highest_log_index_does_not_overflow() {
        let last = Some(pb::LogId { term: 3, index: u64::MAX });
        let entry = pb::LogEntry { id: last, payload: None };
        for entries in [Vec::new(), vec![entry]] {
            let append =
                pb::Append { vote: ballot(), previous: last, entries, ..pb::Append::default() };
            decode(&to_packet(1, FrameBody::Append(append)).frame);
        }
    }
}

//! The protobuf messages between nodes, and the encoding of Raft's own types as such. What other nodes send is
//! validated here, once.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use openraft::alias::SnapshotMetaOf;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};

use crate::raft::type_config::{
    CommandBytes, Entry, LogId, Membership, PeerNode, StoredMembership, TypeConfig, Vote,
};

/// The messages of `proto/holdfast/node.proto` and the stubs of its service.
pub mod pb {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("holdfast.node");
}

/// A malformed message, and the part that is wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("malformed message between nodes: {0}")]
pub struct MalformedMessage(pub &'static str);

/// The phase of an election in which a vote is requested.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum VoteKind {
    /// Only finds out whether the vote would be granted; the voter stores nothing.
    PreVote,
    Vote,
}

/// The outcome of one append request.
pub type AppendOutcome = AppendResult<TypeConfig>;

/// The most voters and learners that a membership may name.
const MAX_MEMBERS: usize = 64;

pub fn encode_log_id(id: &LogId) -> pb::LogId {
    pb::LogId { term: id.committed_leader_id().term, index: id.index() }
}

pub fn decode_log_id(id: pb::LogId) -> LogId {
    LogId::new_term_index(id.term, id.index)
}

pub fn encode_ballot(vote: &Vote) -> pb::Ballot {
    pb::Ballot {
        term: vote.leader_id.term,
        node: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub fn decode_ballot(ballot: Option<pb::Ballot>) -> Result<Vote, MalformedMessage> {
    let ballot = ballot.ok_or(MalformedMessage("vote is missing"))?;
    Ok(match ballot.committed {
        true => Vote::new_committed(ballot.term, ballot.node),
        false => Vote::new(ballot.term, ballot.node),
    })
}

pub fn encode_membership(membership: &Membership) -> pb::Membership {
    let voters = |set: &BTreeSet<u64>| pb::Voters { nodes: set.iter().copied().collect() };
    let member = |(id, node): (&u64, &PeerNode)| pb::Member {
        node: *id,
        address: node.addr.clone(),
        arbiter: node.arbiter,
    };
    pb::Membership {
        configs: membership.get_joint_config().iter().map(voters).collect(),
        members: membership.nodes().map(member).collect(),
    }
}

pub fn decode_membership(wire: pb::Membership) -> Result<Membership, MalformedMessage> {
    if wire.configs.len() > 2 || wire.members.len() > MAX_MEMBERS {
        return Err(MalformedMessage("membership is too large"));
    }
    if wire.configs.is_empty() && wire.members.is_empty() {
        return Ok(Membership::default());
    }
    let configs: Vec<BTreeSet<u64>> =
        wire.configs.into_iter().map(|voters| voters.nodes.into_iter().collect()).collect();
    let nodes: BTreeMap<u64, PeerNode> = wire
        .members
        .into_iter()
        .map(|member| (member.node, PeerNode { addr: member.address, arbiter: member.arbiter }))
        .collect();
    Membership::new(configs, nodes).map_err(|_| MalformedMessage("membership"))
}

pub fn encode_entry(entry: &Entry) -> pb::LogEntry {
    use pb::log_entry::Payload;
    let payload = match &entry.payload {
        EntryPayload::Blank => Payload::Blank(pb::Done {}),
        EntryPayload::Normal(command) => Payload::Command(command.0.clone()),
        EntryPayload::Membership(membership) => Payload::Membership(encode_membership(membership)),
    };
    pb::LogEntry { id: Some(encode_log_id(&entry.log_id)), payload: Some(payload) }
}

fn decode_entry(wire: pb::LogEntry) -> Result<Entry, MalformedMessage> {
    use pb::log_entry::Payload;
    let log_id = decode_log_id(wire.id.ok_or(MalformedMessage("entry without an id"))?);
    let payload = match wire.payload.ok_or(MalformedMessage("entry without a payload"))? {
        Payload::Blank(_) => EntryPayload::Blank,
        Payload::Command(bytes) => EntryPayload::Normal(CommandBytes(bytes)),
        Payload::Membership(membership) => EntryPayload::Membership(decode_membership(membership)?),
    };
    Ok(Entry { log_id, payload })
}

/// Encodes an append outside any session.
pub fn encode_append_request(request: &AppendEntriesRequest<TypeConfig>) -> pb::Append {
    pb::Append {
        session: 0,
        first: false,
        end: false,
        vote: Some(encode_ballot(&request.vote)),
        previous: request.prev_log_id.as_ref().map(encode_log_id),
        entries: request.entries.iter().map(encode_entry).collect(),
        leader_commit: request.leader_commit.as_ref().map(encode_log_id),
    }
}

pub fn decode_append_request(
    wire: pb::Append,
) -> Result<AppendEntriesRequest<TypeConfig>, MalformedMessage> {
    let previous = wire.previous.map(decode_log_id);
    let entries = wire.entries.into_iter().map(decode_entry).collect::<Result<Vec<_>, _>>()?;
    // Raft relies on entries that follow each other; a peer must not be able to break that.
    let mut last = previous.as_ref().map(|id| id.index());
    for entry in &entries {
        let index = entry.log_id.index();
        if last.is_some_and(|last| last.checked_add(1) != Some(index)) {
            return Err(MalformedMessage("entries do not follow each other"));
        }
        last = Some(index);
    }
    Ok(AppendEntriesRequest {
        vote: decode_ballot(wire.vote)?,
        prev_log_id: previous,
        entries,
        leader_commit: wire.leader_commit.map(decode_log_id),
    })
}

pub fn encode_append_reply(outcome: &AppendOutcome) -> pb::Appended {
    use pb::appended::Outcome;
    let outcome = match outcome {
        Ok(Some(upto)) => Outcome::Upto(encode_log_id(upto)),
        Ok(None) => Outcome::Nothing(pb::Done {}),
        // Without the hint, the leader finds the end of the common log by a binary search.
        Err(AppendError::Conflict { log_id: at, hint: _ }) => Outcome::Conflict(encode_log_id(at)),
        Err(AppendError::HigherVote(vote)) => Outcome::HigherVote(encode_ballot(vote)),
    };
    pb::Appended { outcome: Some(outcome) }
}

pub fn decode_append_reply(wire: pb::Appended) -> Result<AppendOutcome, MalformedMessage> {
    use pb::appended::Outcome;
    Ok(match wire.outcome.ok_or(MalformedMessage("append outcome is missing"))? {
        Outcome::Upto(upto) => Ok(Some(decode_log_id(upto))),
        Outcome::Nothing(_) => Ok(None),
        Outcome::Conflict(at) => {
            Err(AppendError::Conflict { log_id: decode_log_id(at), hint: None })
        }
        Outcome::HigherVote(vote) => Err(AppendError::HigherVote(decode_ballot(Some(vote))?)),
    })
}

pub fn encode_vote_request(kind: VoteKind, request: &VoteRequest<TypeConfig>) -> pb::Vote {
    pb::Vote {
        vote: Some(encode_ballot(&request.vote)),
        last_log: request.last_log_id.as_ref().map(encode_log_id),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        pre: kind == VoteKind::PreVote,
    }
}

/// Decodes a request for the vote of a node whose current vote is `own_vote`.
///
/// Raft lets a candidate override a leader's lease only if that very leader has transferred its leadership. The message
/// does not name the leader, but a transfer always leads to the next term, and a term has only one leader.
pub fn decode_vote_request(
    wire: pb::Vote,
    own_vote: Vote,
) -> Result<VoteRequest<TypeConfig>, MalformedMessage> {
    let candidate = decode_ballot(wire.vote)?;
    let mut request = VoteRequest::new(candidate, wire.last_log.map(decode_log_id));
    let follows_previous_leader = own_vote.committed
        && own_vote.leader_id.term.checked_add(1) == Some(candidate.leader_id.term);
    request.leadership_transfer_from =
        (wire.leadership_transfer && follows_previous_leader).then_some(own_vote);
    Ok(request)
}

pub fn encode_vote_reply(response: &VoteResponse<TypeConfig>) -> pb::Voted {
    pb::Voted {
        vote: Some(encode_ballot(&response.vote)),
        granted: response.vote_granted,
        last_log: response.last_log_id.as_ref().map(encode_log_id),
    }
}

pub fn decode_vote_reply(wire: pb::Voted) -> Result<VoteResponse<TypeConfig>, MalformedMessage> {
    Ok(VoteResponse::new(decode_ballot(wire.vote)?, wire.last_log.map(decode_log_id), wire.granted))
}

pub fn encode_snapshot_meta(meta: &SnapshotMetaOf<TypeConfig>) -> pb::SnapshotMeta {
    pb::SnapshotMeta {
        last_log: meta.last_log_id.as_ref().map(encode_log_id),
        membership_log: meta.last_membership.log_id().as_ref().map(encode_log_id),
        membership: Some(encode_membership(meta.last_membership.membership())),
    }
}

pub fn decode_snapshot_meta(
    wire: pb::SnapshotMeta,
) -> Result<SnapshotMetaOf<TypeConfig>, MalformedMessage> {
    let membership = decode_membership(wire.membership.unwrap_or_default())?;
    Ok(SnapshotMetaOf::<TypeConfig> {
        last_log_id: wire.last_log.map(decode_log_id),
        last_membership: StoredMembership::new(wire.membership_log.map(decode_log_id), membership),
    })
}

pub fn encode_transfer_request(request: &TransferLeaderRequest<TypeConfig>) -> pb::TransferLeader {
    pb::TransferLeader {
        from: Some(encode_ballot(request.from_leader())),
        to: *request.to_node_id(),
        last_log: request.last_log_id().map(encode_log_id),
    }
}

pub fn decode_transfer_request(
    wire: pb::TransferLeader,
) -> Result<TransferLeaderRequest<TypeConfig>, MalformedMessage> {
    Ok(TransferLeaderRequest::new(
        decode_ballot(wire.from)?,
        wire.to,
        wire.last_log.map(decode_log_id),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_leader_that_began_it() {
        let leader = Vote::new_committed(4, 1);
        let transfer_from = |authorized_by, own_vote| {
            let mut request = VoteRequest::new(Vote::new(5, 2), None);
            request.leadership_transfer_from = authorized_by;
            let wire = encode_vote_request(VoteKind::Vote, &request);
            decode_vote_request(wire, own_vote).unwrap().leadership_transfer_from
        };
        assert_eq!(transfer_from(Some(leader), leader), Some(leader));
        assert_eq!(transfer_from(None, leader), None, "an ordinary election");
        assert_eq!(transfer_from(Some(leader), Vote::new_committed(3, 3)), None, "an older leader");
        assert_eq!(transfer_from(Some(leader), Vote::new_committed(5, 3)), None, "a newer leader");
        assert_eq!(transfer_from(Some(leader), Vote::new(4, 3)), None, "no leader");
    }
}

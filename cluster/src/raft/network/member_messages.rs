//! Encoding of membership changes between nodes.

use holdfast_proto::types::NodeId;

use super::pb;
use crate::members::{MemberChange, MemberChangeStatus};
use crate::raft::messages::MalformedMessage;

/// Encodes a change.
pub fn encode_member_change(change: &MemberChange) -> pb::ChangeMembers {
    use pb::change_members::Change;
    let change = match change {
        MemberChange::Add { node, address } => {
            Change::Add(pb::AddMember { node: node.0, address: address.clone() })
        }
        MemberChange::Remove { node } => Change::Remove(pb::RemoveMember { node: node.0 }),
        MemberChange::Replace { old, new, address } => {
            Change::Replace(pb::ReplaceMember { old: old.0, new: new.0, address: address.clone() })
        }
    };
    pb::ChangeMembers { change: Some(change) }
}

/// Decodes a change.
///
/// # Errors
/// This version does not know the change.
pub fn decode_member_change(wire: pb::ChangeMembers) -> Result<MemberChange, MalformedMessage> {
    use pb::change_members::Change;
    Ok(match wire.change.ok_or(MalformedMessage("change of the members"))? {
        Change::Add(pb::AddMember { node, address }) => {
            MemberChange::Add { node: NodeId(node), address }
        }
        Change::Remove(pb::RemoveMember { node }) => MemberChange::Remove { node: NodeId(node) },
        Change::Replace(pb::ReplaceMember { old, new, address }) => {
            MemberChange::Replace { old: NodeId(old), new: NodeId(new), address }
        }
    })
}

/// Encodes the progress of a change; none if the asked node does not lead.
pub fn encode_change_status(step: Option<MemberChangeStatus>) -> pb::MembersChanged {
    use pb::members_changed::Step;
    let (step, text) = match step {
        None => (Step::NotLeading, String::new()),
        Some(MemberChangeStatus::InProgress(text)) => (Step::UnderWay, text),
        Some(MemberChangeStatus::Done(text)) => (Step::Done, text),
        Some(MemberChangeStatus::Refused(text)) => (Step::Refused, text),
    };
    pb::MembersChanged { step: step.into(), text }
}

/// Decodes the progress of a change; none if the asked node does not lead.
pub fn decode_change_status(wire: pb::MembersChanged) -> Option<MemberChangeStatus> {
    use pb::members_changed::Step;
    match wire.step() {
        Step::NotLeading => None,
        Step::UnderWay => Some(MemberChangeStatus::InProgress(wire.text)),
        Step::Done => Some(MemberChangeStatus::Done(wire.text)),
        Step::Refused => Some(MemberChangeStatus::Refused(wire.text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_changes_round_trip() {
        let node = NodeId(4);
        let address = "127.0.0.4:7000".to_owned();
        let changes = [
            MemberChange::Add { node, address: address.clone() },
            MemberChange::Remove { node },
            MemberChange::Replace { old: NodeId(2), new: node, address },
        ];
        for change in changes {
            assert_eq!(decode_member_change(encode_member_change(&change)), Ok(change));
        }
        assert!(decode_member_change(pb::ChangeMembers::default()).is_err());
        let text = || "how it stands".to_owned();
        for step in [
            None,
            Some(MemberChangeStatus::InProgress(text())),
            Some(MemberChangeStatus::Done(text())),
            Some(MemberChangeStatus::Refused(text())),
        ] {
            assert_eq!(decode_change_status(encode_change_status(step.clone())), step);
        }
    }
}

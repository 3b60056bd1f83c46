//! Membership changes that an administrator requests, one step at a time.

use holdfast_cluster::handle::Cluster;
use holdfast_cluster::members::{MemberChange, MemberChangeStatus};
use holdfast_proto::types::NodeId;
use tonic::Status;

use super::pb;

/// The change that a request describes.
fn member_change_from_proto(request: pb::ChangeMembersRequest) -> Result<MemberChange, Status> {
    use pb::change_members_request::Change;
    let unknown = || Status::invalid_argument("a change that this version does not know");
    Ok(match request.change.ok_or_else(unknown)? {
        Change::Add(pb::AddMember { node, address }) => {
            MemberChange::Add { node: NodeId(node), address }
        }
        Change::Remove(pb::RemoveMember { node }) => MemberChange::Remove { node: NodeId(node) },
        Change::Replace(pb::ReplaceMember { old, new, address }) => {
            MemberChange::Replace { old: NodeId(old), new: NodeId(new), address }
        }
    })
}

/// Asks the leader to take the next step, and reports the state of the change.
pub(super) async fn change(
    cluster: &dyn Cluster,
    request: pb::ChangeMembersRequest,
) -> Result<pb::ChangeMembersReply, Status> {
    let reply = |done, text| Ok(pb::ChangeMembersReply { done, text });
    match cluster.change_members(member_change_from_proto(request)?).await {
        Some(MemberChangeStatus::Done(text)) => reply(true, text),
        Some(MemberChangeStatus::InProgress(text)) => reply(false, text),
        Some(MemberChangeStatus::Refused(reason)) => Err(Status::failed_precondition(reason)),
        // The leader has just failed, or is busy with a step. The client repeats the request.
        None => reply(false, "no leader answers".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node::testing::SingleNodeCluster;
    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn an_empty_change_is_refused_and_a_missing_leader_is_reported() {
        let cluster = SingleNodeCluster::new();
        let nothing = pb::ChangeMembersRequest { change: None };
        let refused = change(&cluster, nothing).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        let remove = pb::change_members_request::Change::Remove(pb::RemoveMember { node: 2 });
        let request = pb::ChangeMembersRequest { change: Some(remove) };
        let reply = change(&cluster, request).await.unwrap();
        assert!(!reply.done && reply.text.contains("no leader"), "{reply:?}");
    }
}

//! Privileges of users and groups, as administrators see and change them.

use holdfast_cluster::command::ClusterCommand;
use holdfast_node::Node;
use holdfast_proto::types::{Privileges, Sid};
use tonic::Status;

use crate::pb;
use crate::policy_values::parse_privileges;
use crate::share_access::PrincipalResolver;

/// The commands for a change. There are none for a revocation of privileges that the account does not have.
pub(crate) async fn commands(
    node: &Node,
    request: &pb::ChangePrivilegesRequest,
) -> Result<Vec<ClusterCommand>, Status> {
    let parse = |names| -> Result<Privileges, Status> {
        parse_privileges(names).map_err(|error| Status::invalid_argument(error.to_string()))
    };
    let state = node.cluster.state();
    let resolver = PrincipalResolver::new(&state, node)?;
    resolver.look_up(node, [&request.account].into_iter(), [].iter()).await;
    let granted = parse(&request.granted)?;
    let revoked = parse(&request.revoked)?;
    let grants = state.cluster().map_or(&[][..], |cluster| &cluster.privileges);
    let loses_privilege = |sid: &Sid| {
        grants.iter().any(|it| it.sid == *sid && it.privileges.without(revoked) != it.privileges)
    };
    let account = &request.account;
    let revocation =
        |sid| ClusterCommand::ChangePrivileges { sid, granted: Privileges::NONE, revoked };
    let losers = resolver.resolve_for_removal(account, loses_privilege)?;
    let mut commands: Vec<ClusterCommand> = losers.into_iter().map(revocation).collect();
    if !granted.is_empty() {
        let sid = resolver.resolve_name(account)?;
        commands.push(ClusterCommand::ChangePrivileges { sid, granted, revoked: Privileges::NONE });
    }
    if commands.is_empty()
        && let Some(groups) = resolver.describe_groups(account, loses_privilege)
    {
        return Err(Status::failed_precondition(format!(
            "nothing was revoked: \"{account}\" has that only through {groups}. Revoke it there, or end the membership"
        )));
    }
    Ok(commands)
}

pub(crate) async fn list(node: &Node) -> Result<pb::PrivilegeList, Status> {
    let state = node.cluster.state();
    let resolver = PrincipalResolver::new(&state, node)?;
    let grants = state.cluster().map_or(&[][..], |cluster| &cluster.privileges);
    let sids: Vec<_> = grants.iter().map(|grant| grant.sid.clone()).collect();
    resolver.look_up(node, [].iter(), sids.iter()).await;
    let grants = grants.iter().map(|grant| pb::PrivilegeGrant {
        sid: grant.sid.to_string(),
        account: resolver.resolve_sid(&grant.sid).unwrap_or_else(|| grant.sid.to_string()),
        privileges: grant.privileges.names(),
    });
    Ok(pb::PrivilegeList { grants: grants.collect() })
}

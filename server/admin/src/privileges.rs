//! Privileges of users and groups, as administrators see and change them.

use holdfast_cluster::command::ClusterCommand;
use holdfast_node::Node;
use holdfast_proto::types::{Privileges, Sid};
use tonic::Status;

use crate::pb;
use crate::policy_values::parse_privileges;
use crate::share_access::PrincipalResolver;

pub(crate) async fn change_command(
    node: &Node,
    request: &pb::ChangePrivilegesRequest,
) -> Result<ClusterCommand, Status> {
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
        let held = grants.iter().find(|grant| grant.sid == *sid).map(|grant| grant.privileges);
        granted.is_empty() && held.is_some_and(|held| held.without(revoked) != held)
    };
    let sid = match resolver.resolve_for_removal(&request.account, loses_privilege)? {
        Some(sid) => sid,
        None => resolver.resolve_name(&request.account)?,
    };
    Ok(ClusterCommand::ChangePrivileges { sid, granted, revoked })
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

//! Finds directories that become the homes of new users, such as the one of a former user with the same name.

use holdfast_auth::sid_of_user;
use holdfast_cluster::command::ShareSettings;
use holdfast_cluster::state::ClusterState;
use holdfast_node::Node;
use holdfast_node::access::stored_or_default_descriptor;
use holdfast_node::home_directories::home_name;
use holdfast_proto::types::Sid;
use holdfast_vfs::{FileRef, OpenAccess, VfsResult, VolumePath};
use tonic::Status;

use crate::pb;
use crate::users::sids_of_account;
use crate::volumes::mounted_volume;

/// Directories that one warning names.
const NAMES_MAX: usize = 10;

/// Warns if some of the users would get a directory of another owner in one share.
pub(super) async fn find(
    node: &Node,
    request: &pb::FindOldHomesRequest,
) -> Result<pb::OldHomes, Status> {
    let state = node.cluster.state();
    let share =
        state.share_by_name(&request.share).ok_or_else(|| Status::not_found("it is removed"))?;
    let homes = foreign_homes(node, &state, &share.settings, &request.users).await?;
    let listed: Vec<String> =
        homes.iter().take(NAMES_MAX).map(|home| format!("{}/{home}", request.share)).collect();
    let omitted = homes.len() - listed.len();
    let more = if omitted == 0 { String::new() } else { format!(" and {omitted} more") };
    let warning = listed.first().map(|first| {
        format!(
            "a home directory exists already, with the files and rights of another owner: {}{more}. If it was another person's, \
             move it away. Otherwise hand it over with `holdfast acl set {first} --owner USER --full USER`",
            listed.join(", ")
        )
    });
    Ok(pb::OldHomes { warnings: Vec::from_iter(warning) })
}

async fn foreign_homes(
    node: &Node,
    state: &ClusterState,
    share: &ShareSettings,
    users: &[String],
) -> Result<Vec<String>, Status> {
    let volume = mounted_volume(node, share.volume)?;
    let mut homes = Vec::new();
    for user in users {
        // A user whose name cannot be that of a directory gets no home.
        let Ok(name) = home_name(&share.policy, user) else { continue };
        let vfs = volume
            .enter(&node.gate)
            .await
            .map_err(|_| Status::unavailable("its node cannot use the storage now"))?;
        let is_foreign: VfsResult<bool> = async {
            let root = vfs.share_root(node.issuer(), &VolumePath::parse(&share.path)?).await?;
            let Some(entry) = vfs.lookup(node.issuer(), &root, &name).await? else {
                return Ok(false);
            };
            let location = FileRef { path: root.path.join(&entry.name), key: entry.stat.key };
            let home = vfs.open(node.issuer(), &location, OpenAccess::METADATA).await?;
            let descriptor =
                stored_or_default_descriptor(home.security_descriptor().await?.as_ref());
            Ok(!descriptor.is_ok_and(|descriptor| {
                descriptor.owner.is_some_and(|owner| is_user(state, user, &owner))
            }))
        }
        .await;
        if is_foreign
            .map_err(|error| Status::failed_precondition(format!("\"{name}\": {error}")))?
        {
            homes.push(name);
        }
    }
    Ok(homes)
}

/// An imported user may have the owner's SID among its groups.
fn is_user(state: &ClusterState, name: &str, sid: &Sid) -> bool {
    state.user_by_name(name).zip(state.cluster()).is_some_and(|(user, cluster)| {
        sids_of_account(state, &sid_of_user(cluster.cluster_id, user)).contains(sid)
            || *sid != Sid::administrators() && user.settings.groups.contains(sid)
    })
}

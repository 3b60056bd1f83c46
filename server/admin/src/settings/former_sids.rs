//! Carries the rights of users and groups from one cluster to another.
//!
//! Shares and privileges name a user by the SID that the cluster has given it, which no command can take from the user. An import
//! gives each user a new one. Rights that kept the former SID would end with a change of the user's `sid` or `groups`.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_auth::cluster_sid;
use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{Guid, Sid};
use holdfast_rpc::principals::USERS_GROUP;
use tonic::Status;

use super::SettingsFile;

/// For each SID that the file's cluster had given to a user, the SID that the cluster of `state` gives to that user.
pub(super) fn successors(file: &SettingsFile, state: &ClusterState) -> BTreeMap<Sid, Sid> {
    let former_id = file.cluster.as_ref().and_then(|section| section.id.parse::<Guid>().ok());
    let (Some(former_id), Some(cluster)) = (former_id, state.cluster()) else {
        return BTreeMap::new();
    };
    let own_sid = |rid| cluster_sid(cluster.cluster_id, rid);
    let is_former = |sid: &Sid| {
        sid.sub_authorities.last().is_some_and(|rid| cluster_sid(former_id, *rid) == *sid)
    };
    let mut holders: BTreeMap<Sid, BTreeSet<u32>> = BTreeMap::new();
    for user in state.users() {
        let given = user.settings.sid.iter().chain(&user.settings.groups).cloned();
        for sid in given.chain([own_sid(user.rid)]).filter(is_former) {
            holders.entry(sid).or_default().insert(user.rid);
        }
    }
    // A user may also have the SID of a group among its `groups`.
    let groups_in_file = file.groups.iter().filter_map(|group| group.sid.clone());
    for sid in groups_in_file.chain(state.groups().map(|group| own_sid(group.rid))) {
        holders.remove(&sid);
    }
    let successor = |(sid, rids): (Sid, BTreeSet<u32>)| {
        Some((sid, own_sid(*rids.first().filter(|_| rids.len() == 1)?)))
    };
    let all_users = (cluster_sid(former_id, USERS_GROUP), own_sid(USERS_GROUP));
    holders.into_iter().filter_map(successor).chain([all_users]).collect()
}

/// The SID by which the file names each group that has a `sid`, by the one that the cluster has given to the group.
pub(super) fn exported_group_sids(state: &ClusterState, cluster_id: Guid) -> BTreeMap<Sid, Sid> {
    let pairs =
        state.groups().filter_map(|it| Some((cluster_sid(cluster_id, it.rid), it.sid.clone()?)));
    pairs.collect()
}

/// The users that a plan adds, by the SIDs that it expects for them. An import adds users in any order, so they may get others.
pub struct ExpectedUsers(BTreeMap<Sid, String>);

impl ExpectedUsers {
    pub(super) fn new(before: &ClusterState, after: &ClusterState, cluster_id: Guid) -> Self {
        let added = after.users().filter(|user| user.rid >= before.next_rid());
        let expected = added.map(|it| (cluster_sid(cluster_id, it.rid), it.settings.name.clone()));
        ExpectedUsers(expected.collect())
    }

    /// True if the command gives rights to one of these users, or takes them.
    pub(super) fn are_named_by(&self, command: &ClusterCommand) -> bool {
        sids_in(&mut command.clone()).iter().any(|sid| self.0.contains_key(sid))
    }

    /// The command with the SIDs that the users have got in `state`.
    pub(super) fn correct(
        &self,
        mut command: ClusterCommand,
        state: &ClusterState,
    ) -> Result<ClusterCommand, Status> {
        for sid in sids_in(&mut command) {
            let Some(name) = self.0.get(sid) else { continue };
            let (user, cluster) =
                state.user_by_name(name).zip(state.cluster()).ok_or_else(|| {
                    Status::aborted(format!("user \"{name}\" was removed during the import"))
                })?;
            *sid = cluster_sid(cluster.cluster_id, user.rid);
        }
        Ok(command)
    }
}

fn sids_in(command: &mut ClusterCommand) -> Vec<&mut Sid> {
    match command {
        ClusterCommand::ImportShare { entries, .. } => {
            entries.iter_mut().map(|entry| &mut entry.sid).collect()
        }
        ClusterCommand::ChangePrivileges { sid, .. } => vec![sid],
        _ => Vec::new(),
    }
}

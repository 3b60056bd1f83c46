//! SIDs of users: the cluster's identity, followed by the user's number.

use std::collections::BTreeMap;

use holdfast_cluster::state::{ClusterState, GroupRecord, UserRecord};
use holdfast_proto::types::{Guid, Sid};

/// The SID in the user's settings, or else one of the cluster's own.
pub fn sid_of_user(cluster_id: Guid, user: &UserRecord) -> Sid {
    user.settings.sid.clone().unwrap_or_else(|| cluster_sid(cluster_id, user.rid))
}

/// The groups of a user: those in the settings, and those of the cluster. A group with a SID from
/// elsewhere counts by this SID, too.
pub fn groups_of_user(state: &ClusterState, cluster_id: Guid, user: &UserRecord) -> Vec<Sid> {
    let of_user = |group: &&GroupRecord| user.member_of.binary_search(&group.rid).is_ok();
    all_group_sids(cluster_id, user, state.groups().filter(of_user))
}

fn all_group_sids<'s>(
    cluster_id: Guid,
    user: &UserRecord,
    memberships: impl IntoIterator<Item = &'s GroupRecord>,
) -> Vec<Sid> {
    let mut groups = groups_in_settings(cluster_id, user);
    for group in memberships {
        groups.push(cluster_sid(cluster_id, group.rid));
        groups.extend(group.sid.clone());
    }
    groups
}

/// The cluster's groups by their relative identifiers, for work on all users: [`groups_of_user`] reads every group for each.
pub struct GroupIndex<'s>(BTreeMap<u32, &'s GroupRecord>);

impl<'s> GroupIndex<'s> {
    pub fn new(state: &'s ClusterState) -> GroupIndex<'s> {
        GroupIndex(state.groups().map(|group| (group.rid, group)).collect())
    }

    /// The cluster's groups that a user is in, the oldest first.
    pub fn memberships(&self, user: &UserRecord) -> impl Iterator<Item = &'s GroupRecord> {
        user.member_of.iter().filter_map(|rid| self.0.get(rid).copied())
    }

    /// The SIDs of [`groups_of_user`], in another order.
    pub fn groups_of_user(&self, cluster_id: Guid, user: &UserRecord) -> Vec<Sid> {
        all_group_sids(cluster_id, user, self.memberships(user))
    }
}

/// The groups in the settings of a user. A user with a SID from elsewhere keeps the one of the
/// cluster as a group, and with it the files and rights from before.
pub fn groups_in_settings(cluster_id: Guid, user: &UserRecord) -> Vec<Sid> {
    let own = user.settings.sid.as_ref().map(|_| cluster_sid(cluster_id, user.rid));
    user.settings.groups.iter().cloned().chain(own).collect()
}

/// The SID by which clients see a group: the one from elsewhere, or else one of the cluster's own.
pub fn sid_of_group(cluster_id: Guid, group: &GroupRecord) -> Sid {
    group.sid.clone().unwrap_or_else(|| cluster_sid(cluster_id, group.rid))
}

/// `S-1-5-21-<cluster>-<rid>`: the same on every node, and different from those of other clusters'
/// users.
pub fn cluster_sid(cluster_id: Guid, rid: u32) -> Sid {
    let word = |at: usize| {
        let bytes = &cluster_id.0[at..at + 4];
        u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
    };
    // The SID of a domain has room for 96 bits of the id. The last quarter is XORed to the third
    // one.
    let sub_authorities = vec![21, word(0), word(4), word(8) ^ word(12), rid];
    Sid { authority: 5, sub_authorities }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_sids_of_one_cluster_differ_only_in_the_last_part() {
        let cluster = Guid(std::array::from_fn(|i| i as u8));
        let a = cluster_sid(cluster, 1000);
        let b = cluster_sid(cluster, 1001);
        assert_eq!(a.sub_authorities[..4], b.sub_authorities[..4]);
        assert_eq!(a.to_string(), "S-1-5-21-50462976-117835012-67372036-1000");
        assert_ne!(cluster_sid(Guid([9; 16]), 1000), a);
    }
}

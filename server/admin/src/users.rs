//! Users and their groups, as administrators change them.

use std::collections::BTreeMap;

use holdfast_auth::{GroupIndex, cluster_sid, groups_of_user, sid_of_group, sid_of_user};
use holdfast_cluster::command::{ClusterCommand, KerberosKeys, ShareEntry, UserSettings};
use holdfast_cluster::state::{ClusterState, GroupRecord, UserRecord};
use holdfast_proto::types::{Guid, Sid};
use holdfast_rpc::principals::built_in_sid;
use tonic::Status;

use super::names::check_user_name;
use super::pb;

/// The settings that a request leads to. Fields that the request omits stay as they were.
/// `cluster_sid` is the SID that the cluster has given an existing user.
pub(super) fn merge_settings(
    request: pb::PutUserRequest,
    before: Option<&UserSettings>,
    cluster_sid: Option<Sid>,
) -> Result<UserSettings, Status> {
    let mut settings = before.cloned().unwrap_or_default();
    if before.is_none() {
        check_user_name(&request.name)?;
        settings.name = request.name;
    }
    if before.is_none() || !request.nt_hash.is_empty() {
        settings.nt_hash = request.nt_hash[..]
            .try_into()
            .map_err(|_| Status::invalid_argument("the password's hash has 16 bytes"))?;
        // Replaced even if the request has none: keys of the old password would be wrong.
        settings.kerberos_keys = KerberosKeys(request.kerberos_keys);
        if !settings.kerberos_keys.is_valid() {
            return Err(Status::invalid_argument("the password's Kerberos keys have 64 bytes"));
        }
    }
    settings.disabled = request.disabled.unwrap_or(settings.disabled);
    if let Some(pb::Sids { user, groups }) = request.sids {
        settings.sid = if user.is_empty() { None } else { Some(parse_user_sid(&user)?) };
        settings.groups =
            groups.iter().map(|group| parse_group_sid(group)).collect::<Result<_, _>>()?;
        if settings.sid.is_none() && !settings.groups.is_empty() {
            // The log accepts groups only for a user whose SID is set.
            settings.sid = Some(cluster_sid.ok_or_else(|| {
                Status::invalid_argument(
                    "a new user without a SID given has no groups yet: `holdfast user sid` gives them",
                )
            })?);
        }
    }
    Ok(settings)
}

/// True for the name and the SID of the built-in group of administrators.
pub fn is_administrators(group: &str) -> bool {
    built_in_sid(Guid::ZERO, group).or_else(|| group.parse().ok()) == Some(Sid::administrators())
}

/// The commands that change who is an administrator. Users hold that membership among the SIDs of their settings.
pub(super) fn change_administrators(
    state: &ClusterState,
    added: &[String],
    removed: &[String],
) -> Vec<ClusterCommand> {
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let changes =
        added.iter().map(|name| (name, true)).chain(removed.iter().map(|name| (name, false)));
    let changes =
        changes.filter_map(|(name, is_member)| Some((state.user_by_name(name)?, is_member)));
    // Of two changes of one user, the removal counts.
    let by_user: BTreeMap<u32, _> = changes.map(|change| (change.0.rid, change)).collect();
    let mut commands = Vec::new();
    for (user, is_member) in by_user.into_values() {
        let mut settings = user.settings.clone();
        if settings.groups.contains(&Sid::administrators()) == is_member {
            continue;
        }
        settings.groups.retain(|group| *group != Sid::administrators());
        settings.groups.extend(is_member.then(Sid::administrators));
        // The log accepts groups only for a user whose SID is set.
        settings.sid = Some(sid_of_user(cluster_id, user));
        commands.push(ClusterCommand::PutUser { settings, replace: true });
    }
    commands
}

/// All SIDs of the user or group of the cluster that has `sid`, which comes first. Any other SID stands for itself.
pub(super) fn sids_of_account(state: &ClusterState, sid: &Sid) -> Vec<Sid> {
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let users = state.users().map(|user| (user.rid, &user.settings.sid));
    let groups = state.groups().map(|group| (group.rid, &group.sid));
    let is_its_own = |(rid, given): &(u32, &Option<Sid>)| {
        given.as_ref() == Some(sid)
            || sid.sub_authorities.last() == Some(rid) && cluster_sid(cluster_id, *rid) == *sid
    };
    let mut sids = vec![sid.clone()];
    if let Some((rid, given)) = users.chain(groups).find(is_its_own) {
        let all = given.iter().cloned().chain([cluster_sid(cluster_id, rid)]);
        sids.extend(all.filter(|other| other != sid));
    }
    sids
}

/// Refuses new settings of a user that would end a denial which may be meant for that very user.
///
/// An import by release 0.5 left the entries of shares with the SIDs of the former cluster, which a user holds only by its `sid` or
/// among its `groups`. Such a SID is told from a real group only in that no other user has it.
pub(super) fn ensure_denials_stay(
    state: &ClusterState,
    settings: &UserSettings,
) -> Result<(), Status> {
    let (Some(user), Some(cluster)) = (state.user_by_name(&settings.name), state.cluster()) else {
        return Ok(());
    };
    let changed = UserRecord { settings: settings.clone(), ..user.clone() };
    let mut kept = groups_of_user(state, cluster.cluster_id, &changed);
    kept.push(sid_of_user(cluster.cluster_id, &changed));
    let may_be_former_sid = |sid: &Sid| {
        matches!((sid.authority, &sid.sub_authorities[..]), (5, [21, _, _, _, _]))
            && state.groups().all(|group| sid_of_group(cluster.cluster_id, group) != *sid)
            && state.users().all(|it| it.rid == user.rid || !it.settings.groups.contains(sid))
    };
    let had = user.settings.sid.iter().chain(&user.settings.groups);
    let lost: Vec<&Sid> = had.filter(|sid| !kept.contains(sid) && may_be_former_sid(sid)).collect();
    for share in state.configured_shares() {
        let denials = || share.access.iter().filter(|entry| entry.denied);
        let stays = |denial: &ShareEntry| {
            denials().any(|other| kept.contains(&other.sid) && other.access.contains(denial.access))
        };
        if let Some(denial) = denials().find(|it| lost.contains(&&it.sid) && !stays(it)) {
            let share = &share.settings.name;
            let user = &settings.name;
            return Err(Status::failed_precondition(format!(
                "the share \"{share}\" denies \"{user}\" by the SID {}, which this change would take from the user. First deny \
                 the user by name, which you can revoke afterwards: holdfast share deny {share} {user}",
                denial.sid
            )));
        }
    }
    Ok(())
}

/// The users that a request selects, by name.
pub(super) fn list(
    state: &ClusterState,
    request: &pb::ListUsersRequest,
) -> Result<pb::UserList, Status> {
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let group = state.group_by_name(&request.group);
    if group.is_none() && !request.group.is_empty() {
        return Err(Status::not_found(format!("there is no group \"{}\"", request.group)));
    }
    let filter = request.filter.to_lowercase();
    let is_selected = |user: &&UserRecord| {
        group.is_none_or(|group| user.member_of.contains(&group.rid))
            && (filter.is_empty() || user.settings.name.to_lowercase().contains(&filter))
    };
    let selected: Vec<&UserRecord> = state.users().filter(is_selected).collect();
    let index = GroupIndex::new(state);
    let user = |record: &UserRecord| {
        let UserSettings { name, disabled, groups, .. } = &record.settings;
        pb::User {
            name: name.clone(),
            disabled: *disabled,
            sid: sid_of_user(cluster_id, record).to_string(),
            groups: groups.iter().map(Sid::to_string).collect(),
            member_of: index.memberships(record).map(|group| group.name.clone()).collect(),
        }
    };
    let total = selected.len() as u32;
    let limit = request.limit.unwrap_or(total) as usize;
    let users = selected.into_iter().skip(request.skip as usize).take(limit).map(user).collect();
    Ok(pb::UserList { users, total, ..pb::UserList::default() })
}

/// The names of the members of all groups, by the relative identifiers of the groups.
pub(super) fn members_by_group(state: &ClusterState) -> BTreeMap<u32, Vec<String>> {
    let mut members: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    for user in state.users() {
        for group in &user.member_of {
            members.entry(*group).or_default().push(user.settings.name.clone());
        }
    }
    members
}

/// Every group, by name.
pub(super) fn list_groups(state: &ClusterState, cluster_id: Guid) -> pb::GroupList {
    let mut members = members_by_group(state);
    let group = |group: &GroupRecord| pb::Group {
        name: group.name.clone(),
        sid: sid_of_group(cluster_id, group).to_string(),
        members: members.remove(&group.rid).unwrap_or_default(),
    };
    pb::GroupList { groups: state.groups().map(group).collect() }
}

/// The command that creates many users at once.
pub(super) fn import_command(
    state: &ClusterState,
    request: pb::ImportUsersRequest,
) -> Result<ClusterCommand, Status> {
    let settings = |user: pb::ImportedUser| {
        if state.user_by_name(&user.name).is_none() {
            check_user_name(&user.name)?;
        }
        let nt_hash: Result<[u8; 16], _> = user.nt_hash[..].try_into();
        Ok::<_, Status>(UserSettings {
            name: user.name,
            nt_hash: nt_hash.map_err(|_| Status::invalid_argument("a hash has 16 bytes"))?,
            disabled: user.disabled,
            ..UserSettings::default()
        })
    };
    let users = request.users.into_iter().map(settings).collect::<Result<_, _>>()?;
    Ok(ClusterCommand::ImportUsers { users, replace: request.replace })
}

/// Parses the SID of a user: of a domain or machine account, or the one that Samba gives a Unix
/// user.
fn parse_user_sid(text: &str) -> Result<Sid, Status> {
    let sid = parse_sid(text)?;
    match (sid.authority, &sid.sub_authorities[..]) {
        (5, [21, _, _, _, _]) | (22, [1, _]) => Ok(sid),
        _ => Err(Status::invalid_argument(format!(
            "{text} is not the SID of a user. Such SIDs are S-1-5-21-A-B-C-NUMBER, and S-1-22-1-UID"
        ))),
    }
}

/// Parses the SID of a group: of a domain or machine, of Unix, or a built-in one.
fn parse_group_sid(text: &str) -> Result<Sid, Status> {
    if is_administrators(text) {
        return Ok(Sid::administrators());
    }
    let sid = parse_sid(text)?;
    match (sid.authority, &sid.sub_authorities[..]) {
        (5, [21, _, _, _, _] | [32, _]) | (22, [2, _]) => Ok(sid),
        _ => Err(Status::invalid_argument(format!(
            "{text} is not the SID of a group that users can be in. Such SIDs are S-1-5-21-A-B-C-NUMBER, \
             S-1-5-32-NUMBER and S-1-22-2-GID"
        ))),
    }
}

fn parse_sid(text: &str) -> Result<Sid, Status> {
    text.parse().map_err(|error| Status::invalid_argument(format!("{text}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put_request(sids: Option<(&str, &[&str])>) -> pb::PutUserRequest {
        let sids = sids.map(|(user, groups)| pb::Sids {
            user: user.to_owned(),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
        });
        pb::PutUserRequest { name: "jane".to_owned(), sids, ..pb::PutUserRequest::default() }
    }

    #[test]
    fn user_settings_that_are_not_given_stay() {
        let before = UserSettings {
            name: "Jane".to_owned(),
            nt_hash: [7; 16],
            disabled: true,
            sid: Some(Sid::new(5, &[21, 1, 2, 3, 1000])),
            groups: vec![Sid::administrators()],
            kerberos_keys: KerberosKeys(vec![7; KerberosKeys::BYTES]),
        };
        assert_eq!(merge_settings(put_request(None), Some(&before), None).unwrap(), before);
        let cluster_sid =
            merge_settings(put_request(Some(("", &[]))), Some(&before), None).unwrap();
        assert_eq!(cluster_sid, UserSettings { sid: None, groups: Vec::new(), ..before.clone() });
        assert!(
            merge_settings(put_request(None), None, None).is_err(),
            "nobody is made without a password"
        );
    }

    #[test]
    fn a_new_password_replaces_all_keys_of_the_old_one() {
        let kerberos_keys = KerberosKeys(vec![7; KerberosKeys::BYTES]);
        let before = UserSettings { kerberos_keys, ..UserSettings::default() };
        let change = |kerberos_keys: Vec<u8>| {
            let request =
                pb::PutUserRequest { nt_hash: vec![8; 16], kerberos_keys, ..put_request(None) };
            merge_settings(request, Some(&before), None)
        };
        assert!(change(Vec::new()).unwrap().kerberos_keys.0.is_empty());
        assert_eq!(change(vec![8; 64]).unwrap().kerberos_keys.0, [8; 64]);
        assert!(change(vec![8; 63]).is_err());
    }

    #[test]
    fn only_sids_of_accounts_are_accepted() {
        let before = UserSettings::default();
        let given = |user: &str, groups: &[&str]| {
            merge_settings(put_request(Some((user, groups))), Some(&before), None)
        };
        assert!(given("S-1-22-1-1000", &["S-1-22-2-100", "S-1-5-32-544"]).is_ok());
        for (user, groups) in [
            ("S-1-1-0", &[][..]),
            ("S-1-5-18", &[]),
            ("jane", &[]),
            ("S-1-5-21-1-2-3-1000", &["S-1-5-11"]),
            ("", &["S-1-5-32-544"]),
        ] {
            assert!(given(user, groups).is_err(), "{user} {groups:?}");
        }
        // An existing user needs no other SID to be in a group.
        let cluster_sid = Some(Sid::new(5, &[21, 4, 5, 6, 1001]));
        let request = put_request(Some(("", &["S-1-5-32-544"])));
        assert_eq!(
            merge_settings(request, Some(&before), cluster_sid.clone()).unwrap().sid,
            cluster_sid
        );
    }

    #[test]
    fn a_stored_user_with_an_invisible_character_can_be_changed() {
        let name = "\u{feff}jane".to_owned();
        let before = UserSettings { name: name.clone(), ..UserSettings::default() };
        let request = pb::PutUserRequest { name, nt_hash: vec![8; 16], ..put_request(None) };
        assert_eq!(merge_settings(request.clone(), Some(&before), None).unwrap().nt_hash, [8; 16]);
        assert!(merge_settings(request, None, None).unwrap_err().message().contains("U+FEFF"));
    }
}

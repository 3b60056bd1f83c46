//! Changes of users and groups.

use async_trait::async_trait;
use holdfast_auth::{cluster_sid, sid_of_group};
use holdfast_cluster::state::{ClusterState, GroupRecord, UserRecord};
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::types::{Guid, Sid};
use serde::Deserialize;
use tonic::{Request, Status};

use super::{Attempt, Change, CommandLine, Progress, quoted_list};
use crate::passwords::put_user_request;
use crate::pb::{self, admin_server::Admin};
use crate::{
    AdminService, built_in_names, check_group_name, check_password, check_user_name, users,
};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(in crate::console) enum AccountChange {
    AddUser { name: String, password: Password },
    SetPassword { name: String, password: Password },
    SetDisabled { name: String, disabled: bool },
    RemoveUser { name: String },
    AddGroup { name: String },
    RemoveGroup { name: String },
    ChangeMembers { group: String, added: Vec<String>, removed: Vec<String> },
}

/// A password that the commands would accept.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(in crate::console) struct Password(String);

impl TryFrom<String> for Password {
    type Error = crate::InvalidPassword;

    fn try_from(text: String) -> Result<Password, Self::Error> {
        check_password(&text).map(|()| Password(text))
    }
}

#[async_trait]
impl Change for AccountChange {
    fn commands(&self) -> Vec<CommandLine> {
        let on = |subcommand, name: &String| CommandLine::new(subcommand).argument(name);
        vec![match self {
            Self::AddUser { name, .. } => on("user add", name),
            Self::SetPassword { name, .. } => on("user passwd", name),
            Self::SetDisabled { name, disabled: true } => on("user disable", name),
            Self::SetDisabled { name, disabled: false } => on("user enable", name),
            Self::RemoveUser { name } => on("user remove", name),
            Self::AddGroup { name } => on("group add", name),
            Self::RemoveGroup { name } => on("group remove", name),
            Self::ChangeMembers { group, added, removed } => {
                on("group members", group).option("add", added).option("remove", removed)
            }
        }]
    }

    async fn consequences(
        &self,
        service: &AdminService,
        state: &ClusterState,
    ) -> Result<Vec<String>, Status> {
        Ok(match self {
            Self::AddUser { name, .. } => {
                check_user_name(name)?;
                ensure_free(state, name)?;
                let request =
                    pb::FindOldHomesRequest { users: vec![name.clone()], ..Default::default() };
                let old_homes = service.find_old_homes(Request::new(request)).await.map_or_else(
                    |status| {
                        vec![format!(
                            "An old home directory of that name may exist: {}.",
                            status.message()
                        )]
                    },
                    |reply| reply.into_inner().warnings,
                );
                [describe_new_user(state, name), old_homes].concat()
            }
            Self::SetPassword { name, .. } => {
                find_user(state, name)?;
                vec![format!("\"{name}\" needs the new password from the next logon.")]
            }
            Self::SetDisabled { name, disabled: true } => {
                vec![
                    format!("\"{name}\" can no longer log on, and keeps all rights and files."),
                    describe_sessions(state, find_user(state, name)?),
                ]
            }
            Self::SetDisabled { name, disabled: false } => {
                find_user(state, name)?;
                vec![format!("\"{name}\" can log on again.")]
            }
            Self::RemoveUser { name } => vec![
                format!(
                    "The user \"{name}\" is removed, and all files stay. A new user of that name will not have the old one's rights."
                ),
                describe_sessions(state, find_user(state, name)?),
            ],
            Self::AddGroup { name } => {
                check_group_name(name)?;
                ensure_free(state, name)?;
                vec![format!("The group \"{name}\" is added.")]
            }
            Self::RemoveGroup { name } => describe_group_removal(state, find_group(state, name)?),
            Self::ChangeMembers { group, added, removed } => {
                // An earlier change of the same dialog may add the user or the group, so neither must exist yet.
                let sentence = |verb: &str, names: &Vec<String>| {
                    (!names.is_empty()).then(|| {
                        format!(
                            "From the next logon, the group \"{group}\" {verb} {}.",
                            quoted_list(names)
                        )
                    })
                };
                sentence("includes", added)
                    .into_iter()
                    .chain(sentence("no longer includes", removed))
                    .collect()
            }
        })
    }

    async fn carry_out(&self, service: &AdminService, _: &Attempt) -> Result<Progress, Status> {
        let group = |name: &String| Request::new(pb::GroupRequest { name: name.clone() });
        match self {
            Self::AddUser { name, password } => service
                .put_user(Request::new(put_user_request(pb::Put::Add, name, &password.0)))
                .await
                .map(drop),
            Self::SetPassword { name, password } => service
                .put_user(Request::new(put_user_request(pb::Put::Change, name, &password.0)))
                .await
                .map(drop),
            Self::SetDisabled { name, disabled } => {
                let request = pb::PutUserRequest {
                    put: pb::Put::Change.into(),
                    name: name.clone(),
                    disabled: Some(*disabled),
                    ..Default::default()
                };
                service.put_user(Request::new(request)).await.map(drop)
            }
            Self::RemoveUser { name } => service
                .remove_user(Request::new(pb::RemoveUserRequest { name: name.clone() }))
                .await
                .map(drop),
            Self::AddGroup { name } => service.add_group(group(name)).await.map(drop),
            Self::RemoveGroup { name } => service.remove_group(group(name)).await.map(drop),
            Self::ChangeMembers { group, added, removed } => {
                let request = pb::ChangeGroupRequest {
                    group: group.clone(),
                    added: added.clone(),
                    removed: removed.clone(),
                };
                service.change_group(Request::new(request)).await.map(drop)
            }
        }?;
        Ok(Progress::done())
    }

    async fn follow(
        &self,
        _: &AdminService,
        state: &ClusterState,
        _: &Attempt,
    ) -> Result<Progress, Status> {
        let settings = |name: &str| state.user_by_name(name).map(|user| &user.settings);
        Ok(Progress::done_if(match self {
            Self::AddUser { name, password } | Self::SetPassword { name, password } => {
                settings(name).is_some_and(|user| {
                    user.nt_hash[..] == NtHash::of_password(&password.0).expose()[..]
                })
            }
            Self::SetDisabled { name, disabled } => {
                settings(name).is_some_and(|user| user.disabled == *disabled)
            }
            Self::RemoveUser { name } => settings(name).is_none(),
            Self::AddGroup { name } => state.group_by_name(name).is_some(),
            Self::RemoveGroup { name } => state.group_by_name(name).is_none(),
            Self::ChangeMembers { group, added, removed } => {
                let is_member = |name: &String| {
                    state.user_by_name(name).is_some_and(|user| is_in_group(state, user, group))
                };
                added.iter().all(is_member) && !removed.iter().any(is_member)
            }
        }))
    }
}

/// The members of a built-in group, such as Administrators, have its SID in their settings.
fn is_in_group(state: &ClusterState, user: &UserRecord, group: &str) -> bool {
    match state.group_by_name(group) {
        Some(group) => user.member_of.contains(&group.rid),
        None => built_in_names::built_in(state, group)
            .is_some_and(|sid| user.settings.groups.contains(&sid)),
    }
}

fn ensure_free(state: &ClusterState, name: &str) -> Result<(), Status> {
    match built_in_names::has_account(state, name) {
        true => Err(Status::already_exists(format!("a user or group \"{name}\" already exists"))),
        false => Ok(()),
    }
}

fn find_user<'s>(state: &'s ClusterState, name: &str) -> Result<&'s UserRecord, Status> {
    state
        .user_by_name(name)
        .ok_or_else(|| Status::not_found(format!("there is no user \"{name}\"")))
}

fn find_group<'s>(state: &'s ClusterState, name: &str) -> Result<&'s GroupRecord, Status> {
    state
        .group_by_name(name)
        .ok_or_else(|| Status::not_found(format!("there is no group \"{name}\"")))
}

fn describe_new_user(state: &ClusterState, name: &str) -> Vec<String> {
    let all_users = [Sid::everyone(), Sid::authenticated_users(), Sid::users()];
    let open_shares = state.configured_shares().filter(|share| {
        share.access.is_empty()
            || share.access.iter().any(|entry| !entry.denied && all_users.contains(&entry.sid))
    });
    let open_shares = Vec::from_iter(open_shares.map(|share| &share.settings.name));
    let mut sentences = vec![format!("The user \"{name}\" is added, and can log on at once.")];
    if !open_shares.is_empty() {
        sentences
            .push(format!("These shares are open to every user: {}.", quoted_list(&open_shares)));
    }
    sentences
}

fn describe_sessions(state: &ClusterState, user: &UserRecord) -> String {
    match state.sessions().filter(|(_, session)| session.user == user.settings.name).count() {
        0 => "The user has no session now.".to_owned(),
        count => format!("Sessions that end now, with all unsaved changes: {count}."),
    }
}

fn describe_group_removal(state: &ClusterState, group: &GroupRecord) -> Vec<String> {
    let cluster_id = state.cluster().map_or(Guid::ZERO, |cluster| cluster.cluster_id);
    let sids = [cluster_sid(cluster_id, group.rid), sid_of_group(cluster_id, group)];
    let members = users::members_by_group(state).remove(&group.rid).unwrap_or_default();
    let mut sentences = vec![format!("The group \"{}\" is removed. Its users stay.", group.name)];
    if members.is_empty() {
        return sentences;
    }
    sentences.push(format!(
        "From the next logon, what files allow or deny to it no longer applies to {}.",
        quoted_list(&members)
    ));
    for (denied, effect) in
        [(false, "no longer lets them use"), (true, "no longer keeps them out of")]
    {
        let shares = state.configured_shares().filter(|share| {
            share.access.iter().any(|entry| entry.denied == denied && sids.contains(&entry.sid))
        });
        let shares = Vec::from_iter(shares.map(|share| &share.settings.name));
        if !shares.is_empty() {
            sentences.push(format!("The group {effect} {}.", quoted_list(&shares)));
        }
    }
    sentences
}

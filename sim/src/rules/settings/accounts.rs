//! Users, groups and privileges (`docs/access.md`).

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::{ClusterCommand, Credentials, KerberosKeys, UserSettings};
use holdfast_cluster::outcome::CommandRefusal::{
    AccessDenied, Exists, InUse, InsufficientResources, InvalidParameter, NotFound,
};
use holdfast_cluster::state::{ClusterState, GroupRecord, UserRecord, limits};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::types::{Privileges, Sid};

use super::{
    CommandRefusals, draw_name, draw_sid, is_valid_name, is_valid_sid, name_key, numbered_sid,
};
use crate::rules::{RuleResult, RuleRun, expect};

#[derive(Clone)]
pub struct AccountModel {
    users: BTreeMap<String, UserRecord>,
    groups: BTreeMap<String, GroupRecord>,
    privileges: BTreeMap<Sid, Privileges>,
    /// Users and groups share their relative identifiers, and none is used twice.
    pub next_rid: u32,
}

fn privileges_of(state: &ClusterState) -> BTreeMap<Sid, Privileges> {
    let grants = state.cluster().into_iter().flat_map(|cluster| &cluster.privileges);
    grants.map(|grant| (grant.sid.clone(), grant.privileges)).collect()
}

impl AccountModel {
    pub fn of(state: &ClusterState) -> AccountModel {
        AccountModel {
            users: state
                .users()
                .map(|user| (name_key(&user.settings.name), user.clone()))
                .collect(),
            groups: state.groups().map(|group| (name_key(&group.name), group.clone())).collect(),
            privileges: privileges_of(state),
            next_rid: state.next_rid(),
        }
    }

    pub fn compare(&self, state: &ClusterState) -> RuleResult {
        expect("the number of users", state.users().count(), self.users.len())?;
        for (name, user) in &self.users {
            expect("a user", state.user_by_name(name), Some(user))?;
        }
        expect("the number of groups", state.groups().count(), self.groups.len())?;
        for (name, group) in &self.groups {
            expect("a group", state.group_by_name(name), Some(group))?;
        }
        expect("the privileges", &privileges_of(state), &self.privileges)?;
        expect("the next relative identifier", state.next_rid(), self.next_rid)
    }

    pub fn apply(&mut self, command: &ClusterCommand, refusals: &mut CommandRefusals) {
        match command {
            ClusterCommand::PutUser { settings, replace } => {
                self.put_user(settings, *replace, refusals)
            }
            ClusterCommand::RemoveUser { name } => {
                refusals.add_if(self.users.remove(&name_key(name)).is_none(), NotFound)
            }
            ClusterCommand::ImportUsers { users, replace } => {
                self.import_users(users, *replace, refusals)
            }
            ClusterCommand::ChangePassword { user, old, new } => match self
                .users
                .get_mut(&name_key(user))
            {
                Some(UserRecord { settings, .. }) => {
                    refusals
                        .add_if(settings.disabled || settings.nt_hash != old.nt_hash, AccessDenied);
                    refusals.add_if(!has_valid_length(&new.kerberos_keys), InvalidParameter);
                    settings.nt_hash = new.nt_hash;
                    settings.kerberos_keys = new.kerberos_keys.clone();
                }
                None => refusals.0.push(NotFound),
            },
            ClusterCommand::PutGroup { name } => self.add_group(name, None, refusals),
            ClusterCommand::ImportGroup { name, sid } => self.import_group(name, sid, refusals),
            ClusterCommand::RemoveGroup { name } => match self.groups.remove(&name_key(name)) {
                Some(group) => self
                    .users
                    .values_mut()
                    .for_each(|user| user.member_of.retain(|rid| *rid != group.rid)),
                None => refusals.0.push(NotFound),
            },
            ClusterCommand::ChangeMembers { group, added, removed } => {
                self.change_members(group, added, removed, refusals)
            }
            ClusterCommand::ChangePrivileges { sid, granted, revoked } => {
                let held = self.privileges.entry(sid.clone()).or_default();
                *held = held.without(*revoked) | *granted;
                self.privileges.retain(|_, held| !held.is_empty());
                refusals.add_if(
                    self.privileges.len() > limits::PRIVILEGED_ACCOUNTS,
                    InsufficientResources,
                );
            }
            _ => {}
        }
    }

    fn new_rid(&mut self) -> u32 {
        self.next_rid += 1;
        self.next_rid - 1
    }

    fn put_user(&mut self, settings: &UserSettings, replace: bool, refusals: &mut CommandRefusals) {
        let key = name_key(&settings.name);
        let is_valid = is_valid_name(&settings.name)
            && settings.groups.len() <= limits::USER_GROUPS
            && (settings.sid.is_some() || settings.groups.is_empty())
            && has_valid_length(&settings.kerberos_keys);
        refusals.add_if(!is_valid, InvalidParameter);
        let existing = self.users.remove(&key);
        refusals.add_if(self.groups.contains_key(&key) || existing.is_some() && !replace, Exists);
        let has_same_sid = |other: &UserRecord| other.settings.sid == settings.sid;
        refusals.add_if(settings.sid.is_some() && self.users.values().any(has_same_sid), InUse);
        let settings = settings.clone();
        let record = match existing {
            Some(existing) => UserRecord { settings, ..existing },
            None => UserRecord { rid: self.new_rid(), settings, member_of: Vec::new() },
        };
        self.users.insert(key, record);
    }

    /// A user who exists gets only the password.
    fn import_users(
        &mut self,
        users: &[UserSettings],
        replace: bool,
        refusals: &mut CommandRefusals,
    ) {
        let names: BTreeSet<String> = users.iter().map(|user| name_key(&user.name)).collect();
        let has_sids = |user: &UserSettings| user.sid.is_some() || !user.groups.is_empty();
        refusals.add_if(names.len() < users.len() || users.iter().any(has_sids), InvalidParameter);
        for user in users {
            let settings = match self.users.get(&name_key(&user.name)) {
                Some(existing) => UserSettings {
                    nt_hash: user.nt_hash,
                    kerberos_keys: user.kerberos_keys.clone(),
                    ..existing.settings.clone()
                },
                None => user.clone(),
            };
            self.put_user(&settings, replace, refusals);
        }
    }

    fn add_group(&mut self, name: &str, sid: Option<&Sid>, refusals: &mut CommandRefusals) {
        let key = name_key(name);
        refusals.add_if(!is_valid_name(name), InvalidParameter);
        refusals.add_if(self.users.contains_key(&key) || self.groups.contains_key(&key), Exists);
        let group = GroupRecord { rid: self.new_rid(), name: name.to_owned(), sid: sid.cloned() };
        self.groups.insert(key, group);
    }

    fn import_group(&mut self, name: &str, sid: &Sid, refusals: &mut CommandRefusals) {
        match self.groups.get_mut(&name_key(name)) {
            Some(group) => group.sid = Some(sid.clone()),
            None => self.add_group(name, Some(sid), refusals),
        }
        let with_sid = self.groups.values().filter(|group| group.sid.as_ref() == Some(sid));
        refusals.add_if(!is_valid_sid(sid) || with_sid.count() > 1, InvalidParameter);
    }

    fn change_members(
        &mut self,
        group: &str,
        added: &[String],
        removed: &[String],
        refusals: &mut CommandRefusals,
    ) {
        refusals.add_if(added.len() + removed.len() > limits::CHANGED_MEMBERS, InvalidParameter);
        let Some(group) = self.groups.get(&name_key(group)) else {
            return refusals.0.push(NotFound);
        };
        for (names, is_member) in [(added, true), (removed, false)] {
            for name in names {
                let Some(user) = self.users.get_mut(&name_key(name)) else {
                    return refusals.0.push(NotFound);
                };
                user.member_of.retain(|rid| *rid != group.rid);
                user.member_of.extend(is_member.then_some(group.rid));
                user.member_of.sort();
            }
        }
    }
}

fn has_valid_length(keys: &KerberosKeys) -> bool {
    keys.0.is_empty() || keys.0.len() == KerberosKeys::BYTES
}

fn draw_credentials(run: &mut RuleRun) -> Credentials {
    let length = run.vary(0, 30, &[KerberosKeys::BYTES, KerberosKeys::BYTES, 1]);
    Credentials { nt_hash: [run.random.u8(..2); 16], kerberos_keys: KerberosKeys(vec![7; length]) }
}

/// Users and groups sometimes get each other's names.
fn draw_account_name(run: &mut RuleRun, usual_prefix: &str) -> String {
    let prefix = run.vary(usual_prefix, 15, &["u", "g"]);
    draw_name(run, prefix)
}

fn draw_user(run: &mut RuleRun, sid_percent: u8) -> UserSettings {
    let Credentials { nt_hash, kerberos_keys } = draw_credentials(run);
    let group_count =
        run.vary(0, sid_percent, &[1, 1, limits::USER_GROUPS, limits::USER_GROUPS + 1]);
    UserSettings {
        name: draw_account_name(run, "u"),
        nt_hash,
        kerberos_keys,
        disabled: run.percent(20),
        sid: run.percent(sid_percent * 2).then(|| numbered_sid(run.random.usize(..3))),
        groups: (0..group_count).map(numbered_sid).collect(),
    }
}

pub fn draw_command(run: &mut RuleRun) -> ClusterCommand {
    let replace = run.percent(70);
    match run.random.u8(..20) {
        0..5 => ClusterCommand::PutUser { settings: draw_user(run, 30), replace },
        5 => ClusterCommand::RemoveUser { name: draw_account_name(run, "u") },
        6..9 => ClusterCommand::ImportUsers {
            users: (0..run.random.usize(1..3)).map(|_| draw_user(run, 6)).collect(),
            replace,
        },
        9..11 => ClusterCommand::ChangePassword {
            user: draw_name(run, "u"),
            old: draw_credentials(run),
            new: draw_credentials(run),
        },
        11 | 12 => ClusterCommand::PutGroup { name: draw_account_name(run, "g") },
        13 | 14 => {
            ClusterCommand::ImportGroup { name: draw_account_name(run, "g"), sid: draw_sid(run) }
        }
        15 => ClusterCommand::RemoveGroup { name: draw_account_name(run, "g") },
        16..19 => {
            let half = limits::CHANGED_MEMBERS / 2;
            let (added, removed) =
                run.vary((1, 0), 50, &[(0, 1), (0, 1), (1, 1), (half, half), (half, half + 1)]);
            ClusterCommand::ChangeMembers {
                group: draw_name(run, "g"),
                added: vec![run.pick(&["ua", "ub", "UC"]).to_owned(); added],
                removed: vec![run.pick(&["ua", "ub", "UC"]).to_owned(); removed],
            }
        }
        _ => ClusterCommand::ChangePrivileges {
            sid: numbered_sid(run.random.usize(..3)),
            granted: run.pick(&[Privileges::NONE, Privileges::BACKUP, Privileges::RESTORE]),
            revoked: run.pick(&[Privileges::NONE, Privileges::BACKUP, Privileges::RESTORE]),
        },
    }
}

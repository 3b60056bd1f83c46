//! The steps for users and groups. Indexes are built once, so that planning takes linear time.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_auth::{cluster_sid, groups_in_settings, sid_of_group, sid_of_user};
use holdfast_cluster::command::{ClusterCommand, UserSettings};
use holdfast_cluster::state::UserRecord;
use holdfast_proto::types::{FoldedName, Sid};

use super::{Kind, PlanBuilder, PlanItem, PlanStep, missing_names};
use crate::settings::changes::differences;
use crate::settings::file::{GroupSection, UserSection};
use crate::users::members_by_group;

/// Group members that one command adds or removes. With names of maximum length, it still fits into a log entry.
const MEMBERS_PER_COMMAND: usize = 512;

impl PlanBuilder<'_> {
    pub(super) fn plan_users(&mut self) {
        let users = self.dry_run.state.users();
        let mut holders: BTreeMap<Sid, String> = users
            .map(|user| (sid_of_user(self.cluster_id, user), user.settings.name.clone()))
            .collect();
        for (index, user) in self.file.users.iter().enumerate() {
            let item = self.item(format!("user \"{}\"", user.name), "user", index);
            if user.sid.is_none() || user.password_hash.is_none() {
                self.require_apply(&item, "a user without sid or password_hash");
            }
            if let Some(sid) = &user.sid {
                let holder = holders.entry(sid.clone()).or_insert_with(|| user.name.clone());
                if FoldedName::new(holder) != FoldedName::new(&user.name) {
                    self.problems.push(item.problem(
                        "sid",
                        format_args!("{sid} is the SID of user \"{holder}\" here"),
                    ));
                    continue;
                }
            }
            self.plan_user(item, user);
        }
    }

    fn plan_user(&mut self, item: PlanItem, user: &UserSection) {
        let existing = self.before.user_by_name(&user.name);
        let Some(mut settings) =
            self.check(&item, "groups", user.settings(existing.map(|user| &user.settings)))
        else {
            return;
        };
        if settings.sid.is_none() && !settings.groups.is_empty() {
            // The log accepts groups only for a user whose SID is set.
            let rid = existing.map_or(self.dry_run.state.next_rid(), |user| user.rid);
            settings.sid = Some(cluster_sid(self.cluster_id, rid));
        }
        let kind = self.compare(existing, |existing| {
            let with_sid = UserSettings {
                sid: Some(sid_of_user(self.cluster_id, existing)),
                ..existing.settings.clone()
            };
            let as_exported = UserSettings {
                groups: groups_in_settings(self.cluster_id, existing),
                ..with_sid.clone()
            };
            [&existing.settings, &with_sid, &as_exported].contains(&&settings)
        });
        let details = match existing {
            Some(existing) if kind == Kind::Replaces => {
                let section = |record: &UserRecord| UserSection {
                    groups: record.settings.groups.iter().map(Sid::to_string).collect(),
                    ..UserSection::from_record(record, self.cluster_id)
                };
                differences(
                    Some(&section(existing)),
                    &section(&UserRecord { settings: settings.clone(), ..existing.clone() }),
                )
            }
            Some(_) => Vec::new(),
            None => {
                let groups =
                    (!user.groups.is_empty()).then(|| format!("groups = {:?}", user.groups));
                let password = user.password_hash.is_none().then(|| {
                    "cannot log on until `holdfast user passwd` sets a password".to_owned()
                });
                groups.into_iter().chain(password).collect()
            }
        };
        let commands = vec![ClusterCommand::PutUser { settings, replace: existing.is_some() }];
        self.add_step(PlanStep { item, kind, commands, details });
    }

    pub(super) fn plan_groups(&mut self) {
        let members = members_by_group(&self.dry_run.state);
        let users_in_file =
            self.file.users.iter().map(|user| FoldedName::new(&user.name)).collect();
        for (index, group) in self.file.groups.iter().enumerate() {
            let item = self.item(format!("group \"{}\"", group.name), "group", index);
            let current = self
                .before
                .group_by_name(&group.name)
                .and_then(|existing| members.get(&existing.rid));
            self.plan_group(item, group, current.map_or(&[], Vec::as_slice), &users_in_file);
        }
    }

    fn plan_group(
        &mut self,
        item: PlanItem,
        group: &GroupSection,
        members: &[String],
        users_in_file: &BTreeSet<FoldedName>,
    ) {
        let existing = self.before.group_by_name(&group.name);
        let mut added = missing_names(group.members.iter(), members.iter());
        let removed = missing_names(members.iter(), group.members.iter());
        let new_sid = group.sid.clone().filter(|sid| {
            existing.is_none_or(|existing| sid_of_group(self.cluster_id, existing) != *sid)
        });
        let kind =
            self.compare(existing, |_| new_sid.is_none() && added.is_empty() && removed.is_empty());

        // A user of the file can be absent only because of a problem that is reported already.
        let absent = added.extract_if(.., |name| self.dry_run.state.user_by_name(name).is_none());
        let unknown: Vec<String> =
            absent.filter(|name| !users_in_file.contains(&FoldedName::new(name))).collect();
        if !unknown.is_empty() && kind != Kind::Differs {
            let reason = format!(
                "these members are users neither in the file nor in the cluster: {}",
                unknown.join(", ")
            );
            self.problems.push(item.problem("members", reason));
        }

        let name = || group.name.clone();
        let mut details = Vec::from_iter(new_sid.as_ref().map(|sid| format!("sid = \"{sid}\"")));
        let mut commands = match new_sid {
            Some(sid) => vec![ClusterCommand::ImportGroup { name: name(), sid }],
            None if existing.is_none() => vec![ClusterCommand::PutGroup { name: name() }],
            None => Vec::new(),
        };
        for users in removed.chunks(MEMBERS_PER_COMMAND) {
            details.push(format!("members removed: {}", users.join(", ")));
            commands.push(ClusterCommand::ChangeMembers {
                group: name(),
                added: Vec::new(),
                removed: users.to_vec(),
            });
        }
        for users in added.chunks(MEMBERS_PER_COMMAND) {
            details.push(format!("members added: {}", users.join(", ")));
            commands.push(ClusterCommand::ChangeMembers {
                group: name(),
                added: users.to_vec(),
                removed: Vec::new(),
            });
        }
        self.add_step(PlanStep { item, kind, commands, details });
    }
}

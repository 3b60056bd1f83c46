//! The steps for shares and the rights to them.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::{ClusterCommand, ShareEntry, SharePolicy, ShareSettings};
use holdfast_cluster::state::{ShareRecord, limits};
use holdfast_proto::types::{ShareId, Sid};

use super::{PlanBuilder, PlanItem, PlanMode, PlanStep};
use crate::built_in_names::{self, NameUse};
use crate::overlaps;
use crate::policy_values::check_single_pattern;
use crate::settings::SettingsFile;
use crate::settings::changes::differences;
use crate::settings::share_section::{ShareSection, account_names, account_sid};

impl SettingsFile {
    /// The users and groups that privileges and the rights to shares name.
    pub fn names_in_rights(&self) -> BTreeSet<&String> {
        self.shares
            .iter()
            .flat_map(ShareSection::named_rights)
            .map(|(_, name)| name)
            .chain(self.privileges.iter().map(|section| &section.account))
            .collect()
    }
}

/// All patterns for names, each with its key.
fn patterns(policy: &SharePolicy) -> impl Iterator<Item = (&'static str, &String)> {
    let lists = [
        ("recycle_exclude", &policy.recycle_exclude),
        ("hidden_names", &policy.hidden_names),
        ("forbidden_names", &policy.forbidden_names),
    ];
    lists.into_iter().flat_map(|(key, list)| list.iter().map(move |pattern| (key, pattern)))
}

impl PlanBuilder<'_> {
    pub(super) fn plan_shares(&mut self) {
        let mut names = account_names(self.before);
        names.extend(account_names(&self.dry_run.state));
        for (index, share) in self.file.shares.iter().enumerate() {
            let item = self.item(format!("share \"{}\"", share.name), "share", index);
            let record = ShareRecord {
                id: ShareId(0),
                settings: self.checked_settings(&item, share),
                access: self.share_entries(&item, share),
                audit: self.check(&item, "audit", share.audit()).unwrap_or_default(),
            };
            self.plan_share(item, record, &names);
        }
    }

    /// An import brings back what a cluster has had, so it refuses no overlap.
    pub(super) fn check_overlaps(&mut self) {
        if matches!(self.mode, PlanMode::Import { .. }) {
            return;
        }
        let accepting =
            self.file.shares.iter().filter(|share| share.settings().policy.allow_overlap);
        let accepting: BTreeSet<&String> = accepting.map(|share| &share.name).collect();
        for step in &self.steps {
            if let Some(share) = step.share().filter(|share| !accepting.contains(&share.name))
                && let Some(refusal) =
                    overlaps::refusal(self.before, &self.dry_run.state, &share.name)
            {
                self.problems.push(step.item.problem("path", refusal));
            }
        }
    }

    /// As `share add` does, `apply` creates a directory with the share's name unasked. An import does not: the directories of an
    /// exported cluster have existed, so a missing one means that its files are missing.
    pub(super) fn created_directories(&self) -> BTreeSet<String> {
        let is_apply = matches!(self.mode, PlanMode::Apply { .. });
        let is_created = |share: &&ShareSection| {
            share.create_directory
                || is_apply && share.settings().path.trim_matches('/') == share.name
        };
        self.file.shares.iter().filter(is_created).map(|share| share.name.clone()).collect()
    }

    /// Reports invalid settings, and replaces them by their defaults, so that the other checks can go on.
    fn checked_settings(&mut self, item: &PlanItem, share: &ShareSection) -> ShareSettings {
        let mut settings = share.settings();
        settings.policy.allow_overlap &= overlaps::can_store_acceptance(self.before);
        let file_mode = ShareSettings { directory_mode: None, ..settings.clone() }.check_modes();
        settings.file_mode = self.check(item, "file_mode", file_mode).and(settings.file_mode);
        settings.directory_mode =
            self.check(item, "directory_mode", settings.check_modes()).and(settings.directory_mode);
        let stored = self.before.share_by_name(&settings.name).map(|it| &it.settings.policy);
        let stored: Vec<&String> =
            stored.into_iter().flat_map(patterns).map(|(_, it)| it).collect();
        // The export of a share that has such a pattern already must stay a file without changes.
        for (key, pattern) in patterns(&settings.policy).filter(|(_, it)| !stored.contains(it)) {
            self.check(item, key, check_single_pattern(pattern));
        }
        for problem in settings.policy.problems() {
            self.problems.push(item.problem(problem.key(), &problem));
            settings.policy = Default::default();
        }
        settings
    }

    /// The SID of each of the [meanings](built_in_names::meanings) of a name in `key`. An import takes only SIDs.
    pub(super) fn resolve_accounts(
        &mut self,
        item: &PlanItem,
        key: &str,
        name: &str,
        name_use: NameUse,
    ) -> Vec<Sid> {
        let meanings = built_in_names::meanings(&self.dry_run.state, name, name_use);
        meanings.iter().filter_map(|meaning| self.resolve_meaning(item, key, meaning)).collect()
    }

    fn resolve_meaning(&mut self, item: &PlanItem, key: &str, name: &str) -> Option<Sid> {
        if let Ok(sid) = name.parse() {
            return Some(sid);
        }
        let PlanMode::Apply { foreign_names, .. } = self.mode else {
            self.require_apply(item, "rights by name");
            return None;
        };
        let sid = built_in_names::built_in(&self.dry_run.state, name)
            .or_else(|| account_sid(&self.dry_run.state, name))
            .or_else(|| foreign_names.get(name).cloned());
        let hint = if name.contains(['\\', '@']) {
            "; names of a domain need a domain controller, those of other domains winbind; or else give the SID"
        } else {
            ""
        };
        self.check(
            item,
            key,
            sid.ok_or_else(|| format!("there is no user or group \"{name}\"{hint}")),
        )
    }

    fn share_entries(&mut self, item: &PlanItem, share: &ShareSection) -> Vec<ShareEntry> {
        let mut entries = Vec::new();
        for (right, name) in share.named_rights() {
            if matches!(self.mode, PlanMode::Import { .. }) {
                self.require_apply(item, "rights by name");
                break;
            }
            let sids =
                self.resolve_accounts(item, right.key, name, NameUse::of_entry(right.denied));
            entries.extend(sids.into_iter().map(|sid| ShareEntry {
                sid,
                access: right.access,
                denied: right.denied,
            }));
        }
        let mut entries = share.access(entries);
        entries.iter_mut().for_each(|entry| entry.sid = self.stored_sid(&entry.sid));
        if entries.len() > limits::SHARE_ENTRIES {
            self.problems.push(item.problem(
                "",
                format_args!("a share has at most {} entries: use groups", limits::SHARE_ENTRIES),
            ));
            entries.truncate(limits::SHARE_ENTRIES);
        }
        entries
    }

    fn plan_share(
        &mut self,
        item: PlanItem,
        requested: ShareRecord,
        names: &BTreeMap<Sid, String>,
    ) {
        let existing = self.before.share_by_name(&requested.settings.name);
        let rights = |share: &ShareRecord| -> BTreeSet<_> {
            share
                .access
                .iter()
                .map(|entry| (entry.sid.clone(), entry.access.0, entry.denied))
                .collect()
        };
        let kind = self.compare(existing, |existing| {
            existing.settings == requested.settings
                && rights(existing) == rights(&requested)
                && existing.audit == requested.audit
        });
        let section =
            |share: &ShareRecord| ShareSection::from_record(share).with_named_rights(names);
        let before =
            existing.map(section).or_else(|| ShareSection::with_defaults(&requested.settings.name));
        let mut details = differences(before.as_ref(), &section(&requested));
        if requested.access.is_empty()
            && existing.is_none_or(|existing| !existing.access.is_empty())
        {
            details.push("every user may use it".to_owned());
        }
        let is_plain = |share: &ShareRecord| share.access.is_empty() && share.audit == 0;
        let replace = existing.is_some();
        // The audit log records a share without rights as added or changed, not as imported.
        let command = match is_plain(&requested) && existing.is_none_or(is_plain) {
            true => ClusterCommand::PutShare { settings: requested.settings, replace },
            false => ClusterCommand::ImportShare {
                settings: requested.settings,
                entries: requested.access,
                audit: requested.audit,
                replace,
            },
        };
        self.add_step(PlanStep { item, kind, commands: vec![command], details });
    }
}

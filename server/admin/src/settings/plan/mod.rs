//! Compares a settings file with the cluster.
//!
//! All commands first run on a copy of the state, so that a file with any problem changes nothing.

mod accounts;
mod cluster;
mod privileges;
mod schedules;
mod shares;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use holdfast_cluster::command::{ClusterCommand, ShareSettings};
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{FoldedName, Guid, Sid};

use super::dry_run::DryRun;
use super::former_sids::{self, ExpectedUsers};
use super::problems::SectionLines;
use super::{SettingsFile, SettingsProblems};
use crate::exceeded_limits;
use crate::pb::{self, import_step::Kind};
use crate::refusals::{refusal_status, share_removal_status};

/// The command that a plan is for.
pub enum PlanMode {
    /// Existing items with other settings are kept, unless `replace` is set.
    Import { replace: bool },
    /// Items that the file lacks are kept, unless `delete` is set.
    Apply {
        delete: bool,
        /// The SIDs of names in the file that are no accounts of the cluster.
        foreign_names: BTreeMap<String, Sid>,
    },
}

/// What a settings file changes.
pub struct SettingsPlan {
    pub steps: Vec<PlanStep>,
    /// The plan's SIDs of new accounts assume this value of [`ClusterState::next_rid`].
    pub next_rid: u32,
    pub expected_users: ExpectedUsers,
    /// The state after all steps.
    pub after: ClusterState,
    /// The shares whose directories are created if they are new.
    pub created_directories: BTreeSet<String>,
}

/// One item, compared with the cluster.
pub struct PlanStep {
    pub item: PlanItem,
    pub kind: Kind,
    /// The commands in order. Empty if nothing changes.
    pub commands: Vec<ClusterCommand>,
    pub details: Vec<String>,
}

/// A user, group, share or other part of the settings.
pub struct PlanItem {
    /// A phrase such as `user "jane"`.
    pub subject: String,
    /// None if the item is not in the file.
    lines: Option<SectionLines>,
}

impl PlanItem {
    /// The message for a problem with one key.
    pub fn problem(&self, key: &str, reason: impl Display) -> String {
        self.with_line(key, format_args!("{}: {reason}", self.subject))
    }

    fn with_line(&self, key: &str, message: impl Display) -> String {
        match &self.lines {
            Some(lines) => format!("line {}: {message}", lines.of(key)),
            None => message.to_string(),
        }
    }
}

impl PlanStep {
    /// The share that the step adds or changes.
    pub fn share(&self) -> Option<&ShareSettings> {
        match self.commands.first()? {
            ClusterCommand::PutShare { settings, .. }
            | ClusterCommand::ImportShare { settings, .. } => Some(settings),
            _ => None,
        }
    }

    /// True if the commands must run after those that add users.
    pub fn needs_users(&self, expected: &ExpectedUsers) -> bool {
        self.commands.iter().any(|command| {
            matches!(command, ClusterCommand::ChangeMembers { .. })
                || expected.are_named_by(command)
        })
    }
}

impl SettingsPlan {
    /// The problems are everything that the cluster would refuse; the plan may be executed only if there are none.
    pub fn build(
        file: &SettingsFile,
        state: &ClusterState,
        mode: &PlanMode,
    ) -> (SettingsPlan, SettingsProblems) {
        let mut builder = PlanBuilder {
            file,
            before: state,
            cluster_id: state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default(),
            mode,
            dry_run: DryRun::new(state),
            steps: Vec::new(),
            subjects: BTreeSet::new(),
            successors: BTreeMap::new(),
            problems: SettingsProblems::default(),
        };
        // Deletions free names and SIDs, and shares need the SIDs of accounts.
        builder.plan_deletions();
        builder.plan_cluster();
        builder.plan_users();
        builder.plan_groups();
        builder.successors = former_sids::successors(file, &builder.dry_run.state);
        builder.plan_shares();
        builder.plan_domain();
        builder.plan_addresses();
        builder.plan_privileges();
        builder.plan_schedules();
        let expected_users = ExpectedUsers::new(state, &builder.dry_run.state, builder.cluster_id);
        builder.check_overlaps();
        let plan = SettingsPlan {
            created_directories: builder.created_directories(),
            steps: builder.steps,
            next_rid: state.next_rid(),
            expected_users,
            after: builder.dry_run.state,
        };
        (plan, builder.problems)
    }

    /// All commands of the plan, in order.
    pub fn commands(&self) -> impl Iterator<Item = &ClusterCommand> {
        self.steps.iter().flat_map(|step| &step.commands)
    }

    /// The plan as administrators see it.
    pub fn to_reply(&self) -> pb::ImportSettingsReply {
        let step = |step: &PlanStep| pb::ImportStep {
            kind: step.kind.into(),
            what: step.item.subject.clone(),
            details: step.details.clone(),
        };
        pb::ImportSettingsReply {
            steps: self.steps.iter().map(step).collect(),
            problems: Vec::new(),
        }
    }
}

struct PlanBuilder<'a> {
    file: &'a SettingsFile,
    before: &'a ClusterState,
    cluster_id: Guid,
    mode: &'a PlanMode,
    /// The state after all steps so far.
    dry_run: DryRun,
    steps: Vec<PlanStep>,
    /// The items so far, to find those that the file has twice.
    subjects: BTreeSet<FoldedName>,
    /// See [`former_sids::successors`]. Empty until the users are planned.
    successors: BTreeMap<Sid, Sid>,
    problems: SettingsProblems,
}

impl PlanBuilder<'_> {
    fn item(&self, subject: String, section: &str, index: usize) -> PlanItem {
        PlanItem { subject, lines: self.file.lines.section(section, index).cloned() }
    }

    /// The SID by which this cluster's rights name the account that the file names by `sid`.
    fn stored_sid(&self, sid: &Sid) -> Sid {
        self.successors.get(sid).unwrap_or(sid).clone()
    }

    fn compare<T>(&self, existing: Option<T>, is_equal: impl FnOnce(T) -> bool) -> Kind {
        match (existing.map(is_equal), self.mode) {
            (None, _) => Kind::Adds,
            (Some(true), _) => Kind::Same,
            (Some(false), PlanMode::Import { replace: false }) => Kind::Differs,
            (Some(false), _) => Kind::Replaces,
        }
    }

    /// Records an error as a problem with `key`.
    fn check<T>(
        &mut self,
        item: &PlanItem,
        key: &str,
        result: Result<T, impl Display>,
    ) -> Option<T> {
        result.map_err(|error| self.problems.push(item.problem(key, error))).ok()
    }

    /// Refuses a short form in an import, which adds accounts in any order and so cannot predict their SIDs.
    fn require_apply(&mut self, item: &PlanItem, short_form: &str) {
        if matches!(self.mode, PlanMode::Import { .. }) {
            self.problems
                .push(item.problem("", format_args!("only `holdfast apply` accepts {short_form}")));
        }
    }

    fn add_step(&mut self, mut step: PlanStep) {
        let item = &step.item;
        if !self.subjects.insert(FoldedName::new(&item.subject))
            && matches!(self.mode, PlanMode::Apply { .. })
        {
            return self.problems.push(item.problem("name", "the file has it twice"));
        }
        if !matches!(step.kind, Kind::Adds | Kind::Replaces | Kind::Deletes) {
            step.commands.clear();
            step.details.clear();
        }
        let refused = step
            .commands
            .iter()
            .find_map(|command| Some((command, self.dry_run.apply(command).err()?)));
        if let Some((command, refusal)) = refused {
            let status =
                exceeded_limits::status(command, refusal).unwrap_or_else(|| match command {
                    ClusterCommand::RemoveShare { name } => share_removal_status(refusal, name),
                    _ => refusal_status(refusal, &item.subject),
                });
            self.problems.push(item.with_line("name", status.message()));
        }
        self.steps.push(step);
    }

    fn plan_deletions(&mut self) {
        let file = self.file;
        let state = self.before;
        let mut missing = Vec::new();
        for name in missing_names(
            state.configured_shares().map(|it| &it.settings.name),
            file.shares.iter().map(|it| &it.name),
        ) {
            missing.push((format!("share \"{name}\""), ClusterCommand::RemoveShare { name }));
        }
        for name in missing_names(
            state.users().map(|it| &it.settings.name),
            file.users.iter().map(|it| &it.name),
        ) {
            missing.push((format!("user \"{name}\""), ClusterCommand::RemoveUser { name }));
        }
        for name in
            missing_names(state.groups().map(|it| &it.name), file.groups.iter().map(|it| &it.name))
        {
            missing.push((format!("group \"{name}\""), ClusterCommand::RemoveGroup { name }));
        }
        for (address, _) in state.addresses().iter() {
            if !file.addresses.iter().any(|section| section.address == address) {
                missing.push((
                    format!("address {address}"),
                    ClusterCommand::RemoveAddress { address },
                ));
            }
        }
        self.plan_missing(missing);
    }

    /// Plans the items that the file lacks. Each has its subject, and the command that deletes it.
    fn plan_missing(&mut self, missing: Vec<(String, ClusterCommand)>) {
        let PlanMode::Apply { delete, .. } = self.mode else { return };
        let kind = if *delete { Kind::Deletes } else { Kind::Unmanaged };
        for (subject, command) in missing {
            self.add_step(PlanStep {
                item: PlanItem { subject, lines: None },
                kind,
                commands: vec![command],
                details: Vec::new(),
            });
        }
    }
}

/// The names of `all` that `kept` lacks, in any case.
fn missing_names<'a>(
    all: impl Iterator<Item = &'a String>,
    kept: impl Iterator<Item = &'a String>,
) -> Vec<String> {
    let kept: BTreeSet<FoldedName> = kept.map(|name| FoldedName::new(name)).collect();
    all.filter(|name| !kept.contains(&FoldedName::new(name))).cloned().collect()
}

//! Import of a settings file. All commands first run on a copy of the state, so that a file with
//! any problem changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use holdfast_cluster::command::{Command, SubmitId, UserSettings};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::{ClusterState, CommandEntry, ShareRecord, UserRecord, limits};
use holdfast_node::auth::{groups_in_settings, sid_of_group, sid_of_user};
use holdfast_proto::types::{FoldedName, Incarnation, Sid};
use tonic::Status;

use super::file::{GroupSection, SettingsFile, ShareSection, UserSection};
use super::problems::SettingsProblems;
use crate::pb;
use crate::pb::import_step::Kind;
use crate::refusals::{refusal_status, submit_error_status};
use crate::users::members_by_group;

/// How many changes are submitted at the same time.
const CONCURRENT_SUBMITS: usize = 32;

/// One section of a settings file, compared with the cluster.
struct ImportStep {
    subject: String,
    kind: Kind,
    /// The commands in order. Empty if nothing changes.
    commands: Vec<Command>,
    /// The commands refer to users of the file, and must run after those are imported.
    needs_users: bool,
}

/// How an item of the cluster compares with its section in the file.
#[derive(Clone, Copy)]
enum ExistingItem {
    Absent,
    Equal,
    Different,
}

impl ExistingItem {
    fn compare<T>(item: Option<T>, is_equal: impl FnOnce(T) -> bool) -> ExistingItem {
        let Some(item) = item else { return ExistingItem::Absent };
        if is_equal(item) { ExistingItem::Equal } else { ExistingItem::Different }
    }
}

/// What an import does.
pub struct ImportPlan {
    steps: Vec<ImportStep>,
}

/// Indexes of users and groups, so that building a plan takes linear time.
struct AccountIndex<'s> {
    /// The users of the cluster.
    by_sid: BTreeMap<Sid, Vec<&'s UserRecord>>,
    /// The members of the cluster's groups, by the relative identifiers of the groups.
    members: BTreeMap<u32, Vec<String>>,
    /// The users of the file.
    users_in_file: BTreeSet<FoldedName>,
}

impl<'s> AccountIndex<'s> {
    fn new(file: &SettingsFile, state: &'s ClusterState) -> AccountIndex<'s> {
        let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
        let mut by_sid: BTreeMap<Sid, Vec<&UserRecord>> = BTreeMap::new();
        for user in state.users() {
            by_sid.entry(sid_of_user(cluster_id, user)).or_default().push(user);
        }
        let users_in_file = file.users.iter().map(|user| FoldedName::new(&user.name)).collect();
        AccountIndex { by_sid, members: members_by_group(state), users_in_file }
    }
}

impl ImportPlan {
    /// Compares a file with the state. Existing items with other settings are kept, unless
    /// `replace` is set. The problems are everything that the cluster would refuse; the plan may be
    /// executed only if there are none.
    pub fn build(
        file: &SettingsFile,
        state: &ClusterState,
        replace: bool,
    ) -> (ImportPlan, SettingsProblems) {
        let kind = |existing: ExistingItem| match existing {
            ExistingItem::Absent => Kind::Adds,
            ExistingItem::Equal => Kind::Same,
            ExistingItem::Different if replace => Kind::Replaces,
            ExistingItem::Different => Kind::Differs,
        };
        let accounts = AccountIndex::new(file, state);
        let mut drafts = vec![Ok(cluster_step(file, state, kind))];
        drafts.extend(audit_step(file, state, kind).transpose());
        drafts.extend(file.shares.iter().map(|share| share_step(share, state, kind)));
        drafts.extend(file.users.iter().map(|user| user_step(user, state, &accounts, kind)));
        drafts.extend(file.groups.iter().map(|group| group_step(group, state, &accounts, kind)));
        drafts.extend(domain_step(file, state, kind).transpose());
        for address in file.addresses.iter().map(|section| section.address) {
            let existing = ExistingItem::compare(state.addresses().get(address), |_| true);
            let commands = vec![Command::AddAddress { address }];
            let subject = format!("address {address}");
            drafts.push(Ok(ImportStep::new(subject, kind(existing), commands)));
        }
        let mut steps = Vec::new();
        let mut problems = SettingsProblems::default();
        for draft in drafts {
            match draft {
                Ok(step) => steps.push(step),
                Err(status) => problems.push(status.message().to_owned()),
            }
        }
        dry_run_steps(state, &steps, &mut problems);
        (ImportPlan { steps }, problems)
    }

    /// All commands of the plan, in order.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        self.steps.iter().flat_map(|step| &step.commands)
    }

    /// The plan as administrators see it.
    pub fn to_reply(&self) -> pb::ImportSettingsReply {
        let step = |step: &ImportStep| pb::ImportStep {
            kind: step.kind.into(),
            what: step.subject.clone(),
        };
        pb::ImportSettingsReply {
            steps: self.steps.iter().map(step).collect(),
            problems: Vec::new(),
        }
    }
}

impl ImportStep {
    fn new(subject: String, kind: Kind, commands: Vec<Command>) -> ImportStep {
        let changes = matches!(kind, Kind::Adds | Kind::Replaces);
        let commands = if changes { commands } else { Vec::new() };
        ImportStep { subject, kind, commands, needs_users: false }
    }
}

/// The step for session encryption. A cluster with the default counts as having no setting.
fn cluster_step(
    file: &SettingsFile,
    state: &ClusterState,
    kind: impl Fn(ExistingItem) -> Kind,
) -> ImportStep {
    let section = file.cluster();
    let required = section.encryption_required;
    let accept_unencrypted = section.accept_unencrypted;
    let current = (state.cluster().is_some_and(|it| it.encrypt_data), !state.rejects_unencrypted());
    let existing = match current {
        _ if current == (required, accept_unencrypted) => ExistingItem::Equal,
        (false, false) => ExistingItem::Absent,
        _ => ExistingItem::Different,
    };
    let commands = vec![Command::SetEncryption { required, accept_unencrypted }];
    ImportStep::new("encryption of sessions".to_owned(), kind(existing), commands)
}

/// None if neither the file nor the cluster has an audit log.
fn audit_step(
    file: &SettingsFile,
    state: &ClusterState,
    kind: impl Fn(ExistingItem) -> Kind,
) -> Result<Option<ImportStep>, Status> {
    let kinds = file.cluster().audit()?;
    let current = state.cluster().map_or(0, |cluster| cluster.audit);
    if (kinds, current) == (0, 0) {
        return Ok(None);
    }
    let existing =
        ExistingItem::compare((current != 0).then_some(current), |current| current == kinds);
    let commands = vec![Command::SetAudit { share: None, kinds }];
    Ok(Some(ImportStep::new("audit log of the cluster".to_owned(), kind(existing), commands)))
}

fn share_step(
    share: &ShareSection,
    state: &ClusterState,
    kind: impl Fn(ExistingItem) -> Kind,
) -> Result<ImportStep, Status> {
    let settings = share.settings();
    let entries = share.access();
    let name = settings.name.clone();
    let subject = format!("share \"{name}\"");
    settings
        .check_modes()
        .map_err(|reason| Status::invalid_argument(format!("{subject}: {reason}")))?;
    let audit =
        share.audit().map_err(|reason| Status::invalid_argument(format!("{subject}: {reason}")))?;
    let existing = state.share_by_name(&name);
    let comparison = ExistingItem::compare(existing, |existing| {
        existing.settings == settings && existing.access == entries && existing.audit == audit
    });
    let replace = existing.is_some();
    let is_plain = |existing: &ShareRecord| existing.access.is_empty() && existing.audit == 0;
    // Older versions of the state machine lack `ImportShare`, so plain shares use `PutShare`.
    let command = match entries.is_empty() && audit == 0 && existing.is_none_or(is_plain) {
        true => Command::PutShare { settings, replace },
        false => Command::ImportShare { settings, entries, audit, replace },
    };
    Ok(ImportStep::new(subject, kind(comparison), vec![command]))
}

/// None if the file has no domain.
fn domain_step(
    file: &SettingsFile,
    state: &ClusterState,
    kind: impl Fn(ExistingItem) -> Kind,
) -> Result<Option<ImportStep>, Status> {
    let Some(section) = &file.domain else { return Ok(None) };
    let subject = format!("membership in {}", section.realm);
    let settings = section.settings();
    let settings =
        settings.map_err(|reason| Status::invalid_argument(format!("{subject}: {reason}")))?;
    let existing = ExistingItem::compare(state.domain(), |existing| *existing == settings);
    let commands = vec![Command::SetDomain { settings: Some(settings) }];
    Ok(Some(ImportStep::new(subject, kind(existing), commands)))
}

fn group_step(
    group: &GroupSection,
    state: &ClusterState,
    accounts: &AccountIndex<'_>,
    kind: impl Fn(ExistingItem) -> Kind,
) -> Result<ImportStep, Status> {
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let existing = state.group_by_name(&group.name);
    let folded = |names: &[String]| -> BTreeSet<FoldedName> {
        names.iter().map(|name| FoldedName::new(name)).collect()
    };
    let requested = folded(&group.members);
    let members = existing.and_then(|existing| accounts.members.get(&existing.rid));
    let members = members.map(|names| folded(names)).unwrap_or_default();
    let comparison = ExistingItem::compare(existing, |existing| {
        sid_of_group(cluster_id, existing) == group.sid && members == requested
    });
    let name = group.name.clone();
    let mut commands = vec![Command::ImportGroup { name: name.clone(), sid: group.sid.clone() }];
    let names = |names: &[&FoldedName]| names.iter().map(|name| name.as_str().to_owned()).collect();
    for added in Vec::from_iter(requested.difference(&members)).chunks(limits::CHANGED_MEMBERS) {
        let group = name.clone();
        let removed = Vec::new();
        commands.push(Command::ChangeMembers { group, added: names(added), removed });
    }
    for removed in Vec::from_iter(members.difference(&requested)).chunks(limits::CHANGED_MEMBERS) {
        let group = name.clone();
        let added = Vec::new();
        commands.push(Command::ChangeMembers { group, added, removed: names(removed) });
    }
    let step = ImportStep::new(format!("group \"{name}\""), kind(comparison), commands);
    let is_missing = |name: &&String| {
        state.user_by_name(name).is_none()
            && !accounts.users_in_file.contains(&FoldedName::new(name))
    };
    let missing: Vec<&str> = group.members.iter().filter(is_missing).map(String::as_str).collect();
    if !missing.is_empty() && !step.commands.is_empty() {
        return Err(Status::failed_precondition(format!(
            "{}: these members are users neither in the file nor in the cluster: {}",
            step.subject,
            missing.join(", ")
        )));
    }
    Ok(ImportStep { needs_users: true, ..step })
}

fn user_step(
    user: &UserSection,
    state: &ClusterState,
    accounts: &AccountIndex<'_>,
    kind: impl Fn(ExistingItem) -> Kind,
) -> Result<ImportStep, Status> {
    let subject = format!("user \"{}\"", user.name);
    let invalid = |reason: String| Status::invalid_argument(format!("{subject}: {reason}"));
    let settings =
        user.settings().map_err(|error| invalid(error.to_string()))?.for_version(state.version());
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let existing = state.user_by_name(&settings.name);
    let mut holders = accounts.by_sid.get(&user.sid).into_iter().flatten();
    if let Some(other) = holders.find(|other| Some(**other) != existing) {
        return Err(invalid(format!(
            "{} is the SID of user \"{}\" here",
            user.sid, other.settings.name
        )));
    }
    let replace = existing.is_some();
    let comparison = ExistingItem::compare(existing, |existing| {
        let mut current = existing.settings.clone();
        current.sid = Some(sid_of_user(cluster_id, existing));
        let groups = groups_in_settings(cluster_id, existing);
        let as_exported = UserSettings { groups, ..current.clone() };
        current == settings || as_exported == settings
    });
    Ok(ImportStep::new(subject, kind(comparison), vec![Command::PutUser { settings, replace }]))
}

/// A copy of the state, on which commands are tried.
pub(super) struct DryRun {
    pub state: ClusterState,
    /// The index of the last entry, far above those of the log.
    index: u64,
}

impl DryRun {
    pub fn new(state: &ClusterState) -> DryRun {
        DryRun { state: state.clone(), index: u64::MAX / 2 }
    }

    pub fn apply(&mut self, command: &Command) -> Result<(), CommandRefusal> {
        if !command.is_supported_in(self.state.version()) {
            return Err(CommandRefusal::OldVersion);
        }
        self.index += 1;
        let node = self.state.nodes().next().map(|(node, _)| node).unwrap_or_default();
        let submit = SubmitId { node, incarnation: Incarnation(0), sequence: self.index };
        let entry = CommandEntry { elapsed_nanos: 0, submit, command: command.clone() };
        match self.state.apply(self.index, &entry).outcome {
            Outcome::Refused(refusal) => Err(refusal),
            _ => Ok(()),
        }
    }
}

/// Applies all changes to a copy of the state, and adds the first refusal of each step to the
/// problems.
fn dry_run_steps(state: &ClusterState, steps: &[ImportStep], problems: &mut SettingsProblems) {
    let mut dry_run = DryRun::new(state);
    for step in steps {
        match step.commands.iter().try_for_each(|command| dry_run.apply(command)) {
            Ok(()) => {}
            // A member is missing because of a problem with that user, which is reported already.
            Err(CommandRefusal::NotFound) if step.needs_users && !problems.is_empty() => {}
            Err(refusal) => {
                problems.push(refusal_status(refusal, &step.subject).message().to_owned())
            }
        }
    }
}

/// Passes all commands of a plan to `submit`, each with its subject.
///
/// # Errors
/// The cluster does not reply, or was changed concurrently. The import can be repeated.
pub async fn execute<F>(
    plan: &ImportPlan,
    submit: impl Fn(Command, String) -> F,
) -> Result<(), Status>
where
    F: Future<Output = Result<(), Status>>,
{
    let changes = plan.steps.iter().filter(|step| !step.commands.is_empty());
    let (dependent, independent): (Vec<&ImportStep>, Vec<&ImportStep>) =
        changes.partition(|step| step.needs_users);
    let mut completed = 0;
    for batch in independent.chunks(CONCURRENT_SUBMITS).chain(dependent.chunks(CONCURRENT_SUBMITS))
    {
        let submitted = batch.iter().map(|step| execute_step(step, &submit));
        for outcome in join_all(submitted).await {
            outcome.map_err(|status| {
                let reason = status.message();
                let text = format!("{reason}. {completed} changes are made: repeat the import");
                Status::new(status.code(), text)
            })?;
            completed += 1;
        }
    }
    Ok(())
}

/// Submits one command of a plan. `subject` appears in the message of a refusal.
pub async fn submit(
    cluster: &dyn Cluster,
    command: Command,
    subject: String,
) -> Result<(), Status> {
    match cluster.submit(command).await {
        Ok(Outcome::Refused(refusal)) => Err(refusal_status(refusal, &subject)),
        Ok(_) => Ok(()),
        Err(error) => Err(submit_error_status(error)),
    }
}

async fn execute_step<F>(
    step: &ImportStep,
    submit: &impl Fn(Command, String) -> F,
) -> Result<(), Status>
where
    F: Future<Output = Result<(), Status>>,
{
    for command in &step.commands {
        submit(command.clone(), step.subject.clone()).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::{DomainSettings, Keytab, NtlmRule, ShareEntry, ShareSettings};
    use holdfast_node::auth::groups_of_user;
    use holdfast_node::testing::SingleNodeCluster;
    use holdfast_proto::types::AccessMask;

    use super::*;

    /// One key for `f@R`.
    const KEYTAB: &[u8] =
        b"\x05\x02\0\0\0\x16\0\x01\0\x01R\0\x01f\0\0\0\x01\0\0\0\0\x03\0\x12\0\x01\x07";

    impl ImportPlan {
        fn new(
            file: &SettingsFile,
            state: &ClusterState,
            replace: bool,
        ) -> Result<ImportPlan, SettingsProblems> {
            let (plan, problems) = ImportPlan::build(file, state, replace);
            if problems.is_empty() { Ok(plan) } else { Err(problems) }
        }
    }

    async fn execute(cluster: &dyn Cluster, plan: &ImportPlan) -> Result<(), Status> {
        super::execute(plan, |command, subject| submit(cluster, command, subject)).await
    }

    fn cluster() -> SingleNodeCluster {
        let cluster = SingleNodeCluster::new();
        for name in ["jane", "jim"] {
            let settings = UserSettings { name: name.to_owned(), ..UserSettings::default() };
            cluster.apply(Command::PutUser { settings, replace: false });
        }
        let settings = ShareSettings { name: "plans".to_owned(), ..ShareSettings::default() };
        cluster.apply(Command::PutShare { settings, replace: false });
        cluster.apply(Command::SetEncryption { required: true, accept_unencrypted: true });
        let name = "staff".to_owned();
        let jane = vec!["jane".to_owned()];
        cluster.apply(Command::PutGroup { name: name.clone() });
        cluster.apply(Command::ChangeMembers { group: name, added: jane, removed: Vec::new() });
        let settings = DomainSettings {
            realm: "R".to_owned(),
            keytab: Keytab(KEYTAB.to_vec()),
            ntlm: NtlmRule::Nobody,
            ..DomainSettings::default()
        };
        cluster.apply(Command::SetDomain { settings: Some(settings) });
        cluster
    }

    /// Members of imported groups hold the SIDs of the old cluster, also those who are added later.
    #[tokio::test]
    async fn a_share_stays_closed_to_those_who_could_not_use_it() {
        let old = cluster();
        let cluster_id = old.state().cluster().unwrap().cluster_id;
        let sid = sid_of_group(cluster_id, old.state().group_by_name("staff").unwrap());
        let entry = ShareEntry { sid: sid.clone(), access: AccessMask::FILE_ALL, denied: false };
        old.apply(Command::ChangeShareAccess {
            share: "plans".to_owned(),
            entries: vec![entry.clone()],
            removed: Vec::new(),
            allow_everyone: false,
        });
        let file = SettingsFile::from_state(&old.state(), 1).unwrap();
        let file = SettingsFile::parse(&file.to_text().unwrap()).unwrap();
        let new = SingleNodeCluster::new();
        execute(&new, &ImportPlan::new(&file, &new.state(), false).unwrap()).await.unwrap();
        assert_eq!(new.state().share_by_name("plans").unwrap().access, [entry]);
        let holds = |user: &str| {
            let state = new.state();
            let cluster_id = state.cluster().unwrap().cluster_id;
            groups_of_user(&state, cluster_id, state.user_by_name(user).unwrap()).contains(&sid)
        };
        assert!(holds("jane") && !holds("jim"));
        let group = "staff".to_owned();
        let added = vec!["jim".to_owned()];
        new.apply(Command::ChangeMembers { group, added, removed: Vec::new() });
        assert!(holds("jim"));
        assert_eq!(kinds(&ImportPlan::new(&file, &new.state(), false).unwrap())[4], Kind::Differs);
        execute(&new, &ImportPlan::new(&file, &new.state(), true).unwrap()).await.unwrap();
        assert!(!holds("jim"));
    }

    fn kinds(plan: &ImportPlan) -> Vec<Kind> {
        plan.steps.iter().map(|step| step.kind).collect()
    }

    #[tokio::test]
    async fn an_import_can_be_repeated_and_keeps_what_exists() {
        let file = SettingsFile::from_state(&cluster().state(), 1).unwrap();
        let new = SingleNodeCluster::new();
        let plan = |replace| ImportPlan::new(&file, &new.state(), replace).unwrap();
        assert_eq!(kinds(&plan(false)), [Kind::Adds; 6]);
        execute(&new, &plan(false)).await.unwrap();
        assert_eq!(kinds(&plan(false)), [Kind::Same; 6]);
        assert_eq!(plan(true).commands().count(), 0);
        let before = new.state().user_by_name("jim").unwrap().settings.clone();
        let settings = UserSettings { disabled: true, ..before.clone() };
        new.apply(Command::PutUser { settings, replace: true });
        assert_eq!(kinds(&plan(false))[3], Kind::Differs);
        execute(&new, &plan(false)).await.unwrap();
        assert!(new.state().user_by_name("jim").unwrap().settings.disabled);
        execute(&new, &plan(true)).await.unwrap();
        assert_eq!(new.state().user_by_name("jim").unwrap().settings, before);
    }

    #[test]
    fn what_the_cluster_would_refuse_is_reported_before_anything_is_done() {
        let mut file = SettingsFile::from_state(&cluster().state(), 1).unwrap();
        let taken = UserSettings {
            name: "joe".to_owned(),
            sid: Some(file.users[0].sid.clone()),
            ..UserSettings::default()
        };
        let new = SingleNodeCluster::new();
        new.apply(Command::PutUser { settings: taken, replace: false });
        let problems = ImportPlan::new(&file, &new.state(), true).err().unwrap();
        assert!(problems.to_string().contains("is the SID of user \"joe\" here"), "{problems}");
        file.users.clear();
        file.groups.clear();
        file.shares.push(SettingsFile::from_state(&cluster().state(), 1).unwrap().shares.remove(0));
        let problems = ImportPlan::new(&file, &new.state(), true).err().unwrap();
        assert!(problems.to_string().contains("share \"plans\" is there already"), "{problems}");
    }

    #[test]
    fn a_sid_is_free_again_once_its_user_has_another_or_is_removed() {
        let cluster = SingleNodeCluster::new();
        let put = |name: &str, rid: u32| {
            let sid = Some(Sid::new(5, &[21, 1, 2, 3, rid]));
            let settings = UserSettings { name: name.to_owned(), sid, ..UserSettings::default() };
            let outcome = cluster.apply(Command::PutUser { settings, replace: true });
            assert_eq!(cluster.state().check_invariants(), Ok(()));
            outcome
        };
        assert_eq!([put("jane", 1), put("JANE", 1)], [Outcome::Done, Outcome::Done]);
        assert_eq!(put("jim", 1), Outcome::Refused(CommandRefusal::InUse));
        assert_eq!([put("jane", 2), put("jim", 1)], [Outcome::Done, Outcome::Done]);
        cluster.apply(Command::RemoveUser { name: "Jane".to_owned() });
        assert_eq!(put("joe", 2), Outcome::Done);
    }

    #[test]
    fn problems_of_all_parts_are_reported_together_with_their_true_cause() {
        let mut file = SettingsFile::from_state(&cluster().state(), 1).unwrap();
        let new = SingleNodeCluster::new();
        for (name, user) in ["ann", "bob"].into_iter().zip(&file.users) {
            let sid = Some(user.sid.clone());
            let settings = UserSettings { name: name.to_owned(), sid, ..UserSettings::default() };
            new.apply(Command::PutUser { settings, replace: false });
        }
        let problems = ImportPlan::new(&file, &new.state(), false).err().unwrap().to_string();
        assert_eq!(problems.matches("is the SID of user").count(), problems.lines().count());
        assert_eq!(problems.lines().count(), 2, "{problems}");
        file.groups[0].members.push("nobody".to_owned());
        let problems = ImportPlan::new(&file, &new.state(), false).err().unwrap().to_string();
        assert!(problems.ends_with("nor in the cluster: nobody"), "{problems}");
    }
}

//! Import of a settings file. Everything is tried on a copy of the state first, so that a file is carried out as a whole
//! or not at all.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use holdfast_cluster::command::{Command, SubmitId, UserSettings};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::{Outcome, Refusal};
use holdfast_cluster::state::{Entry, ShareRecord, State, UserRecord, limits};
use holdfast_node::auth::{groups_in_settings, sid_of, sid_of_group};
use holdfast_proto::types::{FoldedName, Incarnation, Sid};
use tonic::Status;

use super::file::{GroupPart, SettingsFile, SharePart, UserPart};
use super::problems::Problems;
use crate::pb;
use crate::pb::import_step::Kind;
use crate::refusals::{refused, unanswered};
use crate::users::members_by_group;

/// How many changes are submitted at the same time.
const AT_A_TIME: usize = 32;

/// One part of a settings file, compared with the cluster.
struct Step {
    what: String,
    kind: Kind,
    /// The changes in their order. None if nothing changes.
    commands: Vec<Command>,
    /// The changes need the users of the file.
    needs_users: bool,
}

/// What an import does.
pub struct Plan {
    steps: Vec<Step>,
}

/// Indexes of users and groups, with which a plan takes linear time.
struct Accounts<'s> {
    /// The users of the cluster.
    by_sid: BTreeMap<Sid, Vec<&'s UserRecord>>,
    /// The members of the cluster's groups, by the relative identifiers of the groups.
    members: BTreeMap<u32, Vec<String>>,
    /// The users of the file.
    in_file: BTreeSet<FoldedName>,
}

impl<'s> Accounts<'s> {
    fn of(file: &SettingsFile, state: &'s State) -> Accounts<'s> {
        let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
        let mut by_sid: BTreeMap<Sid, Vec<&UserRecord>> = BTreeMap::new();
        for user in state.users() {
            by_sid.entry(sid_of(cluster_id, user)).or_default().push(user);
        }
        let in_file = file.users.iter().map(|user| FoldedName::new(&user.name)).collect();
        Accounts { by_sid, members: members_by_group(state), in_file }
    }
}

impl Plan {
    /// Compares a file with the state. What exists with other settings stays, unless `replace` is set. The plan may be
    /// carried out only if there are no problems: these are everything that the cluster would refuse.
    pub fn draft(file: &SettingsFile, state: &State, replace: bool) -> (Plan, Problems) {
        let kind = |known: Option<bool>| match known {
            None => Kind::Adds,
            Some(true) => Kind::Same,
            Some(false) if replace => Kind::Replaces,
            Some(false) => Kind::Differs,
        };
        let accounts = Accounts::of(file, state);
        let mut drafts = vec![Ok(cluster_step(file, state, kind))];
        drafts.extend(audit_step(file, state, kind).transpose());
        drafts.extend(file.shares.iter().map(|share| share_step(share, state, kind)));
        drafts.extend(file.users.iter().map(|user| user_step(user, state, &accounts, kind)));
        drafts.extend(file.groups.iter().map(|group| group_step(group, state, &accounts, kind)));
        drafts.extend(domain_step(file, state, kind).transpose());
        for address in file.addresses.iter().map(|part| part.address) {
            let is_known = state.addresses().get(address).is_some();
            let commands = vec![Command::AddAddress { address }];
            let what = format!("address {address}");
            drafts.push(Ok(Step::new(what, kind(is_known.then_some(true)), commands)));
        }
        let mut steps = Vec::new();
        let mut problems = Problems::default();
        for draft in drafts {
            match draft {
                Ok(step) => steps.push(step),
                Err(status) => problems.push(status.message().to_owned()),
            }
        }
        try_on(state, &steps, &mut problems);
        (Plan { steps }, problems)
    }

    /// The shares and addresses that are new or change.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        self.steps.iter().flat_map(|step| &step.commands)
    }

    /// The plan as administrators see it.
    pub fn reply(&self) -> pb::ImportSettingsReply {
        let step = |step: &Step| pb::ImportStep { kind: step.kind.into(), what: step.what.clone() };
        pb::ImportSettingsReply {
            steps: self.steps.iter().map(step).collect(),
            problems: Vec::new(),
        }
    }
}

impl Step {
    fn new(what: String, kind: Kind, commands: Vec<Command>) -> Step {
        let changes = matches!(kind, Kind::Adds | Kind::Replaces);
        let commands = if changes { commands } else { Vec::new() };
        Step { what, kind, commands, needs_users: false }
    }
}

/// Settings of the cluster that were never changed give way to those of the file.
fn cluster_step(file: &SettingsFile, state: &State, kind: impl Fn(Option<bool>) -> Kind) -> Step {
    let part = file.cluster();
    let required = part.encryption_required;
    let accept_unencrypted = part.accept_unencrypted;
    let now = (state.cluster().is_some_and(|it| it.encrypt_data), !state.rejects_unencrypted());
    let known = match now {
        _ if now == (required, accept_unencrypted) => Some(true),
        (false, false) => None,
        _ => Some(false),
    };
    let commands = vec![Command::SetEncryption { required, accept_unencrypted }];
    Step::new("encryption of sessions".to_owned(), kind(known), commands)
}

/// None if neither the file nor the cluster has an audit log.
fn audit_step(
    file: &SettingsFile,
    state: &State,
    kind: impl Fn(Option<bool>) -> Kind,
) -> Result<Option<Step>, Status> {
    let kinds = file.cluster().audit().map_err(Status::invalid_argument)?;
    let now = state.cluster().map_or(0, |cluster| cluster.audit);
    if (kinds, now) == (0, 0) {
        return Ok(None);
    }
    let known = (now != 0).then_some(now == kinds);
    let commands = vec![Command::SetAudit { share: None, kinds }];
    Ok(Some(Step::new("audit log of the cluster".to_owned(), kind(known), commands)))
}

fn share_step(
    share: &SharePart,
    state: &State,
    kind: impl Fn(Option<bool>) -> Kind,
) -> Result<Step, Status> {
    let settings = share.settings();
    let entries = share.access();
    let name = settings.name.clone();
    let what = format!("share \"{name}\"");
    settings.check_modes().map_err(|why| Status::invalid_argument(format!("{what}: {why}")))?;
    let audit = share.audit().map_err(|why| Status::invalid_argument(format!("{what}: {why}")))?;
    let known = state.share_by_name(&name);
    let is_same = known
        .map(|known| known.settings == settings && known.access == entries && known.audit == audit);
    let replace = known.is_some();
    let is_plain = |known: &ShareRecord| known.access.is_empty() && known.audit == 0;
    // Older versions of the state machine know shares without further settings only.
    let command = match entries.is_empty() && audit == 0 && known.is_none_or(is_plain) {
        true => Command::PutShare { settings, replace },
        false => Command::ImportShare { settings, entries, audit, replace },
    };
    Ok(Step::new(what, kind(is_same), vec![command]))
}

/// None if the file has no domain.
fn domain_step(
    file: &SettingsFile,
    state: &State,
    kind: impl Fn(Option<bool>) -> Kind,
) -> Result<Option<Step>, Status> {
    let Some(part) = &file.domain else { return Ok(None) };
    let what = format!("membership in {}", part.realm);
    let settings = part.settings();
    let settings = settings.map_err(|why| Status::invalid_argument(format!("{what}: {why}")))?;
    let known = state.domain().map(|known| *known == settings);
    let commands = vec![Command::SetDomain { settings: Some(settings) }];
    Ok(Some(Step::new(what, kind(known), commands)))
}

fn group_step(
    group: &GroupPart,
    state: &State,
    accounts: &Accounts<'_>,
    kind: impl Fn(Option<bool>) -> Kind,
) -> Result<Step, Status> {
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let known = state.group_by_name(&group.name);
    let folded = |names: &[String]| -> BTreeSet<FoldedName> {
        names.iter().map(|name| FoldedName::new(name)).collect()
    };
    let wanted = folded(&group.members);
    let members = known.and_then(|known| accounts.members.get(&known.rid));
    let members = members.map(|names| folded(names)).unwrap_or_default();
    let is_same =
        known.map(|known| sid_of_group(cluster_id, known) == group.sid && members == wanted);
    let name = group.name.clone();
    let mut commands = vec![Command::ImportGroup { name: name.clone(), sid: group.sid.clone() }];
    let names = |names: &[&FoldedName]| names.iter().map(|name| name.as_str().to_owned()).collect();
    for added in Vec::from_iter(wanted.difference(&members)).chunks(limits::CHANGED_MEMBERS) {
        let group = name.clone();
        let removed = Vec::new();
        commands.push(Command::ChangeMembers { group, added: names(added), removed });
    }
    for removed in Vec::from_iter(members.difference(&wanted)).chunks(limits::CHANGED_MEMBERS) {
        let group = name.clone();
        let added = Vec::new();
        commands.push(Command::ChangeMembers { group, added, removed: names(removed) });
    }
    let step = Step::new(format!("group \"{name}\""), kind(is_same), commands);
    let is_missing = |name: &&String| {
        state.user_by_name(name).is_none() && !accounts.in_file.contains(&FoldedName::new(name))
    };
    let missing: Vec<&str> = group.members.iter().filter(is_missing).map(String::as_str).collect();
    if !missing.is_empty() && !step.commands.is_empty() {
        return Err(Status::failed_precondition(format!(
            "{}: these members are users neither in the file nor in the cluster: {}",
            step.what,
            missing.join(", ")
        )));
    }
    Ok(Step { needs_users: true, ..step })
}

fn user_step(
    user: &UserPart,
    state: &State,
    accounts: &Accounts<'_>,
    kind: impl Fn(Option<bool>) -> Kind,
) -> Result<Step, Status> {
    let what = format!("user \"{}\"", user.name);
    let wrong = |why: String| Status::invalid_argument(format!("{what}: {why}"));
    let settings = user.settings().map_err(wrong)?.for_version(state.version());
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let known = state.user_by_name(&settings.name);
    let mut holders = accounts.by_sid.get(&user.sid).into_iter().flatten();
    if let Some(other) = holders.find(|other| Some(**other) != known) {
        return Err(wrong(format!(
            "{} is the SID of user \"{}\" here",
            user.sid, other.settings.name
        )));
    }
    let known = known.map(|known| {
        let mut now = known.settings.clone();
        now.sid = Some(sid_of(cluster_id, known));
        let groups = groups_in_settings(cluster_id, known);
        let as_exported = UserSettings { groups, ..now.clone() };
        now == settings || as_exported == settings
    });
    let replace = known.is_some();
    Ok(Step::new(what, kind(known), vec![Command::PutUser { settings, replace }]))
}

/// A copy of the state, on which commands are tried.
pub(super) struct Trial {
    pub state: State,
    /// The index of the last entry, far above those of the log.
    index: u64,
}

impl Trial {
    pub fn new(state: &State) -> Trial {
        Trial { state: state.clone(), index: u64::MAX / 2 }
    }

    pub fn apply(&mut self, command: &Command) -> Result<(), Refusal> {
        if !command.is_known_in(self.state.version()) {
            return Err(Refusal::OldVersion);
        }
        self.index += 1;
        let node = self.state.nodes().next().map(|(node, _)| node).unwrap_or_default();
        let submit = SubmitId { node, incarnation: Incarnation(0), sequence: self.index };
        let entry = Entry { elapsed_nanos: 0, submit, command: command.clone() };
        match self.state.apply(self.index, &entry).outcome {
            Outcome::Refused(refusal) => Err(refusal),
            _ => Ok(()),
        }
    }
}

/// Applies all changes to a copy of the state, and adds the first refusal of each step to the problems.
fn try_on(state: &State, steps: &[Step], problems: &mut Problems) {
    let mut trial = Trial::new(state);
    for step in steps {
        match step.commands.iter().try_for_each(|command| trial.apply(command)) {
            Ok(()) => {}
            // A member is missing because of a problem with that user, which is reported already.
            Err(Refusal::NotFound) if step.needs_users && !problems.is_empty() => {}
            Err(refusal) => problems.push(refused(refusal, &step.what).message().to_owned()),
        }
    }
}

/// Passes all commands of a plan to `submit`, each with the name of its subject.
///
/// # Errors
/// The cluster does not answer, or somebody else has changed it meanwhile. The import can be repeated.
pub async fn carry_out<F>(plan: &Plan, submit: impl Fn(Command, String) -> F) -> Result<(), Status>
where
    F: Future<Output = Result<(), Status>>,
{
    let changes = plan.steps.iter().filter(|step| !step.commands.is_empty());
    let (last, first): (Vec<&Step>, Vec<&Step>) = changes.partition(|step| step.needs_users);
    let mut done = 0;
    for part in first.chunks(AT_A_TIME).chain(last.chunks(AT_A_TIME)) {
        let submitted = part.iter().map(|step| carry_out_step(step, &submit));
        for outcome in join_all(submitted).await {
            outcome.map_err(|status| {
                let why = status.message();
                let text = format!("{why}. {done} changes are made: repeat the import");
                Status::new(status.code(), text)
            })?;
            done += 1;
        }
    }
    Ok(())
}

/// Submits one command of a plan. `what` names its subject in a refusal.
pub async fn submit(cluster: &dyn Cluster, command: Command, what: String) -> Result<(), Status> {
    match cluster.submit(command).await {
        Ok(Outcome::Refused(refusal)) => Err(refused(refusal, &what)),
        Ok(_) => Ok(()),
        Err(error) => Err(unanswered(error)),
    }
}

async fn carry_out_step<F>(
    step: &Step,
    submit: &impl Fn(Command, String) -> F,
) -> Result<(), Status>
where
    F: Future<Output = Result<(), Status>>,
{
    for command in &step.commands {
        submit(command.clone(), step.what.clone()).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::{DomainSettings, Keytab, NtlmRule, ShareEntry, ShareSettings};
    use holdfast_node::auth::groups_of;
    use holdfast_node::testing::LocalCluster;
    use holdfast_proto::types::AccessMask;

    use super::*;

    /// One key for `f@R`.
    const KEYTAB: &[u8] =
        b"\x05\x02\0\0\0\x16\0\x01\0\x01R\0\x01f\0\0\0\x01\0\0\0\0\x03\0\x12\0\x01\x07";

    impl Plan {
        fn new(file: &SettingsFile, state: &State, replace: bool) -> Result<Plan, Problems> {
            let (plan, problems) = Plan::draft(file, state, replace);
            if problems.is_empty() { Ok(plan) } else { Err(problems) }
        }
    }

    async fn carry_out(cluster: &dyn Cluster, plan: &Plan) -> Result<(), Status> {
        super::carry_out(plan, |command, what| submit(cluster, command, what)).await
    }

    fn cluster() -> LocalCluster {
        let cluster = LocalCluster::new();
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
            opened: false,
        });
        let file = SettingsFile::of(&old.state(), 1).unwrap();
        let file = SettingsFile::parse(&file.to_text().unwrap()).unwrap();
        let new = LocalCluster::new();
        carry_out(&new, &Plan::new(&file, &new.state(), false).unwrap()).await.unwrap();
        assert_eq!(new.state().share_by_name("plans").unwrap().access, [entry]);
        let holds = |user: &str| {
            let state = new.state();
            let cluster_id = state.cluster().unwrap().cluster_id;
            groups_of(&state, cluster_id, state.user_by_name(user).unwrap()).contains(&sid)
        };
        assert!(holds("jane") && !holds("jim"));
        let group = "staff".to_owned();
        let added = vec!["jim".to_owned()];
        new.apply(Command::ChangeMembers { group, added, removed: Vec::new() });
        assert!(holds("jim"));
        assert_eq!(kinds(&Plan::new(&file, &new.state(), false).unwrap())[4], Kind::Differs);
        carry_out(&new, &Plan::new(&file, &new.state(), true).unwrap()).await.unwrap();
        assert!(!holds("jim"));
    }

    fn kinds(plan: &Plan) -> Vec<Kind> {
        plan.steps.iter().map(|step| step.kind).collect()
    }

    #[tokio::test]
    async fn an_import_can_be_repeated_and_keeps_what_exists() {
        let file = SettingsFile::of(&cluster().state(), 1).unwrap();
        let new = LocalCluster::new();
        let plan = |replace| Plan::new(&file, &new.state(), replace).unwrap();
        assert_eq!(kinds(&plan(false)), [Kind::Adds; 6]);
        carry_out(&new, &plan(false)).await.unwrap();
        assert_eq!(kinds(&plan(false)), [Kind::Same; 6]);
        assert_eq!(plan(true).commands().count(), 0);
        let before = new.state().user_by_name("jim").unwrap().settings.clone();
        let settings = UserSettings { disabled: true, ..before.clone() };
        new.apply(Command::PutUser { settings, replace: true });
        assert_eq!(kinds(&plan(false))[3], Kind::Differs);
        carry_out(&new, &plan(false)).await.unwrap();
        assert!(new.state().user_by_name("jim").unwrap().settings.disabled);
        carry_out(&new, &plan(true)).await.unwrap();
        assert_eq!(new.state().user_by_name("jim").unwrap().settings, before);
    }

    #[test]
    fn what_the_cluster_would_refuse_is_reported_before_anything_is_done() {
        let mut file = SettingsFile::of(&cluster().state(), 1).unwrap();
        let taken = UserSettings {
            name: "joe".to_owned(),
            sid: Some(file.users[0].sid.clone()),
            ..UserSettings::default()
        };
        let new = LocalCluster::new();
        new.apply(Command::PutUser { settings: taken, replace: false });
        let told = Plan::new(&file, &new.state(), true).err().unwrap();
        assert!(told.to_string().contains("is the SID of user \"joe\" here"), "{told}");
        file.users.clear();
        file.groups.clear();
        file.shares.push(SettingsFile::of(&cluster().state(), 1).unwrap().shares.remove(0));
        let told = Plan::new(&file, &new.state(), true).err().unwrap();
        assert!(told.to_string().contains("share \"plans\" is there already"), "{told}");
    }

    #[test]
    fn a_sid_is_free_again_once_its_user_has_another_or_is_removed() {
        let cluster = LocalCluster::new();
        let put = |name: &str, rid: u32| {
            let sid = Some(Sid::new(5, &[21, 1, 2, 3, rid]));
            let settings = UserSettings { name: name.to_owned(), sid, ..UserSettings::default() };
            let outcome = cluster.apply(Command::PutUser { settings, replace: true });
            assert_eq!(cluster.state().check(), Ok(()));
            outcome
        };
        assert_eq!([put("jane", 1), put("JANE", 1)], [Outcome::Done, Outcome::Done]);
        assert_eq!(put("jim", 1), Outcome::Refused(Refusal::InUse));
        assert_eq!([put("jane", 2), put("jim", 1)], [Outcome::Done, Outcome::Done]);
        cluster.apply(Command::RemoveUser { name: "Jane".to_owned() });
        assert_eq!(put("joe", 2), Outcome::Done);
    }

    #[test]
    fn problems_of_all_parts_are_reported_together_with_their_true_cause() {
        let mut file = SettingsFile::of(&cluster().state(), 1).unwrap();
        let new = LocalCluster::new();
        for (name, user) in ["ann", "bob"].into_iter().zip(&file.users) {
            let sid = Some(user.sid.clone());
            let settings = UserSettings { name: name.to_owned(), sid, ..UserSettings::default() };
            new.apply(Command::PutUser { settings, replace: false });
        }
        let problems = Plan::new(&file, &new.state(), false).err().unwrap().to_string();
        assert_eq!(problems.matches("is the SID of user").count(), problems.lines().count());
        assert_eq!(problems.lines().count(), 2, "{problems}");
        file.groups[0].members.push("nobody".to_owned());
        let problems = Plan::new(&file, &new.state(), false).err().unwrap().to_string();
        assert!(problems.ends_with("nor in the cluster: nobody"), "{problems}");
    }
}

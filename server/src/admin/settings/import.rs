//! Import of a settings file. Everything is tried on a copy of the state first, so that a file is carried out as a whole
//! or not at all.

use std::collections::BTreeSet;

use futures::future::join_all;
use holdfast_cluster::command::{Command, SubmitId, UserSettings};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::{Outcome, Refusal};
use holdfast_cluster::state::{Entry, ShareRecord, State, UserRecord, limits};
use holdfast_proto::types::{FoldedName, Incarnation};
use tonic::Status;

use super::file::{GroupPart, SettingsFile, SharePart, UserPart};
use crate::admin::pb;
use crate::admin::pb::import_step::Kind;
use crate::admin::refusals::{refused, unanswered};
use crate::auth::{groups_in_settings, sid_of, sid_of_group};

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

impl Plan {
    /// Compares a file with the state. What exists with other settings stays, unless `replace` is set.
    ///
    /// # Errors
    /// Everything that the cluster would refuse.
    pub fn new(file: &SettingsFile, state: &State, replace: bool) -> Result<Plan, Status> {
        let kind = |known: Option<bool>| match known {
            None => Kind::Adds,
            Some(true) => Kind::Same,
            Some(false) if replace => Kind::Replaces,
            Some(false) => Kind::Differs,
        };
        let mut steps = vec![cluster_step(file, state, kind)];
        steps.extend(audit_step(file, state, kind)?);
        for share in &file.shares {
            steps.push(share_step(share, state, kind)?);
        }
        for user in &file.users {
            steps.push(user_step(user, state, kind)?);
        }
        for group in &file.groups {
            steps.push(group_step(group, state, kind));
        }
        steps.extend(domain_step(file, state, kind)?);
        for address in file.addresses.iter().map(|part| part.address) {
            let is_known = state.addresses().get(address).is_some();
            let commands = vec![Command::AddAddress { address }];
            let what = format!("address {address}");
            steps.push(Step::new(what, kind(is_known.then_some(true)), commands));
        }
        try_on(state, &steps)?;
        Ok(Plan { steps })
    }

    /// The shares and addresses that are new or change.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        self.steps.iter().flat_map(|step| &step.commands)
    }

    /// The plan as administrators see it.
    pub fn reply(&self) -> pb::ImportSettingsReply {
        let step = |step: &Step| pb::ImportStep { kind: step.kind.into(), what: step.what.clone() };
        pb::ImportSettingsReply { steps: self.steps.iter().map(step).collect() }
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
    let (required, accept_unencrypted) = (part.encryption_required, part.accept_unencrypted);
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
    let (settings, entries) = (share.settings(), share.access());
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

fn group_step(group: &GroupPart, state: &State, kind: impl Fn(Option<bool>) -> Kind) -> Step {
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let known = state.group_by_name(&group.name);
    let wanted: BTreeSet<FoldedName> =
        group.members.iter().map(|name| FoldedName::new(name)).collect();
    let is_member = |user: &&UserRecord| {
        known.is_some_and(|group| user.member_of.binary_search(&group.rid).is_ok())
    };
    let members = state.users().filter(is_member).map(|user| FoldedName::new(&user.settings.name));
    let members: BTreeSet<FoldedName> = members.collect();
    let is_same =
        known.map(|known| sid_of_group(cluster_id, known) == group.sid && members == wanted);
    let name = group.name.clone();
    let mut commands = vec![Command::ImportGroup { name: name.clone(), sid: group.sid.clone() }];
    let names = |names: &[&FoldedName]| names.iter().map(|name| name.as_str().to_owned()).collect();
    for added in Vec::from_iter(wanted.difference(&members)).chunks(limits::CHANGED_MEMBERS) {
        let (group, removed) = (name.clone(), Vec::new());
        commands.push(Command::ChangeMembers { group, added: names(added), removed });
    }
    for removed in Vec::from_iter(members.difference(&wanted)).chunks(limits::CHANGED_MEMBERS) {
        let (group, added) = (name.clone(), Vec::new());
        commands.push(Command::ChangeMembers { group, added, removed: names(removed) });
    }
    let step = Step::new(format!("group \"{name}\""), kind(is_same), commands);
    Step { needs_users: true, ..step }
}

fn user_step(
    user: &UserPart,
    state: &State,
    kind: impl Fn(Option<bool>) -> Kind,
) -> Result<Step, Status> {
    let what = format!("user \"{}\"", user.name);
    let wrong = |why: String| Status::invalid_argument(format!("{what}: {why}"));
    let settings = user.settings().map_err(wrong)?.for_version(state.version());
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let known = state.user_by_name(&settings.name);
    let is_other = |other: &&_| Some(*other) != known && sid_of(cluster_id, other) == user.sid;
    if let Some(other) = state.users().find(is_other) {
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

/// Applies all changes to a copy of the state. Reports all refusals together.
fn try_on(state: &State, steps: &[Step]) -> Result<(), Status> {
    let (mut copy, mut index) = (state.clone(), u64::MAX / 2);
    let node = state.nodes().next().map(|(node, _)| node).unwrap_or_default();
    let mut refusals = Vec::new();
    let commands = steps.iter().flat_map(|step| step.commands.iter().map(move |it| (step, it)));
    for (step, command) in commands {
        let command = command.clone();
        index += 1;
        let submit = SubmitId { node, incarnation: Incarnation(0), sequence: index };
        let outcome = match command.is_known_in(state.version()) {
            true => copy.apply(index, &Entry { elapsed_nanos: 0, submit, command }).outcome,
            false => Outcome::Refused(Refusal::OldVersion),
        };
        if let Outcome::Refused(refusal) = outcome {
            refusals.push(refused(refusal, &step.what).message().to_owned());
        }
    }
    match refusals.is_empty() {
        true => Ok(()),
        false => Err(Status::failed_precondition(refusals.join("\n"))),
    }
}

/// Submits all changes of a plan.
///
/// # Errors
/// The cluster does not answer, or somebody else has changed it meanwhile. The import can be repeated.
pub async fn carry_out(cluster: &dyn Cluster, plan: &Plan) -> Result<(), Status> {
    let changes = plan.steps.iter().filter(|step| !step.commands.is_empty());
    let (last, first): (Vec<&Step>, Vec<&Step>) = changes.partition(|step| step.needs_users);
    let mut done = 0;
    for part in first.chunks(AT_A_TIME).chain(last.chunks(AT_A_TIME)) {
        let submitted = part.iter().map(|step| submit(cluster, step));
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

async fn submit(cluster: &dyn Cluster, step: &Step) -> Result<(), Status> {
    for command in &step.commands {
        match cluster.submit(command.clone()).await {
            Ok(Outcome::Refused(refusal)) => return Err(refused(refusal, &step.what)),
            Ok(_) => {}
            Err(error) => return Err(unanswered(error)),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::{DomainSettings, Keytab, NtlmRule, ShareEntry, ShareSettings};
    use holdfast_proto::types::AccessMask;

    use super::*;
    use crate::auth::groups_of;
    use crate::smb::testing::LocalCluster;

    /// One key for `f@R`.
    const KEYTAB: &[u8] =
        b"\x05\x02\0\0\0\x16\0\x01\0\x01R\0\x01f\0\0\0\x01\0\0\0\0\x03\0\x12\0\x01\x07";

    fn cluster() -> LocalCluster {
        let cluster = LocalCluster::new();
        for name in ["jane", "jim"] {
            let settings = UserSettings { name: name.to_owned(), ..UserSettings::default() };
            cluster.apply(Command::PutUser { settings, replace: false });
        }
        let settings = ShareSettings { name: "plans".to_owned(), ..ShareSettings::default() };
        cluster.apply(Command::PutShare { settings, replace: false });
        cluster.apply(Command::SetEncryption { required: true, accept_unencrypted: true });
        let (name, jane) = ("staff".to_owned(), vec!["jane".to_owned()]);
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
        let (group, added) = ("staff".to_owned(), vec!["jim".to_owned()]);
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
        assert!(told.message().contains("is the SID of user \"joe\" here"), "{told}");
        file.users.clear();
        file.groups.clear();
        file.shares.push(SettingsFile::of(&cluster().state(), 1).unwrap().shares.remove(0));
        let told = Plan::new(&file, &new.state(), true).err().unwrap();
        assert!(told.message().contains("share \"plans\" is there already"), "{told}");
    }
}

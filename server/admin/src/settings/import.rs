//! Carries out the plan of `holdfast cluster import`: one log entry for each change, so that a file may have any size.

use futures::future::join_all;
use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::Outcome;
use tonic::Status;

use super::plan::{PlanStep, SettingsPlan};
use crate::refusals::{refusal_status, submit_error_status};

/// How many changes are submitted at the same time.
const CONCURRENT_SUBMITS: usize = 32;

/// Passes all commands of a plan to `submit`, each with its subject.
///
/// # Errors
/// The cluster does not reply, or was changed concurrently. The import can be repeated.
pub async fn execute<F>(
    cluster: &dyn Cluster,
    plan: &SettingsPlan,
    submit: impl Fn(ClusterCommand, String) -> F,
) -> Result<(), Status>
where
    F: Future<Output = Result<(), Status>>,
{
    let changes = plan.steps.iter().filter(|step| !step.commands.is_empty());
    let (dependent, independent): (Vec<&PlanStep>, Vec<&PlanStep>) =
        changes.partition(|step| step.needs_users(&plan.expected_users));
    let mut completed = 0;
    for batch in independent.chunks(CONCURRENT_SUBMITS).chain(dependent.chunks(CONCURRENT_SUBMITS))
    {
        let submitted = batch.iter().map(|step| execute_step(cluster, plan, step, &submit));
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
    command: ClusterCommand,
    subject: String,
) -> Result<(), Status> {
    match cluster.submit(command.into()).await {
        Ok(Outcome::Refused(refusal)) => Err(refusal_status(refusal, &subject)),
        Ok(_) => Ok(()),
        Err(error) => Err(submit_error_status(error)),
    }
}

async fn execute_step<F>(
    cluster: &dyn Cluster,
    plan: &SettingsPlan,
    step: &PlanStep,
    submit: &impl Fn(ClusterCommand, String) -> F,
) -> Result<(), Status>
where
    F: Future<Output = Result<(), Status>>,
{
    for command in &step.commands {
        let command = plan.expected_users.correct(command.clone(), &cluster.state())?;
        submit(command, step.item.subject.clone()).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use holdfast_auth::{cluster_sid, groups_of_user};
    use holdfast_cluster::command::{DomainSettings, Keytab, NtlmRule, ShareEntry, ShareSettings};
    use holdfast_node::testing::SingleNodeCluster;
    use holdfast_proto::types::AccessMask;

    use super::*;
    use crate::pb::import_step::Kind;
    use crate::settings::file::PrivilegeSection;
    use crate::settings::{PlanMode, SettingsFile, SettingsProblems};
    use holdfast_auth::sid_of_group;
    use holdfast_cluster::command::UserSettings;
    use holdfast_cluster::outcome::CommandRefusal;
    use holdfast_cluster::state::ClusterState;
    use holdfast_proto::types::{Guid, Sid};

    /// One key for `f@R`.
    const KEYTAB: &[u8] =
        b"\x05\x02\0\0\0\x16\0\x01\0\x01R\0\x01f\0\0\0\x01\0\0\0\0\x03\0\x12\0\x01\x07";

    impl SettingsPlan {
        fn new(
            file: &SettingsFile,
            state: &ClusterState,
            replace: bool,
        ) -> Result<SettingsPlan, SettingsProblems> {
            let (plan, problems) = SettingsPlan::build(file, state, &PlanMode::Import { replace });
            if problems.is_empty() { Ok(plan) } else { Err(problems) }
        }
    }

    async fn execute(cluster: &dyn Cluster, plan: &SettingsPlan) -> Result<(), Status> {
        super::execute(cluster, plan, |command, subject| submit(cluster, command, subject)).await
    }

    fn cluster() -> SingleNodeCluster {
        let cluster = SingleNodeCluster::new();
        for name in ["jane", "jim"] {
            let settings = UserSettings { name: name.to_owned(), ..UserSettings::default() };
            cluster.apply(ClusterCommand::PutUser { settings, replace: false }.into());
        }
        let settings = ShareSettings { name: "plans".to_owned(), ..ShareSettings::default() };
        cluster.apply(ClusterCommand::PutShare { settings, replace: false }.into());
        cluster.apply(
            ClusterCommand::SetEncryption {
                required: true,
                accept_unencrypted: true,
                marked_shares_only: false,
            }
            .into(),
        );
        let name = "staff".to_owned();
        let jane = vec!["jane".to_owned()];
        cluster.apply(ClusterCommand::PutGroup { name: name.clone() }.into());
        cluster.apply(
            ClusterCommand::ChangeMembers { group: name, added: jane, removed: Vec::new() }.into(),
        );
        let settings = DomainSettings {
            realm: "R".to_owned(),
            keytab: Keytab(KEYTAB.to_vec()),
            ntlm: NtlmRule::Nobody,
            ..DomainSettings::default()
        };
        cluster.apply(ClusterCommand::SetDomain { settings: Some(settings) }.into());
        cluster
    }

    /// Members of imported groups hold the SIDs of the old cluster, also those who are added later.
    #[tokio::test]
    async fn a_share_stays_closed_to_those_who_could_not_use_it() {
        let old = cluster();
        let cluster_id = old.state().cluster().unwrap().cluster_id;
        let sid = sid_of_group(cluster_id, old.state().group_by_name("staff").unwrap());
        let entry = ShareEntry { sid: sid.clone(), access: AccessMask::FILE_ALL, denied: false };
        old.apply(
            ClusterCommand::ChangeShareAccess {
                share: "plans".to_owned(),
                entries: vec![entry.clone()],
                removed: Vec::new(),
                allow_everyone: false,
            }
            .into(),
        );
        let file = SettingsFile::from_state(&old.state(), 1).unwrap();
        let file = SettingsFile::parse(&file.to_text().unwrap()).unwrap();
        let new = SingleNodeCluster::new();
        execute(&new, &SettingsPlan::new(&file, &new.state(), false).unwrap()).await.unwrap();
        assert_eq!(new.state().share_by_name("plans").unwrap().access, [entry]);
        let holds = |user: &str| {
            let state = new.state();
            let cluster_id = state.cluster().unwrap().cluster_id;
            groups_of_user(&state, cluster_id, state.user_by_name(user).unwrap()).contains(&sid)
        };
        assert!(holds("jane") && !holds("jim"));
        let group = "staff".to_owned();
        let added = vec!["jim".to_owned()];
        new.apply(ClusterCommand::ChangeMembers { group, added, removed: Vec::new() }.into());
        assert!(holds("jim"));
        assert_eq!(
            kinds(&SettingsPlan::new(&file, &new.state(), false).unwrap())[3],
            Kind::Differs
        );
        execute(&new, &SettingsPlan::new(&file, &new.state(), true).unwrap()).await.unwrap();
        assert!(!holds("jim"));
    }

    #[tokio::test]
    async fn a_right_follows_a_user_who_gets_another_number_than_planned() {
        let old = cluster();
        let own_sid = |cluster: &SingleNodeCluster, id| {
            cluster_sid(id, cluster.state().user_by_name("jim").unwrap().rid)
        };
        let former_id = Guid([9; 16]);
        let mut file = SettingsFile::from_state(&old.state(), 1).unwrap();
        file.cluster.as_mut().unwrap().id = former_id.to_string();
        file.users[1].sid = Some(own_sid(&old, former_id));
        let account = own_sid(&old, former_id).to_string();
        file.privileges.push(PrivilegeSection { account, grant: vec!["backup".to_owned()] });
        let new = SingleNodeCluster::new();
        let plan = SettingsPlan::new(&file, &new.state(), false).unwrap();
        new.apply(ClusterCommand::PutGroup { name: "meanwhile".to_owned() }.into());
        execute(&new, &plan).await.unwrap();
        let settings = new.state().cluster().unwrap().clone();
        assert_eq!(settings.privileges[0].sid, own_sid(&new, settings.cluster_id));
    }

    fn kinds(plan: &SettingsPlan) -> Vec<Kind> {
        plan.steps.iter().map(|step| step.kind).collect()
    }

    #[tokio::test]
    async fn an_import_can_be_repeated_and_keeps_what_exists() {
        let file = SettingsFile::from_state(&cluster().state(), 1).unwrap();
        let new = SingleNodeCluster::new();
        let plan = |replace| SettingsPlan::new(&file, &new.state(), replace).unwrap();
        assert_eq!(kinds(&plan(false)), [Kind::Adds; 6]);
        execute(&new, &plan(false)).await.unwrap();
        assert_eq!(kinds(&plan(false)), [Kind::Same; 6]);
        assert_eq!(plan(true).commands().count(), 0);
        let before = new.state().user_by_name("jim").unwrap().settings.clone();
        let settings = UserSettings { disabled: true, ..before.clone() };
        new.apply(ClusterCommand::PutUser { settings, replace: true }.into());
        assert_eq!(kinds(&plan(false))[2], Kind::Differs);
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
            sid: file.users[0].sid.clone(),
            ..UserSettings::default()
        };
        let new = SingleNodeCluster::new();
        new.apply(ClusterCommand::PutUser { settings: taken, replace: false }.into());
        let problems = SettingsPlan::new(&file, &new.state(), true).err().unwrap();
        assert!(problems.to_string().contains("is the SID of user \"joe\" here"), "{problems}");
        file.users.clear();
        file.groups.clear();
        file.shares.push(SettingsFile::from_state(&cluster().state(), 1).unwrap().shares.remove(0));
        let problems = SettingsPlan::new(&file, &new.state(), true).err().unwrap();
        assert!(problems.to_string().contains("share \"plans\" already exists"), "{problems}");
    }

    #[test]
    fn a_sid_is_free_again_once_its_user_has_another_or_is_removed() {
        let cluster = SingleNodeCluster::new();
        let put = |name: &str, rid: u32| {
            let sid = Some(Sid::new(5, &[21, 1, 2, 3, rid]));
            let settings = UserSettings { name: name.to_owned(), sid, ..UserSettings::default() };
            let outcome = cluster.apply(ClusterCommand::PutUser { settings, replace: true }.into());
            assert_eq!(cluster.state().check_invariants(), Ok(()));
            outcome
        };
        assert_eq!([put("jane", 1), put("JANE", 1)], [Outcome::Done, Outcome::Done]);
        assert_eq!(put("jim", 1), Outcome::Refused(CommandRefusal::InUse));
        assert_eq!([put("jane", 2), put("jim", 1)], [Outcome::Done, Outcome::Done]);
        cluster.apply(ClusterCommand::RemoveUser { name: "Jane".to_owned() }.into());
        assert_eq!(put("joe", 2), Outcome::Done);
    }

    #[test]
    fn problems_of_all_parts_are_reported_together_with_their_true_cause() {
        let mut file = SettingsFile::from_state(&cluster().state(), 1).unwrap();
        let new = SingleNodeCluster::new();
        for (name, user) in ["ann", "bob"].into_iter().zip(&file.users) {
            let sid = user.sid.clone();
            let settings = UserSettings { name: name.to_owned(), sid, ..UserSettings::default() };
            new.apply(ClusterCommand::PutUser { settings, replace: false }.into());
        }
        let problems = SettingsPlan::new(&file, &new.state(), false).err().unwrap().to_string();
        assert_eq!(problems.matches("is the SID of user").count(), problems.lines().count());
        assert_eq!(problems.lines().count(), 2, "{problems}");
        file.groups[0].members.push("nobody".to_owned());
        let problems = SettingsPlan::new(&file, &new.state(), false).err().unwrap().to_string();
        assert!(problems.ends_with("nor in the cluster: nobody"), "{problems}");
    }
}

//! The handlers of `holdfast cluster export`, `cluster import` and `apply`.

use std::collections::BTreeMap;

use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::command::ShareSettings;
use holdfast_proto::types::Sid;
use tonic::Status;

use super::{AdminService, share_to_proto, snapshots};
use crate::audit::AdminAction;
use crate::names::{check_stored_group_name, check_stored_user_name};
use crate::policy_values::UNENFORCED_LIMIT_WARNING;
use crate::settings::transaction;
use crate::settings::{self, PlanMode, SettingsFile, SettingsPlan, SettingsProblems};
use crate::share_access::PrincipalResolver;
use crate::share_revision;
use crate::size_limit;
use crate::{addresses, built_in_names, pb, volumes};

/// Bytes of the problems in a reply: more than a line for each user that a cluster can hold.
const REPLY_PROBLEM_BYTES: usize = 16 << 20;

impl AdminService {
    pub(super) async fn import(
        &self,
        request: pb::ImportSettingsRequest,
    ) -> Result<pb::ImportSettingsReply, Status> {
        let pb::ImportSettingsRequest { text, replace, carry_out, .. } = request;
        let file = match run_blocking(move || SettingsFile::parse(&text)).await? {
            Ok(file) => file,
            Err(problems) => {
                return Ok(report_problems(problems));
            }
        };
        self.catch_up().await?;
        let (plan, problems) = self.plan(file, PlanMode::Import { replace }).await?;
        if !problems.is_empty() {
            return Ok(report_problems(problems));
        }
        if carry_out {
            let auditor = &self.auditor().await;
            let cluster = self.cluster()?;
            let node = &self.joined()?.node;
            let submit = |command: ClusterCommand, subject: String| async move {
                snapshots::try_storage(self, std::slice::from_ref(&command)).await?;
                let action = AdminAction::for_command(node, &command);
                let submitted = settings::submit(cluster, command.clone(), subject);
                auditor.run(action, size_limit::with_quotas(node, &[command], submitted)).await
            };
            let changes = format!("{} changes", plan.commands().count());
            auditor
                .record_started(AdminAction::new("import settings", String::new()).change(changes));
            settings::execute(cluster, &plan, submit).await?;
        }
        Ok(plan.to_reply())
    }

    pub(super) async fn apply(
        &self,
        request: pb::ApplySettingsRequest,
    ) -> Result<pb::ImportSettingsReply, Status> {
        let pb::ApplySettingsRequest { text, delete, confirmed } = request;
        let file = match run_blocking(move || SettingsFile::parse_for_apply(&text, delete)).await? {
            Ok(file) => file,
            Err(problems) => return Ok(report_problems(problems)),
        };
        let seen = self.current_state().await?;
        let foreign_names = self.resolve_foreign_names(&file).await?;
        let (plan, problems) = self.plan(file, PlanMode::Apply { delete, foreign_names }).await?;
        if !problems.is_empty() {
            return Ok(report_problems(problems));
        }
        let commands: Vec<ClusterCommand> = plan.commands().cloned().collect();
        let guard =
            |command: &ClusterCommand| share_revision::if_unchanged_since(&seen, command.clone());
        let parts = transaction::split(&Vec::from_iter(commands.iter().map(guard)), plan.next_rid)?;
        let reply = plan.to_reply();
        if confirmed.is_empty() || commands.is_empty() {
            return Ok(reply);
        }
        if confirmed != reply.steps {
            return Err(transaction::concurrent_change());
        }
        let node = &self.joined()?.node;
        if commands.iter().any(uses_timed_fencing) {
            crate::doctor::ensure_clock_rates_match(node).await?;
        }
        snapshots::try_storage(self, &commands).await?;
        let actions: Vec<AdminAction> =
            commands.iter().map(|command| AdminAction::for_command(node, command)).collect();
        let submitted = transaction::submit(&*node.cluster, parts);
        let summary = AdminAction::new("apply settings", String::new())
            .change(format!("{} changes", commands.len()));
        let actions = std::iter::once(summary).chain(actions).collect();
        self.auditor()
            .await
            .run_all(actions, size_limit::with_quotas(node, &commands, submitted))
            .await?;
        Ok(reply)
    }

    /// Names that cannot be resolved are left out. The plan reports them with their lines.
    async fn resolve_foreign_names(
        &self,
        file: &SettingsFile,
    ) -> Result<BTreeMap<String, Sid>, Status> {
        let node = &self.joined()?.node;
        let state = node.cluster.state();
        let resolver = PrincipalResolver::new(&state, node)?;
        let mut names = file.names_in_rights();
        names.retain(|name| {
            !built_in_names::has_account(&state, built_in_names::account_name(name))
        });
        resolver.look_up(node, names.clone().into_iter(), [].iter()).await;
        Ok(names
            .into_iter()
            .filter_map(|name| Some((name.clone(), resolver.resolve_name(name).ok()?)))
            .collect())
    }

    /// Builds the plan, and validates each item like the request that adds a single one. Names get the weaker check for
    /// stored names.
    async fn plan(
        &self,
        file: SettingsFile,
        mode: PlanMode,
    ) -> Result<(SettingsPlan, SettingsProblems), Status> {
        let state = self.cluster()?.state();
        let copy = state.clone();
        let (mut plan, mut problems) =
            run_blocking(move || SettingsPlan::build(&file, &copy, &mode)).await?;
        for step in &mut plan.steps {
            let (key, result) = match step.commands.first() {
                Some(ClusterCommand::PutUser { settings, .. }) => {
                    ("name", check_stored_user_name(&settings.name).map_err(Status::from))
                }
                Some(
                    ClusterCommand::ImportGroup { name, .. } | ClusterCommand::PutGroup { name },
                ) => ("name", check_stored_group_name(name).map_err(Status::from)),
                Some(
                    ClusterCommand::PutShare { settings, .. }
                    | ClusterCommand::ImportShare { settings, .. },
                ) => match self.validate_share(share_to_proto(settings)) {
                    Ok(settings) => {
                        ("path", self.check_share_directory(&settings, &mut step.details).await)
                    }
                    Err(status) => ("", Err(status)),
                },
                Some(ClusterCommand::AddAddress { address, volume }) => (
                    "address",
                    addresses::add_command(&state, &address.to_string(), *volume).map(drop),
                ),
                Some(ClusterCommand::SetSnapshotSchedule { schedule }) if schedule.keep > 0 => {
                    let provider =
                        holdfast_node::snapshots::provider(&self.joined()?.node, schedule.volume);
                    (
                        "volume",
                        provider
                            .map(drop)
                            .map_err(|error| Status::failed_precondition(error.to_string())),
                    )
                }
                _ => continue,
            };
            if let Err(status) = result {
                problems.push(step.item.problem(key, status.message()));
            }
        }
        Ok((plan, problems))
    }

    async fn check_share_directory(
        &self,
        share: &ShareSettings,
        details: &mut Vec<String>,
    ) -> Result<(), Status> {
        let node = &self.joined()?.node;
        volumes::ensure_share_directory_exists(node, share).await?;
        if share.policy.size_limit.is_some() && !size_limit::is_enforceable(node, share).await? {
            details.push(UNENFORCED_LIMIT_WARNING.to_owned());
        }
        Ok(())
    }

    pub(super) async fn export(
        &self,
        with_secrets: bool,
    ) -> Result<pb::ExportSettingsReply, Status> {
        let view = self.read_state().await?;
        let file = SettingsFile::from_state(&view.state, view.applied)
            .ok_or_else(|| Status::unavailable("the cluster has not begun yet"))?;
        let to_status = |error: toml::ser::Error| Status::internal(error.to_string());
        let text = if with_secrets {
            let action = AdminAction::new("export settings", String::new()).change(file.summary());
            self.audited(action, async { file.to_text().map_err(to_status) }).await?
        } else {
            file.into_text_without_secrets(&view.state).map_err(to_status)?
        };
        Ok(pb::ExportSettingsReply { text, as_of_micros: view.stale_since_micros() })
    }
}

fn uses_timed_fencing(command: &ClusterCommand) -> bool {
    match command {
        ClusterCommand::PutShare { settings, .. }
        | ClusterCommand::ImportShare { settings, .. } => settings.timed,
        _ => false,
    }
}

fn report_problems(problems: SettingsProblems) -> pb::ImportSettingsReply {
    let problems = problems.into_lines(REPLY_PROBLEM_BYTES);
    pb::ImportSettingsReply { steps: Vec::new(), problems }
}

/// Runs CPU-heavy work on a large file outside the threads that serve requests.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))
}

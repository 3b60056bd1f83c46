//! The handlers of `holdfast cluster export`, `cluster import` and `apply`.

use std::collections::BTreeMap;

use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::command::ShareSettings;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::Sid;
use tonic::Status;

use super::share_directories::ShareChange;
use super::shares::unenforceable_limit;
use super::{AdminService, share_to_proto, snapshots};
use crate::audit::AdminAction;
use crate::names::{check_stored_group_name, check_stored_user_name};
use crate::pb::prepare_directory::Creation;
use crate::settings::transaction;
use crate::settings::{self, PlanMode, PlanStep, SettingsFile, SettingsPlan, SettingsProblems};
use crate::share_access::PrincipalResolver;
use crate::{addresses, built_in_names, pb, share_revision};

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
                auditor.run(action, submitted).await
            };
            self.create_directories(&plan).await?;
            let changes = format!("{} changes", plan.commands().count());
            auditor
                .record_started(AdminAction::new("import settings", String::new()).change(changes));
            self.changing_limits(None, settings::execute(cluster, &plan, submit)).await?;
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
        self.create_directories(&plan).await?;
        let actions: Vec<AdminAction> =
            commands.iter().map(|command| AdminAction::for_command(node, command)).collect();
        let submitted = transaction::submit(&*node.cluster, parts);
        let summary = AdminAction::new("apply settings", String::new())
            .change(format!("{} changes", commands.len()));
        let actions = std::iter::once(summary).chain(actions).collect();
        self.auditor().await.run_all(actions, self.changing_limits(None, submitted)).await?;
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
        let is_import = matches!(mode, PlanMode::Import { .. });
        let (mut plan, mut problems) =
            run_blocking(move || SettingsPlan::build(&file, &copy, &mode)).await?;
        let mut steps = std::mem::take(&mut plan.steps);
        for step in &mut steps {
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
                        let change = share_change(&state, &plan, &settings);
                        (
                            "path",
                            self.check_share_directory(change, is_import, &mut step.details).await,
                        )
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
        plan.steps = steps;
        Ok((plan, problems))
    }

    /// An import keeps a limit that its directory cannot have, and `status` then warns of it.
    async fn check_share_directory(
        &self,
        change: ShareChange<'_>,
        is_import: bool,
        details: &mut Vec<String>,
    ) -> Result<(), Status> {
        let prepared = self.prepare_directory(change, true).await?;
        if !is_import && !prepared.limit_refusal.is_empty() {
            return Err(Status::failed_precondition(prepared.limit_refusal));
        }
        details.extend(Some(prepared.creation).filter(|creation| !creation.is_empty()));
        details.extend(unenforceable_limit(&prepared.limit_obstacle));
        Ok(())
    }

    async fn create_directories(&self, plan: &SettingsPlan) -> Result<(), Status> {
        let before = self.cluster()?.state();
        let mut shares: Vec<&ShareSettings> =
            plan.steps.iter().filter_map(PlanStep::share).collect();
        shares.retain(|share| plan.created_directories.contains(&share.name));
        // An enclosing share comes first, or its directory would be made as a mere parent.
        shares.sort_by_key(|share| share.path.trim_matches('/').len());
        for share in shares {
            self.prepare_directory(share_change(&before, plan, share), false).await?;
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

fn share_change<'s>(
    before: &'s ClusterState,
    plan: &'s SettingsPlan,
    settings: &'s ShareSettings,
) -> ShareChange<'s> {
    let is_created = plan.created_directories.contains(&settings.name);
    let creation = if is_created { Creation::IfMissing } else { Creation::Never };
    ShareChange { before, after: &plan.after, settings, creation }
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

//! The handler of `holdfast cluster import`.

use holdfast_cluster::command::Command;
use tonic::Status;

use super::{AdminService, share_to_proto};
use crate::audit::AdminAction;
use crate::names::{check_stored_group_name, check_stored_user_name};
use crate::settings::{self, ImportPlan, SettingsFile, SettingsProblems};
use crate::{addresses, pb, volumes};

/// Bytes of the problems in a reply: more than a line for each user that a cluster can hold.
const REPLY_PROBLEM_BYTES: usize = 16 << 20;
/// Bytes of the problems in a gRPC status. A status travels percent-encoded in HTTP/2 trailers of
/// at most 16 KiB.
const STATUS_PROBLEM_BYTES: usize = 4 << 10;

impl AdminService {
    pub(super) async fn import(
        &self,
        request: pb::ImportSettingsRequest,
    ) -> Result<pb::ImportSettingsReply, Status> {
        let pb::ImportSettingsRequest { text, replace, carry_out, list_problems } = request;
        let file = match run_blocking(move || SettingsFile::parse(&text)).await? {
            Ok(file) => file,
            Err(problems) => {
                return report_problems(problems, list_problems, Status::invalid_argument);
            }
        };
        self.catch_up().await?;
        let state = self.cluster()?.state();
        let (plan, mut problems) =
            run_blocking(move || ImportPlan::build(&file, &state, replace)).await?;
        self.validate_plan(&plan, &mut problems).await?;
        if !problems.is_empty() {
            return report_problems(problems, list_problems, Status::failed_precondition);
        }
        if carry_out {
            let auditor = &self.auditor().await;
            let cluster = self.cluster()?;
            let node = &self.joined()?.node;
            let submit = |command: Command, subject: String| async move {
                let action = AdminAction::for_command(node, &command);
                auditor.run(action, settings::submit(cluster, command, subject)).await
            };
            let changes = format!("{} changes", plan.commands().count());
            auditor
                .record_started(AdminAction::new("import settings", String::new()).change(changes));
            settings::execute(&plan, submit).await?;
        }
        Ok(plan.to_reply())
    }

    /// Validates each imported item like the request that adds a single one. Names get the weaker
    /// check for stored names.
    async fn validate_plan(
        &self,
        plan: &ImportPlan,
        problems: &mut SettingsProblems,
    ) -> Result<(), Status> {
        let node = &self.joined()?.node;
        let state = self.cluster()?.state();
        for command in plan.commands() {
            let (subject, result) = match command {
                Command::PutUser { settings, .. } => (
                    format!("user \"{}\"", settings.name),
                    check_stored_user_name(&settings.name).map_err(Status::from),
                ),
                Command::ImportGroup { name, .. } => (
                    format!("group \"{name}\""),
                    check_stored_group_name(name).map_err(Status::from),
                ),
                Command::PutShare { settings, .. } | Command::ImportShare { settings, .. } => {
                    let result = match self.validate_share(share_to_proto(settings)) {
                        Ok(settings) => {
                            volumes::ensure_share_directory_exists(node, &settings).await
                        }
                        Err(status) => Err(status),
                    };
                    (format!("share \"{}\"", settings.name), result)
                }
                Command::AddAddress { address } => {
                    let address = address.to_string();
                    (
                        format!("address {address}"),
                        addresses::add_command(&state, &address).map(drop),
                    )
                }
                _ => continue,
            };
            if let Err(status) = result {
                problems.push(format!("{subject}: {}", status.message()));
            }
        }
        Ok(())
    }
}

/// Reports problems in the reply. Older clients would mistake that for success, so they get an
/// error status.
fn report_problems(
    problems: SettingsProblems,
    client_reads_list: bool,
    status: fn(String) -> Status,
) -> Result<pb::ImportSettingsReply, Status> {
    if !client_reads_list {
        return Err(status(problems.into_lines(STATUS_PROBLEM_BYTES).join("\n")));
    }
    let problems = problems.into_lines(REPLY_PROBLEM_BYTES);
    Ok(pb::ImportSettingsReply { steps: Vec::new(), problems })
}

/// Runs CPU-heavy work on a large file outside the threads that serve requests.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))
}

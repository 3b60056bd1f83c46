//! Carries out `holdfast cluster import`.

use holdfast_cluster::command::Command;
use tonic::Status;

use super::{AdminService, share_of};
use crate::audit::Act;
use crate::names::{check_stored_group_name, check_stored_user_name};
use crate::settings::{self, Plan, Problems, SettingsFile};
use crate::{addresses, pb, volumes};

/// Bytes of the problems in a reply: more than a line for each user that a cluster can hold.
const REPLY_PROBLEM_BYTES: usize = 16 << 20;
/// Bytes of the problems in a gRPC status. A status travels percent-encoded in HTTP/2 trailers of at most 16 KiB.
const STATUS_PROBLEM_BYTES: usize = 4 << 10;

impl AdminService {
    pub(super) async fn import(
        &self,
        request: pb::ImportSettingsRequest,
    ) -> Result<pb::ImportSettingsReply, Status> {
        let pb::ImportSettingsRequest { text, replace, carry_out, list_problems } = request;
        let file = match blocking(move || SettingsFile::parse(&text)).await? {
            Ok(file) => file,
            Err(problems) => return refuse(problems, list_problems, Status::invalid_argument),
        };
        self.catch_up().await?;
        let state = self.cluster()?.state();
        let (plan, mut problems) = blocking(move || Plan::draft(&file, &state, replace)).await?;
        self.check_as_typed(&plan, &mut problems).await?;
        if !problems.is_empty() {
            return refuse(problems, list_problems, Status::failed_precondition);
        }
        if carry_out {
            let auditor = &self.auditor().await;
            let cluster = self.cluster()?;
            let node = &self.membership()?.node;
            let submit = |command: Command, what: String| async move {
                let act = Act::of_command(node, &command);
                auditor.run(act, settings::submit(cluster, command, what)).await
            };
            let changes = format!("{} changes", plan.commands().count());
            auditor.record_begun(Act::new("import settings", String::new()).change(changes));
            settings::carry_out(&plan, submit).await?;
        }
        Ok(plan.reply())
    }

    /// Checks what an import adds as if an administrator had typed it. Names need only be such that a cluster can have
    /// stored them.
    async fn check_as_typed(&self, plan: &Plan, problems: &mut Problems) -> Result<(), Status> {
        let node = &self.membership()?.node;
        let state = self.cluster()?.state();
        for command in plan.commands() {
            let (what, checked) = match command {
                Command::PutUser { settings, .. } => (
                    format!("user \"{}\"", settings.name),
                    check_stored_user_name(&settings.name).map_err(Status::invalid_argument),
                ),
                Command::ImportGroup { name, .. } => (
                    format!("group \"{name}\""),
                    check_stored_group_name(name).map_err(Status::invalid_argument),
                ),
                Command::PutShare { settings, .. } | Command::ImportShare { settings, .. } => {
                    let checked = match self.share_settings(share_of(settings)) {
                        Ok(settings) => volumes::must_have_folder(node, &settings).await,
                        Err(status) => Err(status),
                    };
                    (format!("share \"{}\"", settings.name), checked)
                }
                Command::AddAddress { address } => {
                    let address = address.to_string();
                    (format!("address {address}"), addresses::add(&state, &address).map(drop))
                }
                _ => continue,
            };
            if let Err(status) = checked {
                problems.push(format!("{what}: {}", status.message()));
            }
        }
        Ok(())
    }
}

/// Reports problems in the reply. Older clients would take such a reply for success, and get a status.
fn refuse(
    problems: Problems,
    client_reads_list: bool,
    status: fn(String) -> Status,
) -> Result<pb::ImportSettingsReply, Status> {
    if !client_reads_list {
        return Err(status(problems.into_lines(STATUS_PROBLEM_BYTES).join("\n")));
    }
    let problems = problems.into_lines(REPLY_PROBLEM_BYTES);
    Ok(pb::ImportSettingsReply { steps: Vec::new(), problems })
}

/// Keeps the work on a large file away from the threads that serve requests.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))
}

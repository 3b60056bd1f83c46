//! Restores, and what becomes of the files that they replace. All are jobs of the maintenance service.

use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::state::ClusterState;
use serde::Deserialize;
use tokio::time::timeout;
use tonic::{Request, Status};

use super::{Attempt, Change, CommandLine, Progress};
use crate::AdminService;
use crate::pb::job::State;
use crate::pb::job_request::Kind;
use crate::pb::restore_job::Source;
use crate::pb::{self, admin_server::Admin, job_result};

/// A preview may have to list a remote backup.
const PREVIEW_TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(in crate::console) enum RestoreChange {
    Restore {
        share: String,
        path: String,
        source: RestoreSource,
        beside: bool,
    },
    /// Both have the name of replaced files.
    Undo {
        volume: u64,
        name: String,
    },
    DeleteReplaced {
        volume: u64,
        name: String,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::console) enum RestoreSource {
    Snapshot(String),
    Backup(String),
}

#[async_trait]
impl Change for RestoreChange {
    fn commands(&self) -> Vec<CommandLine> {
        let command = match self {
            Self::Restore { share, path, source, beside } => {
                let (option, name) = match source {
                    RestoreSource::Snapshot(name) => ("snapshot", name),
                    RestoreSource::Backup(name) => ("backup", name),
                };
                let path = Some(path).filter(|path| !path.is_empty());
                CommandLine::new("restore")
                    .argument(share)
                    .arguments(path)
                    .option(option, [name])
                    .flag("beside", *beside)
            }
            Self::Undo { name, .. } => CommandLine::new("replaced restore").argument(name),
            Self::DeleteReplaced { name, .. } => CommandLine::new("replaced delete").argument(name),
        };
        vec![command.flag("yes", true)]
    }

    async fn consequences(
        &self,
        service: &AdminService,
        _: &ClusterState,
    ) -> Result<Vec<String>, Status> {
        let request = pb::JobRequest { dry_run: true, ..self.request() };
        let too_slow =
            |_| Status::unavailable("the host of the volume has not checked the request yet");
        let job =
            timeout(PREVIEW_TIMEOUT, run_to_end(service, request)).await.map_err(too_slow)??;
        match job.result.and_then(|result| result.kind) {
            Some(job_result::Kind::Preview(preview)) if preview.has_gaps => {
                Err(Status::failed_precondition(format!(
                    "{} Only `holdfast restore` restores from such a copy.",
                    preview.consequences.join(" ")
                )))
            }
            Some(job_result::Kind::Preview(preview)) => Ok(preview.consequences),
            _ => Err(Status::failed_precondition(job.failure)),
        }
    }

    async fn carry_out(
        &self,
        service: &AdminService,
        attempt: &Attempt,
    ) -> Result<Progress, Status> {
        let request = pb::JobRequest { id: attempt.id.clone(), ..self.request() };
        Ok(service.start_job(Request::new(request)).await?.into_inner().into())
    }

    async fn follow(
        &self,
        service: &AdminService,
        _: &ClusterState,
        attempt: &Attempt,
    ) -> Result<Progress, Status> {
        let request = Some(pb::JobRequest { id: attempt.id.clone(), ..self.request() });
        let request = pb::FollowJobRequest { request, cursor: attempt.cursor.clone() };
        Ok(service.follow_job(Request::new(request)).await?.into_inner().into())
    }
}

impl RestoreChange {
    fn request(&self) -> pb::JobRequest {
        match self {
            Self::Restore { share, path, source, beside } => {
                let source = Some(match source {
                    RestoreSource::Snapshot(name) => Source::Snapshot(name.clone()),
                    RestoreSource::Backup(name) => Source::Backup(name.clone()),
                });
                let job = pb::RestoreJob {
                    share: share.clone(),
                    path: path.clone(),
                    source,
                    beside: *beside,
                    ..Default::default()
                };
                // The volume is that of the share.
                pb::JobRequest::new(0, Kind::Restore(job))
            }
            Self::Undo { volume, name } => {
                pb::JobRequest::new(*volume, Kind::UndoRestore(name.clone()))
            }
            Self::DeleteReplaced { volume, name } => {
                pb::JobRequest::new(*volume, Kind::DeleteReplaced(name.clone()))
            }
        }
    }
}

async fn run_to_end(
    service: &AdminService,
    mut request: pb::JobRequest,
) -> Result<pb::Job, Status> {
    let mut job = service.start_job(Request::new(request.clone())).await?.into_inner();
    request.id = job.id.clone();
    while job.state() == State::Running {
        let follow = pb::FollowJobRequest { request: Some(request.clone()), cursor: job.cursor };
        job = service.follow_job(Request::new(follow)).await?.into_inner();
    }
    Ok(job)
}

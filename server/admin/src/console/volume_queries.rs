//! What only the host of a volume knows: the contents of snapshots, sizes, replaced files and the copies of the backup.

use serde::Deserialize;
use serde_json::{Value, json};
use tonic::{Request, Status};

use crate::AdminService;
use crate::pb::job::State;
use crate::pb::job_request::Kind;
use crate::pb::{self, admin_server::Admin};

#[derive(Deserialize)]
pub(super) struct VolumeQuery {
    volume: u64,
    question: Question,
    /// From the last reply, while that had no answer. Empty at first.
    job: String,
}

/// No question changes anything.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Question {
    Browse { share: String, path: String, snapshot: String, after: String },
    Space { walk_millis: u32 },
    Folders { share: String, path: String, walk_millis: u32 },
    Replaced,
    Backups,
}

impl VolumeQuery {
    pub async fn run(self, service: &AdminService) -> Result<Value, Status> {
        let kind = match self.question {
            Question::Browse { share, path, snapshot, after } => {
                Kind::Browse(pb::BrowseJob { share, path, snapshot, after })
            }
            Question::Space { walk_millis } => Kind::MeasureSpace(pb::MeasureSpaceJob {
                shares: true,
                snapshots: true,
                walk_millis: Some(walk_millis),
            }),
            Question::Folders { share, path, walk_millis } => {
                Kind::MeasureFolders(pb::MeasureFoldersJob { share, path, walk_millis })
            }
            Question::Replaced => Kind::ListReplaced(pb::Done {}),
            Question::Backups => Kind::ListBackups(pb::Done {}),
        };
        let request = pb::JobRequest { id: self.job, ..pb::JobRequest::new(self.volume, kind) };
        let job = match request.id.is_empty() {
            true => service.start_job(Request::new(request)).await?,
            false => {
                service
                    .follow_job(Request::new(pb::FollowJobRequest {
                        request: Some(request),
                        cursor: String::new(),
                    }))
                    .await?
            }
        };
        let job = job.into_inner();
        match job.state() {
            State::Running => Ok(json!({ "job": job.id, "waiting": job.waiting })),
            State::Done => Ok(json!({ "answer": job.result.and_then(|result| result.kind) })),
            State::Failed | State::Unavailable => Err(Status::failed_precondition(job.failure)),
        }
    }
}

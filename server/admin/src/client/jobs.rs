//! The calls for jobs: those of commands, and those of the maintenance service.

use tonic::Code;

use super::{AdminClient, AdminResult};
use crate::pb;

impl AdminClient {
    /// A node that is too old for jobs makes the job unavailable.
    pub async fn start_job(&mut self, request: pb::JobRequest) -> AdminResult<pb::Job> {
        match self.stub.start_job(request).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(pb::Job::unavailable(
                "this node's program is too old to pass the work on".to_owned(),
            )),
            reply => Ok(reply?.into_inner()),
        }
    }

    pub async fn follow_job(&mut self, request: pb::FollowJobRequest) -> AdminResult<pb::Job> {
        Ok(self.stub.follow_job(request).await?.into_inner())
    }

    pub async fn take_job(&mut self) -> AdminResult<pb::JobAssignment> {
        Ok(self.stub.take_job(pb::Done {}).await?.into_inner())
    }

    /// False if the run must be ended.
    pub async fn report_job(&mut self, report: pb::JobReport) -> AdminResult<bool> {
        Ok(self.stub.report_job(report).await?.into_inner().is_wanted)
    }
}

//! Submits the command of an administrator, and records it in the audit log.

use crate::share_revision;
use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::ClusterState;
use tonic::{Response, Status};

use super::Reply;
use super::{AdminService, JoinedNode};
use crate::audit::AdminAction;
use crate::refusals::{refusal_status, submit_error_status};
use crate::{exceeded_limits, pb};

impl AdminService {
    /// Submits a command and converts its outcome. `subject` is a phrase such as "user Jane".
    pub(super) async fn submit(&self, command: ClusterCommand, subject: &str) -> Reply<pb::Done> {
        self.submit_with(command, |refusal| refusal_status(refusal, subject)).await
    }

    /// Like `submit`, with a custom message for a refusal.
    pub(crate) async fn submit_with(
        &self,
        command: ClusterCommand,
        explain_refusal: impl FnOnce(CommandRefusal) -> Status + Send,
    ) -> Reply<pb::Done> {
        self.submit_after_reading(None, command, explain_refusal).await
    }

    /// Like `submit_with`. The cluster refuses to change a share that is no longer as in `seen`.
    pub(super) async fn submit_after_reading(
        &self,
        seen: Option<&ClusterState>,
        command: ClusterCommand,
        explain_refusal: impl FnOnce(CommandRefusal) -> Status + Send,
    ) -> Reply<pb::Done> {
        let entry = match seen {
            Some(seen) => share_revision::if_unchanged_since(seen, command.clone()),
            None => command.clone(),
        };
        let JoinedNode { cluster, node, .. } = self.joined()?;
        let action = AdminAction::for_command(node, &command);
        let submitted = async {
            match cluster.submit(entry.into()).await {
                Ok(Outcome::Done) => Ok(Response::new(pb::Done {})),
                Ok(Outcome::Refused(refusal)) => Err(exceeded_limits::status(&command, refusal)
                    .unwrap_or_else(|| explain_refusal(refusal))),
                Ok(other) => Err(Status::internal(format!("unexpected outcome {other:?}"))),
                Err(error) => Err(submit_error_status(error)),
            }
        };
        self.audited(action, submitted).await
    }
}

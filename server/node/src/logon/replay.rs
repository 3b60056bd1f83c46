//! Refuses a Kerberos authenticator that any node has accepted before ([MS-KILE] 3.1.1.1).

use holdfast_auth::{AuthError, AuthenticatorId};
use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};

use crate::Node;
use crate::request::RequestFailure;

/// Records the authenticator, unless it is a replay. Of several nodes that get the same one, the
/// log lets one succeed.
pub(super) async fn record(
    node: &Node,
    AuthenticatorId { time, digest }: AuthenticatorId,
) -> Result<Result<(), AuthError>, RequestFailure> {
    let now = node.clock.wall().as_secs();
    let command = Command::Cluster(ClusterCommand::RecordAuthenticator { time, digest, now });
    let Outcome::Refused(refusal) = node.cluster.submit(command).await? else { return Ok(Ok(())) };
    match refusal {
        CommandRefusal::Exists => Ok(Err(AuthError::Replayed)),
        CommandRefusal::AccessDenied => Ok(Err(AuthError::OlderThanReplayCache)),
        CommandRefusal::InsufficientResources => Ok(Err(AuthError::ReplayCacheFull)),
        refusal => Err(refusal.into()),
    }
}

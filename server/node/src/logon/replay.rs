//! Refuses a Kerberos authenticator that any node has accepted before ([MS-KILE] 3.1.1.1).

use holdfast_auth::{AuthError, AuthenticatorId};
use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::ReplayCache;
use holdfast_cluster::version;
use parking_lot::Mutex;

use crate::Node;
use crate::request::RequestFailure;

/// Authenticators that this node has accepted while other nodes ran a program without the
/// replicated cache.
#[derive(Debug, Default)]
pub struct LocalReplayCache(Mutex<ReplayCache>);

/// Records the authenticator, unless it is a replay. Of several nodes that get the same one, the
/// log lets one succeed.
pub(super) async fn record(
    node: &Node,
    AuthenticatorId { time, digest }: AuthenticatorId,
) -> Result<Result<(), AuthError>, RequestFailure> {
    let is_replicated = || node.cluster.state().version() >= version::REPLAY_CACHE;
    if !is_replicated() {
        // The version may have begun, and another node may have recorded the authenticator.
        node.cluster.read_index().await?;
    }
    let now = node.clock.wall().as_secs();
    let local = &node.local_replay_cache.0;
    let recorded = if !is_replicated() {
        local.lock().record(time, digest, now)
    } else if local.lock().contains(time, digest) {
        Err(CommandRefusal::Exists)
    } else {
        match node
            .cluster
            .submit(Command::Cluster(ClusterCommand::RecordAuthenticator { time, digest, now }))
            .await?
        {
            Outcome::Refused(refusal) => Err(refusal),
            _ => Ok(()),
        }
    };
    match recorded {
        Ok(()) => Ok(Ok(())),
        Err(CommandRefusal::Exists) => Ok(Err(AuthError::Replayed)),
        Err(CommandRefusal::AccessDenied) => Ok(Err(AuthError::OlderThanReplayCache)),
        Err(CommandRefusal::InsufficientResources) => Ok(Err(AuthError::ReplayCacheFull)),
        Err(refusal) => Err(refusal.into()),
    }
}

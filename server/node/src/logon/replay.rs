//! Refuses a Kerberos authenticator that any node has accepted before ([MS-KILE] 3.1.1.1).

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::{Outcome, Refusal};
use holdfast_cluster::state::ReplayCache;
use holdfast_cluster::version;
use parking_lot::Mutex;

use crate::Node;
use crate::auth::{AuthError, Authenticator};
use crate::request::Failure;

/// Authenticators that this node has accepted while other nodes ran a program without the replicated cache.
#[derive(Debug, Default)]
pub struct LocalReplayCache(Mutex<ReplayCache>);

/// Records the authenticator, unless it is a replay. Of several nodes that get the same one, the log lets one succeed.
pub(super) async fn record(
    node: &Node,
    Authenticator { time, digest }: Authenticator,
) -> Result<Result<(), AuthError>, Failure> {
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
        Err(Refusal::Exists)
    } else {
        match node.cluster.submit(Command::RecordAuthenticator { time, digest, now }).await? {
            Outcome::Refused(refusal) => Err(refusal),
            _ => Ok(()),
        }
    };
    match recorded {
        Ok(()) => Ok(Ok(())),
        Err(Refusal::Exists) => Ok(Err(AuthError::Replayed)),
        Err(Refusal::AccessDenied) => Ok(Err(AuthError::OlderThanReplayCache)),
        Err(Refusal::InsufficientResources) => Ok(Err(AuthError::ReplayCacheFull)),
        Err(refusal) => Err(refusal.into()),
    }
}

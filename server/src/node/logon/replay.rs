//! Refuses a Kerberos authenticator that this node has accepted before ([MS-KILE] 3.1.1.1).

use holdfast_cluster::outcome::Refusal;
use holdfast_cluster::state::ReplayCache;
use parking_lot::Mutex;

use crate::auth::{AuthError, Authenticator};
use crate::node::Node;
use crate::node::request::Failure;

/// Authenticators that this node has accepted.
#[derive(Debug, Default)]
pub struct LocalReplayCache(Mutex<ReplayCache>);

/// Records the authenticator, unless it is a replay.
pub(super) async fn record(
    node: &Node,
    Authenticator { time, digest }: Authenticator,
) -> Result<Result<(), AuthError>, Failure> {
    let now = node.clock.wall().as_secs();
    let recorded = node.local_replay_cache.0.lock().record(time, digest, now);
    match recorded {
        Ok(()) => Ok(Ok(())),
        Err(Refusal::Exists) => Ok(Err(AuthError::Replayed)),
        Err(Refusal::AccessDenied) => Ok(Err(AuthError::OlderThanReplayCache)),
        Err(Refusal::InsufficientResources) => Ok(Err(AuthError::ReplayCacheFull)),
        Err(refusal) => Err(refusal.into()),
    }
}

//! The attempts of a request that looks a path up, and looks again if a name has changed before the cluster's decision.
//!
//! Each attempt is validated. From the third one on the path is reserved first, so that no request starves.

use std::sync::Arc;

use holdfast_cluster::command::{Command, NameVersion, SubmitId};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::sometimes;
use holdfast_cluster::state::ClusterState;
use holdfast_node::request::submit::submit_until_decided;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::{Node, locations};
use holdfast_proto::NtStatus;

use super::create::links;

/// Failed attempts after which the path is reserved. That costs an entry, and delays other requests for the name.
const FAILURES_BEFORE_RESERVATION: usize = 2;
/// Attempts that may fail on the storage. A reservation does not stop a program on the host from changing a name.
const STORAGE_FAILURES_MAX: usize = 16;

/// Why a request has to look its path up again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RetryCause {
    /// The cluster knows of a change since the lookup.
    OutdatedLookup,
    /// The storage, or the node that serves an open, was not as the request expected.
    Other,
}

/// The attempts of one request.
pub(super) struct LookupAttempts<'a> {
    ctx: &'a RequestContext,
    failures: usize,
    storage_failures: usize,
    reservation: Option<PathReservation>,
}

impl<'a> LookupAttempts<'a> {
    pub fn new(ctx: &'a RequestContext) -> LookupAttempts<'a> {
        LookupAttempts { ctx, failures: 0, storage_failures: 0, reservation: None }
    }

    /// Precedes each lookup of `path`, and returns what the command says about that lookup. An empty path is not reserved.
    pub async fn begin(&mut self, path: &[String]) -> Result<Option<NameVersion>, RequestFailure> {
        if self.failures >= FAILURES_BEFORE_RESERVATION
            && let Some(version) = Box::pin(self.reserve(path)).await?
        {
            return Ok(Some(version));
        }
        Ok(Some(self.ctx.node.cluster.state().name_version()))
    }

    /// Ends the reservation of this attempt, unless its command has taken its place.
    pub fn release(&mut self) {
        self.reservation = None;
    }

    /// Records that an attempt has had no effect. Fails if there is to be no further one.
    pub fn record_failure(&mut self, cause: RetryCause) -> Result<(), RequestFailure> {
        self.release();
        self.failures += 1;
        self.storage_failures += usize::from(cause == RetryCause::Other);
        if self.storage_failures >= STORAGE_FAILURES_MAX {
            return Err(NtStatus::FILE_NOT_AVAILABLE.into());
        }
        if self.failures > FAILURES_BEFORE_RESERVATION && self.ctx.pending.is_cancelled() {
            return Err(NtStatus::CANCELLED.into());
        }
        Ok(())
    }

    /// None if the path cannot be reserved. The attempt then reports the reason, or is validated like the first ones.
    async fn reserve(&mut self, path: &[String]) -> Result<Option<NameVersion>, RequestFailure> {
        let ctx = self.ctx;
        if path.is_empty() {
            return Ok(None);
        }
        let resolved = links::resolve_new_name(ctx, &*ctx.namespace().await?, path).await;
        let Ok(resolved) = resolved else { return Ok(None) };
        let name = resolved.leaf.as_ref().map_or(&resolved.name, |leaf| &leaf.name);
        let command = Command::ReservePath {
            session: ctx.session.id,
            location: locations::child(&resolved.parent, name),
        };
        let Outcome::Waiting(wait) = ctx.node.cluster.submit(command).await? else {
            return Ok(None);
        };
        sometimes!("path_is_reserved_for_its_lookup");
        self.reservation = Some(PathReservation { node: Arc::clone(&ctx.node), wait });
        let is_decided = |state: &ClusterState| {
            state.wait(wait).is_none() || state.reserved_name_version(wait).is_some()
        };
        tokio::select! {
            biased;
            () = ctx.node.cluster.wait_for_state(is_decided) => Ok(ctx.node.cluster.state().reserved_name_version(wait)),
            () = ctx.cancelled() => Err(NtStatus::CANCELLED.into()),
        }
    }
}

/// A [`Command::ReservePath`], which is cancelled when this is dropped.
struct PathReservation {
    node: Arc<Node>,
    wait: SubmitId,
}

impl Drop for PathReservation {
    fn drop(&mut self) {
        let wait = self.wait;
        if self.node.cluster.state().wait(wait).is_some() {
            let node = Arc::clone(&self.node);
            tokio::spawn(async move {
                submit_until_decided(
                    &node,
                    Command::CancelWait { wait },
                    "the end of a reservation",
                )
                .await
            });
        }
    }
}

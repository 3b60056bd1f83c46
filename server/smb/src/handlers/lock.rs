//! LOCK ([MS-SMB2] 3.3.5.14): the cluster decides about byte-range locks. The handler parses the
//! request, waits, and makes the locks effective on every node.

use std::sync::Arc;

use holdfast_cluster::command::{Command, LockRange, LockSequence};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_node::caching::{barrier, break_wait};
use holdfast_node::limits;
use holdfast_node::request::submit::{FinalOutcome, submit_and_wait};
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::lock::{LockElement, LockFlags, LockRequest, LockResponse};
use holdfast_proto::msg::negotiate::GlobalCapabilities;
use holdfast_proto::types::AccessMask;

use crate::dispatch::expiry;

/// What a LOCK requests.
#[derive(Clone, PartialEq, Eq, Debug)]
enum LockPlan {
    Lock {
        ranges: Vec<LockRange>,
        fail_immediately: bool,
    },
    /// `then_fails` is set if an element after these does not unlock. The ranges before it stay
    /// unlocked.
    Unlock {
        ranges: Vec<LockRange>,
        then_fails: bool,
    },
}

/// Serves a LOCK.
pub async fn handle(
    ctx: RequestContext,
    open: Arc<LocalOpen>,
    request: LockRequest,
) -> HandlerResult {
    if open.directory {
        return Err(NtStatus::INVALID_DEVICE_REQUEST.into());
    }
    if !open.access.intersects(AccessMask::READ_DATA | AccessMask::WRITE_DATA) {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    let sequence =
        lock_sequence(&request, || supports_multichannel(&ctx) || is_reconnectable(&ctx, &open));
    match plan(&request)? {
        LockPlan::Lock { ranges, fail_immediately } => {
            // 3.3.5.2.9: after the session has expired, its client may only release locks.
            expiry::check(&ctx.node, &ctx.session)?;
            let command = Command::Lock { open: open.open_ref, ranges, fail_immediately, sequence };
            execute(&ctx, &open, command).await?;
        }
        LockPlan::Unlock { ranges, then_fails } => {
            // A request that fails is not recorded as done.
            let sequence = sequence.filter(|_| !then_fails);
            execute(&ctx, &open, Command::Unlock { open: open.open_ref, ranges, sequence }).await?;
            if then_fails {
                return Err(NtStatus::INVALID_PARAMETER.into());
            }
        }
    }
    Ok(HandlerResponse::success(LockResponse))
}

async fn execute(
    ctx: &RequestContext,
    open: &LocalOpen,
    command: Command,
) -> Result<(), RequestFailure> {
    let has_shared_lock = matches!(&command, Command::Lock { ranges, .. } if ranges.iter().any(|range| !range.exclusive));
    let is_lock = matches!(command, Command::Lock { .. });
    match submit_and_wait(&ctx.node, &ctx.pending, command).await? {
        // The open was closed while the lock waited (status seen with Windows).
        FinalOutcome::Refused(CommandRefusal::StaleOpen) if is_lock => {
            Err(NtStatus::RANGE_NOT_LOCKED.into())
        }
        FinalOutcome::Refused(refusal @ CommandRefusal::LockNotGranted) => {
            barrier::wait_before_refusal(ctx, open.file).await?;
            Err(refusal.into())
        }
        FinalOutcome::Refused(refusal) => Err(refusal.into()),
        FinalOutcome::Decided(Outcome::Locked { mut barrier, broken, .. }) => {
            // The log names no node for the only open of a file. But a shared lock also excludes the writes of its own open.
            if barrier.nodes.is_empty() && has_shared_lock {
                barrier.nodes.push(ctx.node.cluster.incarnation());
            }
            barrier::wait(ctx, &barrier).await?;
            break_wait::wait_until_breaks_sent(&ctx.node, barrier.index, &broken).await;
            Ok(())
        }
        // An unlock.
        FinalOutcome::Decided(_) => Ok(()),
    }
}

/// 3.3.5.14.1, 3.3.5.14.2: the flags of the first element decide what the request is.
fn plan(request: &LockRequest) -> Result<LockPlan, NtStatus> {
    let first = request.locks.first().ok_or(NtStatus::INVALID_PARAMETER)?;
    if request.locks.len() > limits::LOCKS_PER_REQUEST_MAX {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    if first.flags.contains(LockFlags::UNLOCK) {
        let unlocks = |lock: &&LockElement| lock.flags == LockFlags::UNLOCK;
        let ranges: Vec<_> = request.locks.iter().take_while(unlocks).map(shared_range).collect();
        let then_fails = ranges.len() < request.locks.len();
        return match ranges.is_empty() {
            true => Err(NtStatus::INVALID_PARAMETER),
            false => Ok(LockPlan::Unlock { ranges, then_fails }),
        };
    }
    let fails_immediately = |lock: &LockElement| lock.flags.contains(LockFlags::FAIL_IMMEDIATELY);
    let fail_immediately = fails_immediately(first);
    if request.locks.len() > 1 && !request.locks.iter().all(fails_immediately) {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    let ranges = request.locks.iter().map(lock_range).collect::<Result<_, _>>()?;
    Ok(LockPlan::Lock { ranges, fail_immediately })
}

fn lock_range(lock: &LockElement) -> Result<LockRange, NtStatus> {
    match lock.flags.without(LockFlags::FAIL_IMMEDIATELY) {
        LockFlags::SHARED_LOCK => Ok(shared_range(lock)),
        LockFlags::EXCLUSIVE_LOCK => Ok(LockRange { exclusive: true, ..shared_range(lock) }),
        _ => Err(NtStatus::INVALID_PARAMETER),
    }
}

fn shared_range(lock: &LockElement) -> LockRange {
    LockRange { offset: lock.offset, length: lock.length, exclusive: false }
}

/// True if the client can repeat a request over another channel.
fn supports_multichannel(ctx: &RequestContext) -> bool {
    let negotiated = ctx.connection.negotiated();
    negotiated.is_some_and(|negotiated| {
        negotiated.capabilities.contains(GlobalCapabilities::MULTI_CHANNEL)
    })
}

/// True if the client may reconnect to the open.
fn is_reconnectable(ctx: &RequestContext, open: &LocalOpen) -> bool {
    let state = ctx.node.cluster.state();
    state.open_by_ref(open.open_ref).is_some_and(|found| found.timeout_millis().is_some())
}

/// The request's lock sequence. It counts for opens that a client may reconnect to, and for clients
/// with several channels. Indices outside of 1 to 64 mean none.
fn lock_sequence(request: &LockRequest, counts: impl Fn() -> bool) -> Option<LockSequence> {
    let index = u8::try_from(request.lock_sequence_index).ok()?;
    let counts = (1..=64).contains(&index) && counts();
    counts.then_some(LockSequence { index, number: request.lock_sequence_number & 0x0F })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(flags: &[LockFlags]) -> LockRequest {
        let element = |flags: &LockFlags| LockElement { offset: 0, length: 1, flags: *flags };
        LockRequest { locks: flags.iter().map(element).collect(), ..LockRequest::default() }
    }

    #[test]
    fn a_lock_request_is_limited_to_what_the_cluster_accepts() {
        let each = LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY;
        let most = vec![each; holdfast_cluster::state::limits::LOCK_RANGES];
        assert!(plan(&request(&most)).is_ok());
        assert!(plan(&request(&[most, vec![each]].concat())).is_err());
    }

    #[test]
    fn the_first_element_decides() {
        let exclusive = LockFlags::EXCLUSIVE_LOCK;
        let now = LockFlags::FAIL_IMMEDIATELY;
        assert!(plan(&request(&[])).is_err());
        assert!(plan(&request(&[exclusive])).is_ok());
        assert!(plan(&request(&[exclusive, exclusive])).is_err(), "several cannot wait");
        assert!(plan(&request(&[exclusive | now, exclusive | now])).is_ok());
        assert!(plan(&request(&[exclusive | now, exclusive])).is_err(), "each says so itself");
        let unlocked = |flags: &[LockFlags]| match plan(&request(flags)) {
            Ok(LockPlan::Unlock { ranges, then_fails }) => Some((ranges.len(), then_fails)),
            Ok(LockPlan::Lock { .. }) | Err(_) => None,
        };
        assert_eq!(unlocked(&[LockFlags::UNLOCK, LockFlags::UNLOCK]), Some((2, false)));
        assert_eq!(unlocked(&[LockFlags::UNLOCK, exclusive]), Some((1, true)));
        assert_eq!(unlocked(&[LockFlags::UNLOCK | now]), None);
        assert!(plan(&request(&[exclusive | LockFlags::SHARED_LOCK])).is_err());
        assert!(plan(&request(&[now])).is_err());
    }
}

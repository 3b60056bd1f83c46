//! Race windows: the gaps between a check and the act that it allows.
//!
//! Code that checks a right and then acts on it names the moment in between. In production this does nothing. The
//! simulator freezes nodes there, because random faults almost never hit such a moment, and a real machine may stop at
//! any point.
//!
//! A task that has waited for an answer from outside its process continues with what it knew before. [`after_reply`]
//! marks such moments; there are too many of them for a name each.

/// A moment between a check and its act.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Gap {
    /// An operation was taken up; its rights have not been checked yet.
    Queued,
    /// The gate let an operation through; the storage has not been asked yet.
    GateToStorage,
    /// The storage has answered; the gate has not been asked again.
    StorageToGate,
    /// The gate let an answer through; it is not written to the socket yet.
    GateToReply,
    /// The cluster decided on an intent or duty; the storage step has not begun.
    DecisionToStorage,
    /// The storage step is done; its result has not been submitted yet.
    StorageToDecision,
    /// A grant was applied; its barrier has not begun.
    GrantToBarrier,
    /// A break notification was taken from the state; it is not written yet.
    BreakToSocket,
    /// An open was sealed and drained; its release is not submitted yet.
    DrainToRelease,
    /// The old and the new voters decide together; the entry that leaves only the new ones is not submitted yet.
    JointToUniform,
    /// Entries are committed; this node has not applied them yet.
    LogToState,
}

/// How far the source of a handover has got.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandoverStep {
    /// No request runs on the connections, and their writes are stable.
    AtRest,
    /// The target expects the connections.
    Offered,
    /// The source serves neither the connections nor their sessions.
    Detached,
    Suspended,
    /// The target has the keys.
    StateSent,
    /// The log has the sessions on the target.
    Moved,
    AddressRemoved,
    SocketsSent,
    /// Only the release of the address is left.
    Finished,
}

/// Names a step of a handover, at which the simulator lets something fail.
#[cfg(not(madsim))]
#[inline(always)]
pub async fn pass_handover(_step: HandoverStep) {}

/// Names a gap. Does nothing outside the simulator.
#[cfg(not(madsim))]
#[inline(always)]
pub async fn pass(_gap: Gap) {}

/// Passes the moment between an answer from outside this process and what its task does next. The first word of
/// the text of `what` tells such places from each other.
#[cfg(not(madsim))]
#[inline(always)]
pub fn after_reply(_what: &dyn std::fmt::Debug) -> std::future::Ready<()> {
    std::future::ready(())
}

/// True if the reply is lost on its way: the other node has carried the request out, but the caller does not learn
/// that.
#[cfg(not(madsim))]
#[inline(always)]
pub fn is_reply_lost(_reply: &dyn std::fmt::Debug) -> bool {
    false
}

#[cfg(madsim)]
pub use simulated::{
    GapHook, HookPoint, PauseFuture, after_reply, is_reply_lost, pass, pass_handover, set_hook,
};

#[cfg(madsim)]
mod simulated {
    use std::cell::RefCell;
    use std::fmt::Debug;
    use std::future::{Future, ready};
    use std::pin::Pin;
    use std::rc::Rc;

    use super::{Gap, HandoverStep};

    /// Where a node's task is.
    pub enum HookPoint<'a> {
        /// At a gap.
        Gap(Gap),
        /// At a step of a handover.
        Handover(HandoverStep),
        /// A reply has arrived for the task.
        Reply(&'a dyn Debug),
        /// A reply of another node may get lost. If there is anything to wait for, it is lost.
        ReplyLoss(&'a dyn Debug),
    }

    /// What a task waits for at such a moment.
    pub type PauseFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

    /// What happens there: usually nothing, sometimes the node stands still.
    pub type GapHook = Rc<dyn Fn(HookPoint<'_>) -> Option<PauseFuture>>;

    thread_local! {
        static HOOK: RefCell<Option<GapHook>> = const { RefCell::new(None) };
    }

    /// Installs the simulation's hook. One simulation runs on one thread.
    pub fn set_hook(hook: GapHook) {
        HOOK.with(|slot| *slot.borrow_mut() = Some(hook));
    }

    /// Names a gap, and waits if the simulation freezes the node there.
    pub async fn pass(gap: Gap) {
        if let Some(stop) = stop(HookPoint::Gap(gap)) {
            stop.await;
        }
    }

    /// Names a step of a handover, and waits if the simulation lets something fail there.
    pub async fn pass_handover(step: HandoverStep) {
        if let Some(stop) = stop(HookPoint::Handover(step)) {
            stop.await;
        }
    }

    /// Passes the moment between an answer from outside this process and what its task does next.
    pub fn after_reply(what: &dyn Debug) -> PauseFuture {
        stop(HookPoint::Reply(what)).unwrap_or_else(|| Box::pin(ready(())))
    }

    /// True if the simulation loses the reply.
    pub fn is_reply_lost(reply: &dyn Debug) -> bool {
        stop(HookPoint::ReplyLoss(reply)).is_some()
    }

    fn stop(moment: HookPoint<'_>) -> Option<PauseFuture> {
        HOOK.with(|slot| slot.borrow().clone()).and_then(|hook| hook(moment))
    }
}

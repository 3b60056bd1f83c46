//! Faults that a node lets happen to itself, for tests of other programs. Only a node whose configuration allows them has
//! any.

use std::io;
use std::time::Duration;

use holdfast_proto::types::NodeId;

/// A frozen node goes on after this time at the latest.
pub const FREEZE_MAX: Duration = Duration::from_secs(60);

/// What a node lets happen to its own process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeFault {
    /// The process is killed.
    Crash,
    /// The process ends in order. Its service manager starts it again.
    Restart,
    /// The process stands still for this time.
    Freeze(Duration),
}

/// Another node that this one has fenced. Times are those of the wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FencedNode {
    pub node: NodeId,
    /// When the proof was requested.
    pub requested_at: Duration,
    /// When there was a proof that the node can do nothing any more.
    pub proven_at: Duration,
}

/// The process of a node that allows faults.
pub trait NodeFaultInjector: Send + Sync {
    /// Lets a fault begin a moment later, so that the request can still be answered.
    fn inject(&self, fault: NodeFault) -> io::Result<()>;

    /// The nodes that this process has fenced, oldest first.
    fn fenced_nodes(&self) -> Vec<FencedNode>;
}

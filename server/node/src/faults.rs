//! Fault injection into a node's own process, to test how clients and applications cope. Available
//! only if the node's configuration allows it.

use std::io;
use std::time::Duration;

use holdfast_proto::types::NodeId;

/// A frozen node resumes after this time at the latest.
pub const FREEZE_MAX: Duration = Duration::from_secs(60);

/// A fault of the node's process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeFault {
    /// The process is killed.
    Crash,
    /// The process shuts down cleanly. Its service manager starts it again.
    Restart,
    /// The process is suspended for this time.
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

/// Injects faults into the process of a node that allows them.
pub trait NodeFaultInjector: Send + Sync {
    /// Schedules a fault with a short delay, so that the reply to the request can still be sent.
    fn inject(&self, fault: NodeFault) -> io::Result<()>;

    /// The nodes that this process has fenced, oldest first.
    fn fenced_nodes(&self) -> Vec<FencedNode>;
}

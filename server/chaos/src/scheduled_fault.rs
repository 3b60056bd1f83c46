//! A fault with its trigger, target and duration.

use std::fmt;
use std::time::Duration;

use holdfast_proto::types::NodeId;

use super::fault::Fault;
use crate::trigger_point::TriggerPoint;

/// What triggers a fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FaultTrigger {
    /// This message, before it is forwarded.
    OnMessage(TriggerPoint),
    /// The first suitable message after this time since the start of the round.
    After(Duration),
}

/// The node into which a fault is injected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FaultTarget {
    /// The node to which the command is connected.
    #[default]
    Serving,
    /// The node that leads the cluster.
    Leader,
    Node(NodeId),
}

/// A fault that is to happen in a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScheduledFault {
    pub fault: Fault,
    pub trigger: FaultTrigger,
    pub target: FaultTarget,
    /// Zero for instantaneous faults.
    pub duration: Duration,
}

impl ScheduledFault {
    /// A fault with its default duration, at the node that serves the command.
    pub fn new(fault: Fault, trigger: FaultTrigger) -> ScheduledFault {
        let duration = fault.default_duration().unwrap_or_default();
        ScheduledFault { fault, trigger, target: FaultTarget::Serving, duration }
    }
}

impl fmt::Display for FaultTrigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FaultTrigger::OnMessage(point) => point.fmt(f),
            FaultTrigger::After(time) => write!(f, "{}s", time.as_secs_f64()),
        }
    }
}

impl fmt::Display for ScheduledFault {
    /// The form that `--faults` reads, if the fault begins with a request: `crash@write:2`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.fault, self.trigger)
    }
}

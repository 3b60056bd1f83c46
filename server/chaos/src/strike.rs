//! A fault with its moment: what a round has to survive.

use std::fmt;
use std::time::Duration;

use holdfast_proto::types::NodeId;

use super::fault::Fault;
use super::moment::Moment;

/// The moment at which a fault begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Begin {
    /// With this request, before it reaches the server.
    With(Moment),
    /// With the first suitable request after this time since the start of the round.
    After(Duration),
}

/// The node that a fault strikes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Target {
    /// The node to which the command is connected.
    #[default]
    Serving,
    /// The node that leads the cluster.
    Leader,
    Node(NodeId),
}

/// A fault that is to happen in a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Strike {
    pub fault: Fault,
    pub begin: Begin,
    pub node: Target,
    /// Zero for faults that are over at once.
    pub lasts: Duration,
}

impl Strike {
    /// A fault with its usual duration, at the node that serves the command.
    pub fn new(fault: Fault, begin: Begin) -> Strike {
        let lasts = fault.lasts().unwrap_or_default();
        Strike { fault, begin, node: Target::Serving, lasts }
    }
}

impl fmt::Display for Begin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Begin::With(moment) => moment.fmt(f),
            Begin::After(time) => write!(f, "{}s", time.as_secs_f64()),
        }
    }
}

impl fmt::Display for Strike {
    /// The form that `--faults` reads, if the fault begins with a request: `crash@write:2`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.fault, self.begin)
    }
}

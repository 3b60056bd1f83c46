//! What nodes exchange about node leases and fencing, and its encoding.

use holdfast_proto::types::{Incarnation, NodeId};

use super::pb;
use crate::command::NodeIncarnation;

/// The reply to a renewal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RenewalVerdict {
    NotLeading,
    Granted,
    Suspected,
    /// The incarnation was fenced, or only its node's next one can get a lease again.
    Ended,
    /// The node lags too far behind the log.
    Behind,
}

impl RenewalVerdict {
    /// Encodes a verdict.
    pub fn to_wire(self) -> pb::renewed::Verdict {
        match self {
            RenewalVerdict::NotLeading => pb::renewed::Verdict::NotLeading,
            RenewalVerdict::Granted => pb::renewed::Verdict::Granted,
            RenewalVerdict::Suspected => pb::renewed::Verdict::Suspected,
            RenewalVerdict::Ended => pb::renewed::Verdict::Ended,
            RenewalVerdict::Behind => pb::renewed::Verdict::Behind,
        }
    }

    /// Decodes a verdict. An unknown one grants nothing.
    pub fn from_wire(verdict: pb::renewed::Verdict) -> RenewalVerdict {
        match verdict {
            pb::renewed::Verdict::NotLeading => RenewalVerdict::NotLeading,
            pb::renewed::Verdict::Granted => RenewalVerdict::Granted,
            pb::renewed::Verdict::Suspected => RenewalVerdict::Suspected,
            pb::renewed::Verdict::Ended => RenewalVerdict::Ended,
            pb::renewed::Verdict::Behind => RenewalVerdict::Behind,
        }
    }
}

/// What a node reports about itself when it renews.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RenewalHealth {
    /// The node's log is fit to lead.
    pub fit_to_lead: bool,
    /// How far the node has applied the log. An older version does not report that.
    pub applied_index: Option<u64>,
}

/// The origin of a request to fence a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FenceRequester {
    /// A node that waits for it.
    Node(NodeId),
    Administrator,
}

/// Encodes an incarnation.
pub fn encode_incarnation(incarnation: NodeIncarnation) -> pb::Life {
    pb::Life { node: incarnation.node.0, incarnation: incarnation.number.0 }
}

/// Decodes an incarnation.
pub fn decode_incarnation(wire: pb::Life) -> NodeIncarnation {
    NodeIncarnation { node: NodeId(wire.node), number: Incarnation(wire.incarnation) }
}

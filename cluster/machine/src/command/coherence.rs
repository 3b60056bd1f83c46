//! The result of the test between two hosts that share a volume.

use holdfast_proto::types::NodeId;

/// Whether the submitting node and a node on another host have seen each other's changes at once.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CoherenceResult {
    pub partner: NodeId,
    pub passed: bool,
}

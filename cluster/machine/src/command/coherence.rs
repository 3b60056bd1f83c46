//! The result of the test between two hosts that share a volume.

use holdfast_proto::types::NodeId;

/// Whether the submitting node and a node on another host have seen each other's changes at once.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CoherenceResult {
    pub partner: NodeId,
    pub passed: bool,
    /// The partner does not see the submitter's files at all. `passed` is false then. Set only since version 23.
    pub has_other_storage: bool,
}

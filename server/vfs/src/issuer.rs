//! The issuer of a storage operation.
//!
//! On shared storage, an operation can still be in flight when the node that sent it has failed.
//! Every operation therefore names its issuer. A back end that can refuse operations of a fenced
//! incarnation does so by this tag. The local back end has no means to do so and ignores the tag.

use holdfast_proto::types::{Incarnation, NodeId, OpenId};

/// Tag of one operation. It names the incarnation of the node that sent the operation. If the
/// operation serves an open, the tag also has that open and the generation in which the node held it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct IoIssuer {
    /// The node.
    pub node: NodeId,
    /// The node's incarnation: the log index of its join.
    pub incarnation: Incarnation,
    /// The open that the operation serves, with its generation.
    pub open: Option<(OpenId, u64)>,
}

impl IoIssuer {
    /// Tag for operations that serve no open: resolving names, carrying out duties, cleaning up.
    pub const fn node(node: NodeId, incarnation: Incarnation) -> IoIssuer {
        IoIssuer { node, incarnation, open: None }
    }

    /// Tag of the same incarnation for operations that serve `open` in `generation`.
    pub const fn for_open(self, open: OpenId, generation: u64) -> IoIssuer {
        IoIssuer { open: Some((open, generation)), ..self }
    }
}

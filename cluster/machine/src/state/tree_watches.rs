//! Watches of a directory with everything beneath it. The log records them, so that each node knows which of its changes it has
//! to forward ([`crate::change::ChangeReport`]).

use std::collections::BTreeSet;

use holdfast_proto::types::FileKey;

use super::ClusterState;
use crate::command::{FileLocation, NodeIncarnation};

/// The watch of a tree whose client is connected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TreeWatch {
    pub top: FileKey,
    pub server: NodeIncarnation,
}

impl ClusterState {
    /// The watches of the trees of `directories`.
    pub fn tree_watches(
        &self,
        directories: impl IntoIterator<Item = FileKey>,
    ) -> impl Iterator<Item = TreeWatch> {
        directories.into_iter().flat_map(|top| {
            let opens = self.file(top).into_iter().flat_map(|file| file.opens());
            let bindings =
                opens.filter(|open| open.watches_tree).filter_map(|open| open.bound_to());
            bindings.map(move |(server, _)| TreeWatch { top, server })
        })
    }

    /// True if a client of any node watches a tree that contains `location`.
    pub fn is_in_watched_tree(&self, location: &FileLocation) -> bool {
        self.tree_watches(location.enclosing_directories()).next().is_some()
    }

    /// True if a client on another incarnation than `except` watches a tree that contains `location`.
    pub fn is_watched_from_above(&self, location: &FileLocation, except: NodeIncarnation) -> bool {
        self.tree_watches(location.enclosing_directories()).any(|watch| watch.server != except)
    }

    /// The incarnations that may change something beneath `top` without the log.
    pub fn exclusive_holders_within(&self, top: FileKey) -> BTreeSet<NodeIncarnation> {
        let exclusive = self.delegations_within(top).filter(|(_, it)| it.shared_since.is_none());
        exclusive.map(|(_, delegation)| delegation.holder).collect()
    }
}

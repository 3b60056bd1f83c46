//! The attempts of a request that looks a path up, and looks again if a name has changed before the cluster's decision.

use holdfast_cluster::command::NameVersion;
use holdfast_node::Node;

/// How often a name that keeps changing is looked up.
const LOOKUPS_MAX: usize = 16;
/// Attempts that the cluster refuses after a change on their path. It also counts the end of a delegation as a change, so a
/// request that is slower than those could fail although its names stay the same. Later attempts notice a change when they
/// reach the storage.
const VALIDATED_LOOKUPS: usize = 8;

/// What the command of each attempt says about its lookup. Take an item just before that lookup.
pub(super) fn name_versions(node: &Node) -> impl Iterator<Item = Option<NameVersion>> {
    (0..LOOKUPS_MAX)
        .map(|attempt| node.cluster.state().name_version().filter(|_| attempt < VALIDATED_LOOKUPS))
}

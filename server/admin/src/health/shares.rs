//! Problems of shares: a missing directory, a limit that the storage does not enforce, and little space below a limit.

use holdfast_system::input::printable;
use holdfast_system::size::format_bytes;

use super::problem::{Problem, Topic, Urgency, with_full_stop};
use crate::pb::{self, share_condition::Kind};

/// All nodes of a shared volume see the same, but only the acting one knows what its service has tried.
pub(super) fn problems(status: &pb::StatusReply) -> impl Iterator<Item = Problem> {
    status.nodes.iter().flat_map(move |node| {
        let conditions = node.share_conditions.iter();
        conditions
            .filter(move |condition| status.acting_node(condition.volume) == Some(node.id))
            .map(problem)
    })
}

pub(crate) fn problem(condition: &pb::ShareCondition) -> Problem {
    let volume = condition.volume;
    let name = printable(&condition.share);
    let path = printable(&condition.path);
    let reason = printable(&condition.reason);
    let limit = format_bytes(condition.limit);
    let (urgency, finding, advice) = match condition.kind() {
        Kind::MissingDirectory => (
            Urgency::Degradation,
            format!("share \"{name}\" has lost its directory"),
            format!(
                "The directory \"{path}\" of share \"{name}\" is missing from volume {volume}, so clients cannot use the share. \
                 Holdfast does not create it again, because an empty share would look as if its files were deleted. Put the \
                 directory back, or remove the share."
            ),
        ),
        Kind::Unenforced => (
            Urgency::Risk,
            format!("share \"{name}\" has a size limit that is NOT enforced: {reason}"),
            format!(
                "The size limit of share \"{name}\", {limit}, is NOT enforced: {}",
                with_full_stop(&reason)
            ),
        ),
        Kind::HomesUnenforced => (
            Urgency::Risk,
            format!(
                "share \"{name}\" has home directories whose limits are NOT enforced: {reason}"
            ),
            format!(
                "In share \"{name}\", the limits of home directories are NOT enforced: {}",
                with_full_stop(&reason)
            ),
        ),
        Kind::StaleQuota => (
            Urgency::Risk,
            format!("share directory \"/{path}\" of volume {volume} still has a quota: {reason}"),
            format!(
                "The directory \"/{path}\" of volume {volume} still has a quota of {limit}: {}",
                with_full_stop(&reason)
            ),
        ),
        kind @ (Kind::Full | Kind::NearlyFull) => {
            let (urgency, state) = match kind {
                Kind::Full => (Urgency::Degradation, "full"),
                _ => (Urgency::Risk, "nearly full"),
            };
            let advice = format!(
                "Share \"{name}\" is {state}: {} of its limit of {limit} are free. Raise the limit with `holdfast share set \
                 {name} --size-limit SIZE`, or delete files; its recycle bin counts, too. On btrfs, so can overwritten parts of \
                 large files: see \"A full share\" in docs/shares.md.",
                format_bytes(condition.available)
            );
            (urgency, format!("share \"{name}\" is {state}"), advice)
        }
    };
    Problem { topic: Topic::Share(condition.share.clone()), urgency, finding, advice }
}

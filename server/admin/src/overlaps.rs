//! Finds shares that lead to the same files, but protect them differently.
//!
//! Entries and settings belong to a share, not to its files. The files therefore have only the protection of the weakest share.

use holdfast_cluster::command::{ShareEntry, SharePolicy, ShareSettings};
use holdfast_cluster::state::{ClusterState, ShareRecord};
use holdfast_proto::types::{AccessMask, Sid};
use holdfast_system::input::printable;
use ipnet::IpNet;

use crate::share_storage::orders::directory_of;

/// The most overlaps that are named at once. One share of the whole volume overlaps all others.
const REPORTED_MAX: usize = 20;

pub const REMEDY: &str = "give each share a directory of its own, protect both alike, or accept the overlap with \
    --allow-overlap (`allow_overlap = true` in a settings file)";

/// Two shares of which one contains the directory of the other. Clients may avoid the protection of one through `bypass`.
#[derive(Clone, Copy)]
struct Overlap<'s> {
    protected: &'s ShareRecord,
    bypass: &'s ShareRecord,
}

impl Overlap<'_> {
    /// What `bypass` does and `protected` does not.
    fn differences(self) -> Vec<&'static str> {
        let mut differences = weaker_settings(&self.protected.settings, &self.bypass.settings);
        if may_admit_more(&self.protected.access, &self.bypass.access) {
            differences.insert(0, "has entries that let other users in, or let them do more");
        }
        differences
    }

    fn describe(self, differences: &[&str]) -> Option<String> {
        (!differences.is_empty()).then(|| {
            format!(
                "files of the share \"{}\" are also in the share \"{}\", which {}",
                printable(&self.protected.settings.name),
                printable(&self.bypass.settings.name),
                differences.join(", and ")
            )
        })
    }
}

/// The overlaps of the share `only`, or of all shares, that nobody has accepted.
pub(crate) fn describe(state: &ClusterState, only: Option<&str>) -> Vec<String> {
    let overlaps: Vec<Overlap<'_>> = match only {
        Some(name) => state
            .share_by_name(name)
            .into_iter()
            .flat_map(|share| overlaps_of(state, share))
            .collect(),
        None => state.configured_shares().flat_map(|share| bypasses_of(state, share)).collect(),
    };
    let is_accepted = |overlap: &Overlap<'_>| {
        [overlap.protected, overlap.bypass].iter().any(|share| share.settings.policy.allow_overlap)
    };
    let unaccepted = overlaps.into_iter().filter(|overlap| !is_accepted(overlap));
    let mut descriptions =
        unaccepted.filter_map(|overlap| overlap.describe(&overlap.differences()));
    let first: Vec<String> = descriptions.by_ref().take(REPORTED_MAX).collect();
    first
        .into_iter()
        .chain(descriptions.next().map(|_| "further shares overlap, too".to_owned()))
        .collect()
}

/// Why the share `name` may be added or changed in this way only with `allow_overlap`.
///
/// Stronger protection for an existing share is never refused, because the refusal would leave its files with less.
pub(crate) fn refusal(before: &ClusterState, after: &ClusterState, name: &str) -> Option<String> {
    let share = after.share_by_name(name)?;
    let former = |share: &ShareRecord| {
        before.share(share.id).filter(|former| {
            contains(&former.settings, &share.settings)
                && contains(&share.settings, &former.settings)
        })
    };
    let is_new = former(share).is_none();
    let mut overlaps =
        overlaps_of(after, share).filter(|overlap| is_new || overlap.bypass.id == share.id);
    let description = overlaps.find_map(|overlap| {
        let mut differences = overlap.differences();
        if let Some(bypass) = former(overlap.bypass).filter(|_| !is_new) {
            let known = Overlap { bypass, ..overlap }.differences();
            differences.retain(|difference| !known.contains(difference));
        }
        overlap.describe(&differences)
    })?;
    Some(format!("{description}: {REMEDY}"))
}

/// During an update from release 0.5.0, the option lets a change pass, but the warning stays.
pub(crate) fn can_store_acceptance(state: &ClusterState) -> bool {
    state.version() >= holdfast_cluster::version::RELEASE_0_6
}

/// True if the directory of `inner` is that of `outer`, or beneath it.
pub(crate) fn contains(outer: &ShareSettings, inner: &ShareSettings) -> bool {
    let top = directory_of(outer);
    let is_beneath = |rest: &str| top.is_empty() || rest.is_empty() || rest.starts_with('/');
    outer.volume == inner.volume && directory_of(inner).strip_prefix(top).is_some_and(is_beneath)
}

/// The shares of shadow copies are left out. They lead into snapshots, which no other share shows by that path.
fn bypasses_of<'s>(
    state: &'s ClusterState,
    protected: &'s ShareRecord,
) -> impl Iterator<Item = Overlap<'s>> {
    let overlaps = move |other: &&ShareRecord| {
        other.id != protected.id
            && (contains(&other.settings, &protected.settings)
                || contains(&protected.settings, &other.settings))
    };
    state.configured_shares().filter(overlaps).map(move |bypass| Overlap { protected, bypass })
}

/// With `share` in both roles.
fn overlaps_of<'s>(
    state: &'s ClusterState,
    share: &'s ShareRecord,
) -> impl Iterator<Item = Overlap<'s>> {
    bypasses_of(state, share).flat_map(|overlap| {
        [Overlap { protected: overlap.bypass, bypass: overlap.protected }, overlap]
    })
}

/// What the settings of `bypass` allow and those of `protected` do not.
fn weaker_settings(protected: &ShareSettings, bypass: &ShareSettings) -> Vec<&'static str> {
    let strong = &protected.policy;
    let weak = &bypass.policy;
    let allows_name = |pattern| !weak.forbidden_names.contains(pattern);
    let differences = [
        (protected.read_only && !bypass.read_only, "is writable"),
        (protected.encrypt && !bypass.encrypt, "does not require encryption"),
        (!protected.accept_unsigned && bypass.accept_unsigned, "accepts unsigned requests"),
        (admits_other_networks(strong, weak), "admits other networks"),
        // The names of dialects sort by age.
        (weak.min_dialect < strong.min_dialect, "admits older dialects"),
        (strong.forbidden_names.iter().any(allows_name), "allows names that are forbidden there"),
        (strong.strict_permissions && !weak.strict_permissions, "has no strict permissions"),
    ];
    differences.into_iter().filter_map(|(differs, text)| differs.then_some(text)).collect()
}

fn admits_other_networks(strong: &SharePolicy, weak: &SharePolicy) -> bool {
    let covers = |outer: &[IpNet], inner: &[IpNet]| {
        inner.iter().all(|inner| outer.iter().any(|outer| outer.contains(inner)))
    };
    let allows_more = !strong.allowed_networks.is_empty()
        && (weak.allowed_networks.is_empty()
            || !covers(&strong.allowed_networks, &weak.allowed_networks));
    allows_more || !covers(&weak.denied_networks, &strong.denied_networks)
}

/// False if `weak` grants no user more than `strong`. The members of groups are not considered, because they change.
fn may_admit_more(strong: &[ShareEntry], weak: &[ShareEntry]) -> bool {
    let everyone = Sid::everyone();
    let rights = |entries: &[ShareEntry], sid: &Sid, denied: bool| {
        if entries.is_empty() && !denied {
            return AccessMask::FILE_ALL.0;
        }
        let applies = |entry: &&ShareEntry| {
            entry.denied == denied && (entry.sid == *sid || entry.sid == everyone)
        };
        entries.iter().filter(applies).fold(0, |rights, entry| rights | entry.access.0)
    };
    let mut sids = strong.iter().chain(weak).map(|entry| &entry.sid).chain([&everyone]);
    sids.any(|sid| {
        let allows_more = rights(weak, sid, false) & !rights(strong, sid, false) != 0;
        let denies_less = rights(strong, sid, true) & !rights(weak, sid, true) != 0;
        allows_more || denies_less
    })
}

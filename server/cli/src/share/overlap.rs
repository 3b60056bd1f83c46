//! Finds shares that lead to the same files, but protect them differently.
//!
//! Entries and settings belong to a share, not to its files. The files therefore have only the protection of the weakest share.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use holdfast_admin::{AdminClient, AdminError, pb};
use holdfast_doctor::DoctorFinding;
use holdfast_proto::types::{AccessMask, FoldedName, Sid};
use holdfast_system::input::printable;
use holdfast_vfs::VolumePath;
use ipnet::IpNet;

/// The most overlaps that are named at once. One share of the whole volume overlaps all others.
const REPORTED_MAX: usize = 20;

const REMEDY: &str = "give each share a directory of its own (`holdfast share add --path`), protect both alike, or \
    restrict the files themselves (`holdfast acl set`)";

/// A share through which clients avoid the protection of another one.
struct Overlap<'a> {
    protected: &'a pb::Share,
    bypass: &'a pb::Share,
    /// What `bypass` does and `protected` does not.
    differences: Vec<&'static str>,
}

impl Overlap<'_> {
    fn describe(&self) -> String {
        format!(
            "files of the share \"{}\" are also in the share \"{}\", which {}",
            printable(&self.protected.name),
            printable(&self.bypass.name),
            self.differences.join(", and ")
        )
    }
}

/// Prints the overlaps of `share`, or of all shares, to standard error. The command that has changed them has succeeded, so this
/// never fails.
pub async fn warn(client: &mut AdminClient, share: Option<&str>) {
    match describe_all(client, share).await {
        Ok(overlaps) if overlaps.is_empty() => {}
        Ok(overlaps) => {
            overlaps.iter().for_each(|overlap| eprintln!("warning: {overlap}"));
            eprintln!("Unless that is intended, {REMEDY}.");
        }
        Err(error) => eprintln!("warning: cannot test whether shares overlap: {error}"),
    }
}

/// A warning for each overlap.
pub async fn examine(client: &mut AdminClient) -> Vec<DoctorFinding> {
    let finding = |figure| DoctorFinding::ok("shares: overlap", figure);
    match describe_all(client, None).await {
        Ok(overlaps) => {
            let warning = |overlap| finding("different protection").warn(overlap, REMEDY);
            overlaps.into_iter().map(warning).collect()
        }
        Err(error) => vec![finding("not examined").unknown(error.to_string(), "run this again")],
    }
}

async fn describe_all(
    client: &mut AdminClient,
    only: Option<&str>,
) -> Result<Vec<String>, AdminError> {
    let mut shares = client.shares().await?;
    shares.retain(|share| !is_shadow_copy(share));
    let only = only.map(FoldedName::new);
    let is_selected =
        |share: &pb::Share| only.as_ref().is_none_or(|name| *name == FoldedName::new(&share.name));
    let mut entries = BTreeMap::new();
    let mut descriptions = Vec::new();
    for (protected, bypass) in overlapping_pairs(&shares) {
        if !is_selected(protected) && !is_selected(bypass) {
            continue;
        }
        for share in [protected, bypass] {
            if let Entry::Vacant(slot) = entries.entry(&share.name) {
                slot.insert(client.share_access(&share.name).await?.entries);
            }
        }
        let mut differences = weaker_settings(protected, bypass);
        if may_admit_more(&entries[&protected.name], &entries[&bypass.name]) {
            differences.insert(0, "has entries that let other users in, or let them do more");
        }
        if differences.is_empty() {
            continue;
        }
        if descriptions.len() == REPORTED_MAX {
            descriptions.push("further shares overlap, too".to_owned());
            break;
        }
        descriptions.push(Overlap { protected, bypass, differences }.describe());
    }
    Ok(descriptions)
}

/// The shares of shadow copies lead into snapshots, which no other share shows by that path.
fn is_shadow_copy(share: &pb::Share) -> bool {
    share.name.contains("@{") && share.name.trim_end_matches('$').ends_with('}')
}

/// Each pair of shares of which one contains the directory of the other, in both orders.
fn overlapping_pairs(shares: &[pb::Share]) -> Vec<(&pb::Share, &pb::Share)> {
    let with_path = |share| Some((share, directory_of(share)?));
    let shares: Vec<(&pb::Share, VolumePath)> = shares.iter().filter_map(with_path).collect();
    let mut pairs = Vec::new();
    for (index, (one, one_path)) in shares.iter().enumerate() {
        for (other, other_path) in &shares[index + 1..] {
            let is_nested = one_path.is_within(other_path) || other_path.is_within(one_path);
            if one.volume == other.volume && is_nested {
                pairs.extend([(*one, *other), (*other, *one)]);
            }
        }
    }
    pairs
}

/// None for an invalid path, by which a share leads to no files.
fn directory_of(share: &pb::Share) -> Option<VolumePath> {
    VolumePath::parse(&share.path).ok()
}

/// What the settings of `bypass` allow and those of `protected` do not.
fn weaker_settings(protected: &pb::Share, bypass: &pb::Share) -> Vec<&'static str> {
    let none = pb::SharePolicy::default();
    let strong = protected.policy.as_ref().unwrap_or(&none);
    let weak = bypass.policy.as_ref().unwrap_or(&none);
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

fn admits_other_networks(strong: &pb::SharePolicy, weak: &pb::SharePolicy) -> bool {
    let covers = |outer: &[String], inner: &[String]| {
        let contains = |outer: &String, inner: &String| {
            let networks = outer.parse::<IpNet>().ok().zip(inner.parse::<IpNet>().ok());
            networks.is_some_and(|(outer, inner)| outer.contains(&inner))
        };
        inner.iter().all(|inner| outer.iter().any(|outer| contains(outer, inner)))
    };
    let allows_more = !strong.allowed_networks.is_empty()
        && (weak.allowed_networks.is_empty()
            || !covers(&strong.allowed_networks, &weak.allowed_networks));
    allows_more || !covers(&weak.denied_networks, &strong.denied_networks)
}

/// False if `weak` grants no user more than `strong`. The members of groups are not considered, because they change.
fn may_admit_more(strong: &[pb::ShareAccessEntry], weak: &[pb::ShareAccessEntry]) -> bool {
    let everyone = Sid::everyone().to_string();
    let rights = |entries: &[pb::ShareAccessEntry], sid: &str, denied: bool| {
        if entries.is_empty() && !denied {
            return AccessMask::FILE_ALL.0;
        }
        let applies = |entry: &&pb::ShareAccessEntry| {
            entry.denied == denied && (entry.sid == sid || entry.sid == everyone)
        };
        entries.iter().filter(applies).fold(0, |rights, entry| rights | entry.access)
    };
    let mut sids = strong.iter().chain(weak).map(|entry| &entry.sid).chain([&everyone]);
    sids.any(|sid| {
        let allows_more = rights(weak, sid, false) & !rights(strong, sid, false) != 0;
        let denies_less = rights(strong, sid, true) & !rights(weak, sid, true) != 0;
        allows_more || denies_less
    })
}

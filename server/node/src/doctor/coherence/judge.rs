//! Judges the observations of an examination.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::types::NodeId;

use super::hand::{Lag, Trouble};
use super::properties::{Came, Observation, Property};
use super::{Examination, Examined};
use crate::doctor::finding::{Finding, millis};

/// The remedy if no node has named one for its kind of storage.
const INCOHERENT: &str = "every node must see at once what the others change: use a cluster file \
    system, or mount without caches of names and attributes (NFS: lookupcache=none,actimeo=0)";

const LOCKS_APART: &str = "mount the storage so that locks reach every host. NFS: without local_lock, and give \
    every host a name of its own («hostname»), because the server takes hosts of one name for one";

/// Whether shares on a volume may be continuously available.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fitness {
    /// Every node took part, and every observation was right.
    Fit,
    /// An observation was wrong, for the reason given.
    Unfit(String),
    /// Not everything was examined, or the storage had another fault: this decides nothing.
    Unknown,
}

/// Returns a finding for each property, and for other things that were noticed.
pub fn judge(examination: &Examination) -> Vec<Finding> {
    let what = format!("volume {}", examination.volume.0);
    let mut findings = vec![judge_trees(&what, examination)];
    findings.extend(judge_mounts(&what, examination));
    for property in Property::ALL {
        let of: Vec<&Examined> =
            examination.examined.iter().filter(|one| one.property == property).collect();
        if !of.is_empty() {
            findings.push(judge_property(&what, property, &of, remedy(examination)));
        }
    }
    if let Some(why) = &examination.left {
        let finding = Finding::ok(format!("{what}: clean-up"), "not complete");
        findings.push(finding.warn(why.clone(), "the next examination removes it after a while"));
    }
    findings
}

/// Decides whether the volume is fit.
pub fn fitness(examination: &Examination) -> Fitness {
    if let Some(why) = mount_problems(examination) {
        return Fitness::Unfit(why);
    }
    let blind = examination.trees.iter().find(|(_, sees)| *sees == Ok(false));
    if let Some((node, _)) = blind {
        return Fitness::Unfit(elsewhere(*node));
    }
    let wrong = examination.examined.iter().find_map(|one| Some((one, wrong(one).pop()?)));
    if let Some((one, why)) = wrong {
        return Fitness::Unfit(format!("{}: {why}", one.property.name()));
    }
    let troubled = obstacle(examination).is_some();
    if troubled || !examination.complete { Fitness::Unknown } else { Fitness::Fit }
}

/// The first reason for which a step could not be carried out.
pub fn obstacle(examination: &Examination) -> Option<&str> {
    let of_trees = examination.trees.iter().filter_map(|(_, sees)| sees.as_ref().err());
    let of_steps = examination.examined.iter().filter_map(|one| one.result.as_ref().err());
    let (Trouble::Silent(why) | Trouble::Storage(why)) = of_trees.chain(of_steps).next()?;
    Some(why)
}

/// How the volume's kind of storage has to be mounted.
pub fn remedy(examination: &Examination) -> &str {
    let reports = examination.mounts.values().filter(|report| !report.remedy.is_empty());
    let worst = reports.max_by_key(|report| report.problems.len());
    worst.map_or(INCOHERENT, |report| &report.remedy)
}

/// True if an observation was wrong.
pub(super) fn has_mistake(one: &Examined) -> bool {
    !wrong(one).is_empty()
}

/// What is wrong with the mounts. Nodes with the same problems are named together.
fn mount_problems(examination: &Examination) -> Option<String> {
    let mut nodes_by_problems: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for (node, report) in &examination.mounts {
        if !report.problems.is_empty() {
            nodes_by_problems.entry(report.problems.join(", ")).or_default().push(node.0);
        }
    }
    let describe = |(problems, nodes): (String, Vec<u64>)| {
        let who = if nodes.len() == 1 { "node" } else { "nodes" };
        format!("mount of {who} {}: {problems}", list(&nodes))
    };
    let described: Vec<String> = nodes_by_problems.into_iter().map(describe).collect();
    (!described.is_empty()).then(|| described.join("; "))
}

fn judge_mounts(what: &str, examination: &Examination) -> Option<Finding> {
    let nodes: Vec<u64> = examination.mounts.keys().map(|node| node.0).collect();
    if nodes.is_empty() {
        return None;
    }
    let finding = Finding::ok(format!("{what}: mounts"), format!("nodes {}", list(&nodes)));
    Some(match mount_problems(examination) {
        Some(why) => finding.fail(why, remedy(examination)),
        None => finding,
    })
}

fn elsewhere(node: NodeId) -> String {
    format!(
        "node {} does not see the files of other nodes: its path leads to other storage",
        node.0
    )
}

fn judge_trees(what: &str, examination: &Examination) -> Finding {
    let check = format!("{what}: one tree");
    let seeing: Vec<u64> = examination
        .trees
        .iter()
        .filter(|(_, sees)| *sees == Ok(true))
        .map(|(node, _)| node.0)
        .collect();
    let shown = match seeing.is_empty() {
        true if examination.trees.is_empty() => {
            format!("node {} is alone; both sides were tested there", examination.node.0)
        }
        true => format!("no other node sees the files of node {}", examination.node.0),
        false => format!("nodes {}, {} see the same files", examination.node.0, list(&seeing)),
    };
    let finding = Finding::ok(check, shown);
    let blind = examination.trees.iter().find(|(_, sees)| *sees == Ok(false));
    if let Some((node, _)) = blind {
        return finding.fail(
            elsewhere(*node),
            format!(
                "check that the storage is mounted on node {}, and that [[volume]] path in its \
                 configuration leads there",
                node.0
            ),
        );
    }
    let troubles = examination.trees.iter().filter_map(|(_, sees)| sees.as_ref().err());
    match troubles.max_by_key(|trouble| matches!(trouble, Trouble::Storage(_))) {
        Some(trouble) => troubled(finding, trouble),
        None if !examination.complete => finding.unknown(
            "not every node of the cluster took part",
            "run this again when all nodes are live («holdfast status»)",
        ),
        None => finding,
    }
}

fn troubled(finding: Finding, trouble: &Trouble) -> Finding {
    match trouble {
        Trouble::Storage(why) => finding.fail(
            format!("the storage refused an operation: {why}"),
            "check the storage on that node, then run this again",
        ),
        Trouble::Silent(why) => finding.unknown(
            format!("not examined: {why}"),
            "run this again when all nodes are live («holdfast status»)",
        ),
    }
}

fn judge_property(what: &str, property: Property, of: &[&Examined], remedy: &str) -> Finding {
    let results = of.iter().filter_map(|one| one.result.as_ref().ok());
    let looks: usize = results.map(Vec::len).sum();
    let wrongs: BTreeSet<String> = of.iter().flat_map(|one| wrong(one)).collect();
    let nodes: BTreeSet<u64> = of.iter().flat_map(|one| [one.first.0, one.second.0]).collect();
    let nodes: Vec<u64> = nodes.into_iter().collect();
    let who = if nodes.len() == 1 { "node" } else { "nodes" };
    let check = format!("{what}: {}", property.name());
    let right = looks - of.iter().map(|one| wrong(one).len()).sum::<usize>();
    let finding = Finding::ok(check, format!("{right} of {looks} correct, {who} {}", list(&nodes)));
    if !wrongs.is_empty() {
        let wrongs: Vec<String> = wrongs.into_iter().collect();
        let remedy = if property == Property::Locks { LOCKS_APART } else { remedy };
        return finding.fail(wrongs.join("; "), remedy);
    }
    let troubles = of.iter().filter_map(|one| one.result.as_ref().err());
    if let Some(trouble) = troubles.max_by_key(|trouble| matches!(trouble, Trouble::Storage(_))) {
        return troubled(finding, trouble);
    }
    let mut observations = of.iter().flat_map(|one| one.result.iter().flatten());
    if observations.any(|seen| seen.came == Came::CaseFolded(true)) {
        return finding.warn(
            "the storage itself ignores the case of names: clients may see a name in the case of a \
             request, not in the case in which it was created",
            "switch that off (ext4, f2fs: no casefold on the folder; ZFS: casesensitivity=sensitive)",
        );
    }
    finding
}

/// What was wrong with one property, in words.
fn wrong(one: &Examined) -> Vec<String> {
    let observations = one.result.iter().flatten();
    observations.filter_map(|observation| told(one, observation)).collect()
}

fn told(one: &Examined, observation: &Observation) -> Option<String> {
    let what = observation.what;
    let by = one.second.0;
    match observation.came {
        Came::Seen(Lag::None) | Came::Times { wrong: 0, .. } | Came::CaseFolded(_) => None,
        Came::Seen(Lag::After(late)) => {
            Some(format!("«{what}»: on node {by} only after {}", millis(late)))
        }
        Came::Seen(Lag::Longer(waited)) => {
            Some(format!("«{what}»: not on node {by} within {}", millis(waited)))
        }
        Came::Times { of: 1, .. } => {
            Some(format!("«{what}»: wrong between nodes {} and {by}", one.first.0))
        }
        Came::Times { wrong, of } => Some(format!(
            "«{what}»: wrong {wrong} of {of} times between nodes {} and {by}",
            one.first.0
        )),
    }
}

fn list(nodes: &[u64]) -> String {
    nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_proto::pb::doctor::MountReport;
    use holdfast_proto::types::VolumeId;

    use super::*;
    use crate::doctor::finding::Level;

    fn one(property: Property, came: Came) -> Examined {
        let seen = Observation { what: "it is so", came };
        Examined { property, first: NodeId(1), second: NodeId(2), result: Ok(vec![seen]) }
    }

    fn examination(examined: Vec<Examined>) -> Examination {
        Examination {
            volume: VolumeId(1),
            node: NodeId(1),
            mounts: BTreeMap::new(),
            trees: vec![(NodeId(2), Ok(true))],
            examined,
            complete: true,
            left: None,
        }
    }

    #[track_caller]
    fn level_of(examined: Examined) -> Level {
        let findings = judge(&examination(vec![examined]));
        assert_eq!(findings.len(), 2, "{findings:?}");
        assert_eq!(findings[0].level, Level::Ok);
        findings[1].level
    }

    #[test]
    fn locks_that_do_not_exclude_have_a_remedy_of_their_own() {
        let remedy = |property| {
            let findings =
                judge(&examination(vec![one(property, Came::Times { wrong: 1, of: 1 })]));
            findings.into_iter().find(|finding| finding.level == Level::Fail).unwrap().remedy
        };
        assert!(remedy(Property::Locks).contains("hostname"));
        assert!(remedy(Property::Data).contains("actimeo=0"));
    }

    #[test]
    fn a_mount_with_caches_fails_although_no_stale_answer_was_seen() {
        let mut found = examination(vec![one(Property::Data, Came::Seen(Lag::None))]);
        let report = |problems: &[&str]| MountReport {
            problems: problems.iter().map(|problem| (*problem).to_owned()).collect(),
            remedy: "mount it with actimeo=0".to_owned(),
        };
        found.mounts = [(NodeId(1), report(&[])), (NodeId(2), report(&[]))].into();
        assert_eq!(fitness(&found), Fitness::Fit);
        found.mounts.insert(NodeId(2), report(&["actimeo is not 0"]));
        let why = "mount of node 2: actimeo is not 0";
        assert_eq!(fitness(&found), Fitness::Unfit(why.to_owned()));
        let expected = Finding::ok("volume 1: mounts", "nodes 1, 2");
        assert_eq!(judge(&found)[1], expected.fail(why, "mount it with actimeo=0"));
    }

    #[test]
    fn observations_decide_the_verdict() {
        let late = Lag::After(Duration::from_millis(40));
        let never = Lag::Longer(Duration::from_secs(1));
        for (came, level) in [
            (Came::Seen(Lag::None), Level::Ok),
            (Came::Seen(late), Level::Fail),
            (Came::Seen(never), Level::Fail),
            (Came::Times { wrong: 0, of: 16 }, Level::Ok),
            (Came::Times { wrong: 1, of: 16 }, Level::Fail),
            (Came::CaseFolded(false), Level::Ok),
            (Came::CaseFolded(true), Level::Warn),
        ] {
            assert_eq!(level_of(one(Property::Data, came)), level, "{came:?}");
        }
        let trouble = |trouble| Examined {
            result: Err(trouble),
            ..one(Property::Data, Came::Seen(Lag::None))
        };
        assert_eq!(level_of(trouble(Trouble::Silent("it".to_owned()))), Level::Unknown);
        assert_eq!(level_of(trouble(Trouble::Storage("it".to_owned()))), Level::Fail);
    }

    #[test]
    fn only_observed_mistakes_make_a_volume_unfit() {
        let good = one(Property::Data, Came::Seen(Lag::None));
        let bad = one(Property::Size, Came::Times { wrong: 3, of: 16 });
        let troubled =
            Examined { result: Err(Trouble::Storage("no room".to_owned())), ..good.clone() };
        assert_eq!(fitness(&examination(vec![good.clone()])), Fitness::Fit);
        let Fitness::Unfit(why) = fitness(&examination(vec![troubled.clone(), bad])) else {
            panic!("fit");
        };
        assert!(why.contains("size and times") && why.contains("3 of 16 times"), "{why}");
        assert_eq!(fitness(&examination(vec![good.clone(), troubled])), Fitness::Unknown);
        let partial = Examination { complete: false, ..examination(vec![good.clone()]) };
        assert_eq!(fitness(&partial), Fitness::Unknown);
        assert_eq!(judge(&partial)[0].level, Level::Unknown);
        let elsewhere =
            Examination { trees: vec![(NodeId(3), Ok(false))], ..examination(vec![good]) };
        assert!(matches!(fitness(&elsewhere), Fitness::Unfit(_)));
        assert_eq!(judge(&elsewhere)[0].level, Level::Fail);
    }
}

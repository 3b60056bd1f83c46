//! Evaluates the observations of an examination.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::types::NodeId;
use holdfast_system::duration::format_millis;

use super::executor::{StepError, VisibilityDelay};
use super::properties::{CoherenceProperty, ObservedOutcome, PropertyObservation};
use super::{CoherenceReport, PropertyResult};
use crate::finding::DoctorFinding;

/// The remedy if no node has named one for its kind of storage.
const DEFAULT_REMEDY: &str = "every node must see at once what the others change: use a cluster file \
    system, or mount without caches of names and attributes (NFS: lookupcache=none,actimeo=0)";

const LOCKS_REMEDY: &str = "mount the storage so that locks reach every host. NFS: without local_lock, and give \
    every host a name of its own (\"hostname\"), because the server takes hosts of one name for one";

/// Whether shares on a volume may be continuously available.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum VolumeFitness {
    /// Every node took part, and every observation was right.
    Fit,
    /// An observation was wrong, for the reason given.
    Unfit(String),
    /// Not everything was examined, or the storage had another fault: this decides nothing.
    Unknown,
}

/// Returns a finding for each property, and for other things that were noticed.
pub fn evaluate(examination: &CoherenceReport) -> Vec<DoctorFinding> {
    let subject = format!("volume {}", examination.volume.0);
    let mut findings = vec![evaluate_shared_tree(&subject, examination)];
    findings.extend(evaluate_mounts(&subject, examination));
    for property in CoherenceProperty::ALL {
        let results: Vec<&PropertyResult> =
            examination.results.iter().filter(|result| result.property == property).collect();
        if !results.is_empty() {
            findings.push(evaluate_property(&subject, property, &results, remedy(examination)));
        }
    }
    if let Some(why) = &examination.cleanup_error {
        let finding = DoctorFinding::ok(format!("{subject}: clean-up"), "not complete");
        findings.push(finding.warn(why.clone(), "the next examination removes it after a while"));
    }
    findings
}

/// Decides whether the volume is fit.
pub fn fitness(examination: &CoherenceReport) -> VolumeFitness {
    if let Some(why) = mount_problems(examination) {
        return VolumeFitness::Unfit(why);
    }
    let isolated = examination
        .directory_visibility
        .iter()
        .find(|(_, sees_directory)| *sees_directory == Ok(false));
    if let Some((node, _)) = isolated {
        return VolumeFitness::Unfit(describe_other_storage(*node));
    }
    let violation =
        examination.results.iter().find_map(|result| Some((result, violations(result).pop()?)));
    if let Some((result, why)) = violation {
        return VolumeFitness::Unfit(format!("{}: {why}", result.property.name()));
    }
    let has_step_error = first_step_error(examination).is_some();
    if has_step_error || !examination.complete {
        VolumeFitness::Unknown
    } else {
        VolumeFitness::Fit
    }
}

/// The first reason for which a step could not be carried out.
pub fn first_step_error(examination: &CoherenceReport) -> Option<&str> {
    let of_trees = examination
        .directory_visibility
        .iter()
        .filter_map(|(_, sees_directory)| sees_directory.as_ref().err());
    let of_steps = examination.results.iter().filter_map(|result| result.result.as_ref().err());
    let (StepError::NoReply(why) | StepError::Storage(why)) = of_trees.chain(of_steps).next()?;
    Some(why)
}

/// How the volume's kind of storage has to be mounted.
pub fn remedy(examination: &CoherenceReport) -> &str {
    let reports = examination.mounts.values().filter(|report| !report.remedy.is_empty());
    let worst = reports.max_by_key(|report| report.problems.len());
    worst.map_or(DEFAULT_REMEDY, |report| &report.remedy)
}

/// True if an observation was wrong.
pub(super) fn has_violation(result: &PropertyResult) -> bool {
    !violations(result).is_empty()
}

/// What is wrong with the mounts. Nodes with the same problems are named together.
fn mount_problems(examination: &CoherenceReport) -> Option<String> {
    let mut nodes_by_problems: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for (node, report) in &examination.mounts {
        if !report.problems.is_empty() {
            nodes_by_problems.entry(report.problems.join(", ")).or_default().push(node.0);
        }
    }
    let describe = |(problems, nodes): (String, Vec<u64>)| {
        let noun = if nodes.len() == 1 { "node" } else { "nodes" };
        format!("mount of {noun} {}: {problems}", list(&nodes))
    };
    let described: Vec<String> = nodes_by_problems.into_iter().map(describe).collect();
    (!described.is_empty()).then(|| described.join("; "))
}

fn evaluate_mounts(subject: &str, examination: &CoherenceReport) -> Option<DoctorFinding> {
    let nodes: Vec<u64> = examination.mounts.keys().map(|node| node.0).collect();
    if nodes.is_empty() {
        return None;
    }
    let finding =
        DoctorFinding::ok(format!("{subject}: mounts"), format!("nodes {}", list(&nodes)));
    Some(match mount_problems(examination) {
        Some(why) => finding.fail(why, remedy(examination)),
        None => finding,
    })
}

fn describe_other_storage(node: NodeId) -> String {
    format!(
        "node {} does not see the files of other nodes: its path leads to other storage",
        node.0
    )
}

fn evaluate_shared_tree(subject: &str, examination: &CoherenceReport) -> DoctorFinding {
    let check = format!("{subject}: one tree");
    let seeing: Vec<u64> = examination
        .directory_visibility
        .iter()
        .filter(|(_, sees_directory)| *sees_directory == Ok(true))
        .map(|(node, _)| node.0)
        .collect();
    let figure = match seeing.is_empty() {
        true if examination.directory_visibility.is_empty() => {
            format!("node {} is alone; both sides were tested there", examination.node.0)
        }
        true => format!("no other node sees the files of node {}", examination.node.0),
        false => format!("nodes {}, {} see the same files", examination.node.0, list(&seeing)),
    };
    let finding = DoctorFinding::ok(check, figure);
    let isolated = examination
        .directory_visibility
        .iter()
        .find(|(_, sees_directory)| *sees_directory == Ok(false));
    if let Some((node, _)) = isolated {
        return finding.fail(
            describe_other_storage(*node),
            format!(
                "check that the storage is mounted on node {}, and that [[volume]] path in its \
                 configuration leads there",
                node.0
            ),
        );
    }
    let errors = examination
        .directory_visibility
        .iter()
        .filter_map(|(_, sees_directory)| sees_directory.as_ref().err());
    match errors.max_by_key(|error| matches!(error, StepError::Storage(_))) {
        Some(error) => with_step_error(finding, error),
        None if !examination.complete => finding.unknown(
            "not every node of the cluster took part",
            "run this again when all nodes are live (`holdfast status`)",
        ),
        None => finding,
    }
}

fn with_step_error(finding: DoctorFinding, error: &StepError) -> DoctorFinding {
    match error {
        StepError::Storage(why) => finding.fail(
            format!("the storage refused an operation: {why}"),
            "check the storage on that node, then run this again",
        ),
        StepError::NoReply(why) => finding.unknown(
            format!("not examined: {why}"),
            "run this again when all nodes are live (`holdfast status`)",
        ),
    }
}

fn evaluate_property(
    subject: &str,
    property: CoherenceProperty,
    property_results: &[&PropertyResult],
    remedy: &str,
) -> DoctorFinding {
    let results = property_results.iter().filter_map(|result| result.result.as_ref().ok());
    let observation_count: usize = results.map(Vec::len).sum();
    let descriptions: BTreeSet<String> =
        property_results.iter().flat_map(|result| violations(result)).collect();
    let nodes: BTreeSet<u64> =
        property_results.iter().flat_map(|result| [result.actor.0, result.observer.0]).collect();
    let nodes: Vec<u64> = nodes.into_iter().collect();
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    let check = format!("{subject}: {}", property.name());
    let correct = observation_count
        - property_results.iter().map(|result| violations(result).len()).sum::<usize>();
    let finding = DoctorFinding::ok(
        check,
        format!("{correct} of {observation_count} correct, {noun} {}", list(&nodes)),
    );
    if !descriptions.is_empty() {
        let descriptions: Vec<String> = descriptions.into_iter().collect();
        let remedy = if property == CoherenceProperty::Locks { LOCKS_REMEDY } else { remedy };
        return finding.fail(descriptions.join("; "), remedy);
    }
    let errors = property_results.iter().filter_map(|result| result.result.as_ref().err());
    if let Some(error) = errors.max_by_key(|error| matches!(error, StepError::Storage(_))) {
        return with_step_error(finding, error);
    }
    let mut observations =
        property_results.iter().flat_map(|result| result.result.iter().flatten());
    if observations.any(|observation| observation.outcome == ObservedOutcome::CaseFolded(true)) {
        return finding.warn(
            "the storage itself ignores the case of names: clients may see a name in the case of a \
             request, not in the case in which it was created",
            "switch that off (ext4, f2fs: no casefold on the directory; ZFS: casesensitivity=sensitive)",
        );
    }
    finding
}

/// What was wrong with one property, in words.
fn violations(result: &PropertyResult) -> Vec<String> {
    let observations = result.result.iter().flatten();
    observations.filter_map(|observation| describe_violation(result, observation)).collect()
}

fn describe_violation(
    result: &PropertyResult,
    observation: &PropertyObservation,
) -> Option<String> {
    let expectation = observation.expectation;
    let observer = result.observer.0;
    match observation.outcome {
        ObservedOutcome::Visible(VisibilityDelay::None)
        | ObservedOutcome::Repeated { wrong: 0, .. }
        | ObservedOutcome::CaseFolded(_) => None,
        ObservedOutcome::Visible(VisibilityDelay::After(late)) => Some(format!(
            "\"{expectation}\": on node {observer} only after {}",
            format_millis(late)
        )),
        ObservedOutcome::Visible(VisibilityDelay::Exceeded(waited)) => Some(format!(
            "\"{expectation}\": not on node {observer} within {}",
            format_millis(waited)
        )),
        ObservedOutcome::Repeated { total: 1, .. } => Some(format!(
            "\"{expectation}\": wrong between nodes {} and {observer}",
            result.actor.0
        )),
        ObservedOutcome::Repeated { wrong, total } => Some(format!(
            "\"{expectation}\": wrong {wrong} of {total} times between nodes {} and {observer}",
            result.actor.0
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
    use crate::finding::Severity;

    fn one(property: CoherenceProperty, outcome: ObservedOutcome) -> PropertyResult {
        let seen = PropertyObservation { expectation: "it is so", outcome };
        PropertyResult { property, actor: NodeId(1), observer: NodeId(2), result: Ok(vec![seen]) }
    }

    fn examination(results: Vec<PropertyResult>) -> CoherenceReport {
        CoherenceReport {
            volume: VolumeId(1),
            node: NodeId(1),
            mounts: BTreeMap::new(),
            directory_visibility: vec![(NodeId(2), Ok(true))],
            results,
            complete: true,
            cleanup_error: None,
        }
    }

    #[track_caller]
    fn level_of(examined: PropertyResult) -> Severity {
        let findings = evaluate(&examination(vec![examined]));
        assert_eq!(findings.len(), 2, "{findings:?}");
        assert_eq!(findings[0].level, Severity::Ok);
        findings[1].level
    }

    #[test]
    fn locks_that_do_not_exclude_have_a_remedy_of_their_own() {
        let remedy = |property| {
            let findings = evaluate(&examination(vec![one(
                property,
                ObservedOutcome::Repeated { wrong: 1, total: 1 },
            )]));
            findings.into_iter().find(|finding| finding.level == Severity::Fail).unwrap().remedy
        };
        assert!(remedy(CoherenceProperty::Locks).contains("hostname"));
        assert!(remedy(CoherenceProperty::Data).contains("actimeo=0"));
    }

    #[test]
    fn a_mount_with_caches_fails_although_no_stale_answer_was_seen() {
        let mut found = examination(vec![one(
            CoherenceProperty::Data,
            ObservedOutcome::Visible(VisibilityDelay::None),
        )]);
        let report = |problems: &[&str]| MountReport {
            problems: problems.iter().map(|problem| (*problem).to_owned()).collect(),
            remedy: "mount it with actimeo=0".to_owned(),
        };
        found.mounts = [(NodeId(1), report(&[])), (NodeId(2), report(&[]))].into();
        assert_eq!(fitness(&found), VolumeFitness::Fit);
        found.mounts.insert(NodeId(2), report(&["actimeo is not 0"]));
        let why = "mount of node 2: actimeo is not 0";
        assert_eq!(fitness(&found), VolumeFitness::Unfit(why.to_owned()));
        let expected = DoctorFinding::ok("volume 1: mounts", "nodes 1, 2");
        assert_eq!(evaluate(&found)[1], expected.fail(why, "mount it with actimeo=0"));
    }

    #[test]
    fn observations_decide_the_verdict() {
        let late = VisibilityDelay::After(Duration::from_millis(40));
        let never = VisibilityDelay::Exceeded(Duration::from_secs(1));
        for (outcome, level) in [
            (ObservedOutcome::Visible(VisibilityDelay::None), Severity::Ok),
            (ObservedOutcome::Visible(late), Severity::Fail),
            (ObservedOutcome::Visible(never), Severity::Fail),
            (ObservedOutcome::Repeated { wrong: 0, total: 16 }, Severity::Ok),
            (ObservedOutcome::Repeated { wrong: 1, total: 16 }, Severity::Fail),
            (ObservedOutcome::CaseFolded(false), Severity::Ok),
            (ObservedOutcome::CaseFolded(true), Severity::Warn),
        ] {
            assert_eq!(level_of(one(CoherenceProperty::Data, outcome)), level, "{outcome:?}");
        }
        let error = |error| PropertyResult {
            result: Err(error),
            ..one(CoherenceProperty::Data, ObservedOutcome::Visible(VisibilityDelay::None))
        };
        assert_eq!(level_of(error(StepError::NoReply("it".to_owned()))), Severity::Unknown);
        assert_eq!(level_of(error(StepError::Storage("it".to_owned()))), Severity::Fail);
    }

    #[test]
    fn only_observed_mistakes_make_a_volume_unfit() {
        let good = one(CoherenceProperty::Data, ObservedOutcome::Visible(VisibilityDelay::None));
        let bad = one(CoherenceProperty::Size, ObservedOutcome::Repeated { wrong: 3, total: 16 });
        let troubled = PropertyResult {
            result: Err(StepError::Storage("no room".to_owned())),
            ..good.clone()
        };
        assert_eq!(fitness(&examination(vec![good.clone()])), VolumeFitness::Fit);
        let VolumeFitness::Unfit(why) = fitness(&examination(vec![troubled.clone(), bad])) else {
            panic!("fit");
        };
        assert!(why.contains("size and times") && why.contains("3 of 16 times"), "{why}");
        assert_eq!(fitness(&examination(vec![good.clone(), troubled])), VolumeFitness::Unknown);
        let partial = CoherenceReport { complete: false, ..examination(vec![good.clone()]) };
        assert_eq!(fitness(&partial), VolumeFitness::Unknown);
        assert_eq!(evaluate(&partial)[0].level, Severity::Unknown);
        let describe_other_storage = CoherenceReport {
            directory_visibility: vec![(NodeId(3), Ok(false))],
            ..examination(vec![good])
        };
        assert!(matches!(fitness(&describe_other_storage), VolumeFitness::Unfit(_)));
        assert_eq!(evaluate(&describe_other_storage)[0].level, Severity::Fail);
    }
}

//! Coherent storage passes the examination. For each way in which storage can fail, the check for
//! it notices.

mod defective_volume;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use defective_volume::{CoherenceDefect, DefectiveVolume};
use holdfast_proto::pb::doctor::step::Action;
use holdfast_proto::types::{FileAttributes, Incarnation, NodeId, VolumeId};
use holdfast_vfs::memory::MemoryVolume;
use holdfast_vfs::{CreateParams, FileKind, IoIssuer, OpenAccess, Vfs};

use super::side_state::{SideState, test_directory_name};
use super::*;
use crate::finding::{Severity, worst_severity};
use crate::testing;

const ISSUER: IoIssuer = IoIssuer::node(NodeId(1), Incarnation(1));
const VOLUME: VolumeId = VolumeId(1);
const RUN: u64 = 77;

struct DirectExecutor(SideState);

#[async_trait]
impl StepExecutor for DirectExecutor {
    async fn execute(&self, action: Action) -> Result<Kind, StepError> {
        let seen =
            self.0.execute(&action).await.map_err(|error| StepError::Storage(error.to_string()))?;
        Ok(seen.kind.expect("every step shows something"))
    }
}

/// Runs an examination in which node 1 sees the volume as it is, and node 2 with a defect.
async fn examined_with(defect: CoherenceDefect) -> CoherenceReport {
    let coherent: Arc<dyn Vfs> = Arc::new(MemoryVolume::new(VOLUME));
    let defective: Arc<dyn Vfs> = Arc::new(DefectiveVolume::new(Arc::clone(&coherent), defect));
    let test_root = coherent.doctor_directory(ISSUER).await.unwrap();
    let directory = CreateParams::new(FileKind::Directory, FileAttributes::NONE);
    coherent
        .create_exclusive(ISSUER, &test_root, &test_directory_name(RUN), &directory)
        .await
        .unwrap();
    let one = DirectExecutor(SideState::find(coherent, ISSUER, RUN).await.unwrap().unwrap());
    let other = DirectExecutor(SideState::find(defective, ISSUER, RUN).await.unwrap().unwrap());
    let properties = &CoherenceProperty::ALL;
    let plan = ExaminationPlan {
        run: RUN,
        scope: ExaminationScope::Cluster,
        properties,
        progress: &|_| {},
    };
    CoherenceReport {
        volume: VOLUME,
        node: NodeId(1),
        mounts: BTreeMap::new(),
        directory_visibility: vec![(NodeId(2), Ok(true))],
        results: examine_both_directions(&one, &other, (NodeId(1), NodeId(2)), &plan).await,
        complete: true,
        cleanup_error: None,
    }
}

/// The names of the checks that did not pass.
fn failed_checks(examination: &CoherenceReport) -> BTreeSet<String> {
    let bad = evaluate(examination).into_iter().filter(|finding| finding.level != Severity::Ok);
    bad.map(|finding| finding.check.replace("volume 1: ", "")).collect()
}

#[track_caller]
fn assert_unfit(examination: &CoherenceReport, checks: &[&str]) {
    let expected: BTreeSet<String> = checks.iter().map(|check| (*check).to_owned()).collect();
    assert_eq!(failed_checks(examination), expected, "{:#?}", evaluate(examination));
    assert!(matches!(fitness(examination), VolumeFitness::Unfit(_)));
}

#[tokio::test]
async fn coherent_storage_passes() {
    let examination = examined_with(CoherenceDefect::None).await;
    assert_eq!(failed_checks(&examination), BTreeSet::new(), "{:#?}", evaluate(&examination));
    assert_eq!(fitness(&examination), VolumeFitness::Fit);
    assert_eq!(evaluate(&examination).len(), 1 + CoherenceProperty::ALL.len());
}

#[tokio::test]
async fn names_that_are_cached_are_found() {
    let names = failed_checks(&examined_with(CoherenceDefect::CachesNames).await);
    for check in ["new names", "renames", "replacing", "removal"] {
        assert!(names.contains(check), "{check} is not in {names:?}");
    }
}

#[tokio::test]
async fn listings_that_are_cached_are_found() {
    assert_unfit(&examined_with(CoherenceDefect::CachesListings).await, &["new names"]);
}

#[tokio::test]
async fn data_that_is_cached_is_found() {
    assert_unfit(&examined_with(CoherenceDefect::CachesData).await, &["data"]);
}

#[tokio::test]
async fn sizes_that_are_cached_are_found() {
    assert_unfit(&examined_with(CoherenceDefect::CachesSizes).await, &["size and times"]);
}

#[tokio::test]
async fn attributes_that_are_cached_are_found() {
    assert_unfit(&examined_with(CoherenceDefect::CachesAttributes).await, &["extended attributes"]);
}

#[tokio::test]
async fn marks_that_are_cached_are_found() {
    assert_unfit(&examined_with(CoherenceDefect::CachesMarks).await, &["marks of creates"]);
}

#[tokio::test]
async fn creates_that_are_not_exclusive_are_found() {
    assert_unfit(&examined_with(CoherenceDefect::SharesCreates).await, &["exclusive creates"]);
}

#[tokio::test]
async fn locks_that_do_not_hold_between_nodes_are_found() {
    assert_unfit(&examined_with(CoherenceDefect::IgnoresLocks).await, &["appends", "locks"]);
}

#[tokio::test]
async fn renames_that_replace_are_found() {
    assert_unfit(&examined_with(CoherenceDefect::AlwaysReplaces).await, &["renames"]);
}

#[tokio::test]
async fn replacing_that_leaves_a_gap_is_found() {
    assert_unfit(&examined_with(CoherenceDefect::ReplacesInTwoSteps).await, &["replacing"]);
}

#[tokio::test]
async fn folded_case_is_a_warning_and_the_volume_stays_fit() {
    let examination = examined_with(CoherenceDefect::FoldsCase).await;
    assert_eq!(failed_checks(&examination), BTreeSet::from(["case of names".to_owned()]));
    assert_eq!(worst_severity(&evaluate(&examination)), Severity::Warn);
    assert_eq!(fitness(&examination), VolumeFitness::Fit);
}

#[tokio::test]
async fn storage_errors_fail_the_check_but_leave_fitness_unknown() {
    let examination = examined_with(CoherenceDefect::RefusesAttributes).await;
    assert_eq!(failed_checks(&examination), BTreeSet::from(["extended attributes".to_owned()]));
    assert_eq!(worst_severity(&evaluate(&examination)), Severity::Fail);
    assert_eq!(fitness(&examination), VolumeFitness::Unknown);
}

#[tokio::test]
async fn another_volume_is_not_mistaken_for_the_examined_one() {
    let other: Arc<dyn Vfs> = Arc::new(MemoryVolume::new(VOLUME));
    assert!(SideState::find(other, ISSUER, RUN).await.unwrap().is_none());
}

#[tokio::test]
async fn a_single_node_examines_both_sides_and_cleans_up() {
    let volume: Arc<dyn Vfs> = Arc::new(MemoryVolume::new(VOLUME));
    let (node, _cluster) = testing::node(BTreeMap::from([(VOLUME, Arc::clone(&volume))]));
    let examination = examine(&node, VOLUME, ExaminationScope::Cluster).await.unwrap();
    assert_eq!(failed_checks(&examination), BTreeSet::new(), "{:#?}", evaluate(&examination));
    assert_eq!(fitness(&examination), VolumeFitness::Fit);
    let test_root = volume.doctor_directory(ISSUER).await.unwrap();
    let dir = volume.open(ISSUER, &test_root.file_ref(), OpenAccess::METADATA).await.unwrap();
    assert_eq!(dir.list(None, 10).await.unwrap().entries, []);
    assert!(examine(&node, VolumeId(9), ExaminationScope::Cluster).await.is_err());
}

#[tokio::test]
async fn a_silent_node_leaves_the_fitness_unknown() {
    let volume: Arc<dyn Vfs> = Arc::new(MemoryVolume::new(VOLUME));
    let (node, cluster) = testing::node(BTreeMap::from([(VOLUME, volume)]));
    cluster.join(NodeId(2));
    let examination = examine(&node, VOLUME, ExaminationScope::Cluster).await.unwrap();
    assert_eq!(failed_checks(&examination), BTreeSet::from(["one tree".to_owned()]));
    assert_eq!(worst_severity(&evaluate(&examination)), Severity::Unknown);
    assert_eq!(fitness(&examination), VolumeFitness::Unknown);
}

#[tokio::test]
async fn slow_storage_is_examined_to_the_end_and_its_progress_is_shown() {
    let coherent: Arc<dyn Vfs> = Arc::new(MemoryVolume::new(VOLUME));
    let slow: Arc<dyn Vfs> = Arc::new(DefectiveVolume::new(coherent, CoherenceDefect::OpensSlowly));
    let (node, _cluster) = testing::node(BTreeMap::from([(VOLUME, slow)]));
    let examining = tokio::spawn(examine_detached(Arc::clone(&node), VOLUME));
    while node
        .coherence_status
        .activity(VOLUME)
        .is_none_or(|activity| !activity.starts_with("data, "))
    {
        assert!(!examining.is_finished(), "the slow property was never shown");
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    let examination = examining.await.unwrap().unwrap();
    assert_eq!(fitness(&examination), VolumeFitness::Fit, "{:#?}", evaluate(&examination));
    assert_eq!(node.coherence_status.activity(VOLUME), None);
}

//! Node 1 runs the task. Node 2, on another host, has passed, and so serves the volume.

use std::collections::BTreeMap;

use holdfast_cluster::command::{VolumeTrouble, VolumeTroubleKind};
use holdfast_node::testing::{self, SingleNodeCluster};
use holdfast_vfs::Vfs;
use holdfast_vfs::memory::MemoryVolume;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use super::*;

const VOLUME: VolumeId = VolumeId(1);

/// Hands each test to the [`KeeperFixture`], which decides its result.
struct ScriptedTest {
    tests: UnboundedSender<oneshot::Sender<CoherenceTestResult>>,
    /// False: the comparison of the storage at the start passes by itself.
    scripts_comparison: bool,
}

#[async_trait]
impl CoherenceTest for ScriptedTest {
    async fn run(&self, _: &Node, _: VolumeId, scope: ExaminationScope) -> CoherenceTestResult {
        if matches!(scope, ExaminationScope::Visibility(_)) && !self.scripts_comparison {
            return CoherenceTestResult::Passed;
        }
        let (reply, result) = oneshot::channel();
        self.tests.send(reply).unwrap();
        match result.await {
            Ok(result) => result,
            Err(_) => std::future::pending().await,
        }
    }
}

struct KeeperFixture {
    node: Arc<Node>,
    cluster: Arc<SingleNodeCluster>,
    tests: UnboundedReceiver<oneshot::Sender<CoherenceTestResult>>,
    _tasks: JoinHandle<()>,
}

impl KeeperFixture {
    /// Nodes 2 and 3 have passed the test with each other. `prepare` runs before the task starts.
    fn new(prepare: impl FnOnce(&SingleNodeCluster)) -> KeeperFixture {
        KeeperFixture::start(prepare, false)
    }

    /// The node has passed in an earlier incarnation, and the test also decides the comparison of the storage.
    fn restarted() -> KeeperFixture {
        KeeperFixture::start(has_passed_before, true)
    }

    fn start(prepare: impl FnOnce(&SingleNodeCluster), scripts_comparison: bool) -> KeeperFixture {
        let volume: Arc<dyn Vfs> = Arc::new(MemoryVolume::new(VOLUME));
        let (node, cluster) = testing::node(BTreeMap::from([(VOLUME, volume)]));
        for (id, host) in [(NodeId(2), "two"), (NodeId(3), "three")] {
            cluster.join_on(id, host);
            let report =
                Command::Cluster(ClusterCommand::RecordCoherence { volume: VOLUME, result: None });
            assert_eq!(cluster.apply_as(id, report), Outcome::Done);
        }
        assert_eq!(cluster.apply_as(NodeId(3), passed_with_node_2()), Outcome::Done);
        prepare(&cluster);
        let (sender, tests) = unbounded_channel();
        let tasks = start_with(&node, Arc::new(ScriptedTest { tests: sender, scripts_comparison }));
        KeeperFixture { node, cluster, tests, _tasks: tasks }
    }

    /// Waits until the next test begins. The node has then acted on the previous one.
    async fn next_test(&mut self) -> oneshot::Sender<CoherenceTestResult> {
        let test = self.tests.recv().await.unwrap();
        sleep(POLL_INTERVAL * 3).await;
        test
    }

    async fn finish_test(&mut self, result: CoherenceTestResult) {
        self.next_test().await.send(result).unwrap();
    }

    fn report_trouble_of_partners(&self, kind: VolumeTroubleKind) {
        for partner in [NodeId(2), NodeId(3)] {
            let trouble = VolumeTrouble { volume: VOLUME, kind, reason: String::new() };
            let report =
                Command::Cluster(ClusterCommand::ReportVolumes { troubles: vec![trouble] });
            assert_eq!(self.cluster.apply_as(partner, report), Outcome::Done);
        }
    }

    fn serves(&self) -> bool {
        self.node.storage_health.serves(VOLUME)
    }

    fn withheld_reason(&self) -> String {
        self.node.storage_health.troubles(self.node.clock.boot()).remove(0).reason
    }

    async fn until(&self, condition: impl Fn(&KeeperFixture) -> bool) {
        while !condition(self) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn passed_with_node_2() -> Command {
    let result =
        Some(CoherenceResult { partner: NodeId(2), passed: true, has_other_storage: false });
    Command::Cluster(ClusterCommand::RecordCoherence { volume: VOLUME, result })
}

fn has_passed_before(cluster: &SingleNodeCluster) {
    cluster
        .apply(Command::Cluster(ClusterCommand::RecordCoherence { volume: VOLUME, result: None }));
    assert_eq!(cluster.apply(passed_with_node_2()), Outcome::Done);
}

fn failure() -> CoherenceTestResult {
    CoherenceTestResult::Failed("stale data. Remedy: actimeo=0".to_owned())
}

fn full_volume() -> CoherenceTestResult {
    CoherenceTestResult::Incomplete("no space left".to_owned())
}

#[tokio::test]
async fn a_new_host_serves_only_after_a_complete_test() {
    let mut fixture = KeeperFixture::new(|_| {});
    assert!(!fixture.serves(), "withheld before any client can connect");
    fixture.finish_test(CoherenceTestResult::Incomplete("node 2 does not answer".to_owned())).await;
    let second = fixture.next_test().await;
    assert!(fixture.withheld_reason().contains("node 2 does not answer"));
    second.send(CoherenceTestResult::Passed).unwrap();
    fixture.until(KeeperFixture::serves).await;
    assert!(fixture.node.cluster.state().may_serve_volume(VOLUME, NodeId(1)));
}

#[tokio::test]
async fn a_failure_names_the_remedy_and_is_reversed_only_by_two_successes_in_a_row() {
    let mut fixture = KeeperFixture::new(|_| {});
    for result in [failure(), CoherenceTestResult::Passed, failure(), CoherenceTestResult::Passed] {
        fixture.finish_test(result).await;
    }
    let confirmation = fixture.next_test().await;
    assert!(
        fixture.withheld_reason().ends_with("Remedy: actimeo=0"),
        "{}",
        fixture.withheld_reason()
    );
    confirmation.send(CoherenceTestResult::Passed).unwrap();
    fixture.until(KeeperFixture::serves).await;
}

#[tokio::test]
async fn a_host_that_has_passed_serves_during_its_test_and_until_it_fails_twice() {
    let mut fixture = KeeperFixture::new(has_passed_before);
    fixture.until(KeeperFixture::serves).await;
    fixture.finish_test(failure()).await;
    let confirmation = fixture.next_test().await;
    assert!(fixture.serves());
    confirmation.send(failure()).unwrap();
    fixture.until(|fixture| !fixture.serves()).await;
    assert!(!fixture.node.cluster.state().may_serve_volume(VOLUME, NodeId(1)));
}

#[tokio::test]
async fn a_volume_that_fails_the_doctor_is_tested_again() {
    let mut fixture = KeeperFixture::new(has_passed_before);
    fixture.finish_test(CoherenceTestResult::Passed).await;
    let unfit = Command::Cluster(ClusterCommand::JudgeVolume {
        volume: VOLUME,
        unfit: Some("stale data".to_owned()),
    });
    assert_eq!(fixture.node.cluster.submit(unfit).await, Ok(Outcome::Done));
    fixture.finish_test(failure()).await;
    fixture.finish_test(failure()).await;
    fixture.until(|fixture| !fixture.serves()).await;
}

#[tokio::test]
async fn a_host_that_has_passed_does_not_serve_a_copy_after_its_restart() {
    let mut fixture = KeeperFixture::restarted();
    assert!(!fixture.serves(), "withheld before any client can connect");
    for _ in 0..2 {
        let comparison = fixture.next_test().await;
        assert!(!fixture.serves());
        comparison.send(CoherenceTestResult::OtherStorage).unwrap();
    }
    let _retest = fixture.next_test().await;
    assert!(fixture.withheld_reason().contains("adopt-volume 1"), "{}", fixture.withheld_reason());
    assert!(fixture.node.cluster.state().has_other_storage(VOLUME, NodeId(1)));
}

#[tokio::test]
async fn an_incomplete_comparison_is_repeated_while_another_host_serves() {
    let mut fixture = KeeperFixture::restarted();
    for _ in 0..4 {
        fixture.finish_test(full_volume()).await;
    }
    let comparison = fixture.next_test().await;
    assert!(!fixture.serves());
    assert!(fixture.withheld_reason().contains("no space"), "{}", fixture.withheld_reason());
    comparison.send(CoherenceTestResult::Passed).unwrap();
    fixture.until(KeeperFixture::serves).await;
}

#[tokio::test]
async fn hosts_that_restart_together_on_a_full_volume_do_not_all_withhold_it() {
    let mut fixture = KeeperFixture::restarted();
    fixture.report_trouble_of_partners(VolumeTroubleKind::Withheld);
    for _ in 0..2 {
        fixture.finish_test(full_volume()).await;
    }
    fixture.until(KeeperFixture::serves).await;
}

#[tokio::test]
async fn partners_whose_storage_hangs_do_not_keep_a_restarted_host_from_serving() {
    let mut fixture = KeeperFixture::restarted();
    let _comparison = fixture.next_test().await;
    assert!(!fixture.serves());
    fixture.report_trouble_of_partners(VolumeTroubleKind::Stalled);
    fixture.until(KeeperFixture::serves).await;
}

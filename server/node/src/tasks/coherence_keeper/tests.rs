//! Node 1 runs the task. Node 2, on another host, has passed or is older, and so serves the volume.

use std::collections::BTreeMap;

use holdfast_vfs::Vfs;
use holdfast_vfs::memory::MemoryVolume;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use super::*;
use crate::testing::{self, LocalCluster};

const VOLUME: VolumeId = VolumeId(1);

/// Hands each test to the [`Bench`], which decides its result.
struct ScriptedTest(UnboundedSender<oneshot::Sender<TestResult>>);

#[async_trait]
impl CoherenceTest for ScriptedTest {
    async fn run(&self, _: &Node, _: VolumeId, _: NodeId) -> TestResult {
        let (reply, result) = oneshot::channel();
        self.0.send(reply).unwrap();
        match result.await {
            Ok(result) => result,
            Err(_) => std::future::pending().await,
        }
    }
}

struct Bench {
    node: Arc<Node>,
    tests: UnboundedReceiver<oneshot::Sender<TestResult>>,
    _tasks: JoinHandle<()>,
}

impl Bench {
    /// Nodes 2 and 3 have passed the test with each other. `prepare` runs before the task starts.
    fn new(prepare: impl FnOnce(&LocalCluster)) -> Bench {
        let volume: Arc<dyn Vfs> = Arc::new(MemoryVolume::new(VOLUME));
        let (node, cluster) = testing::node(BTreeMap::from([(VOLUME, volume)]));
        for (id, host) in [(NodeId(2), "two"), (NodeId(3), "three")] {
            cluster.join_on(id, host);
            let report = Command::RecordCoherence { volume: VOLUME, result: None };
            assert_eq!(cluster.apply_as(id, report), Outcome::Done);
        }
        assert_eq!(cluster.apply_as(NodeId(3), passed_with_node_2()), Outcome::Done);
        prepare(&cluster);
        let (sender, tests) = unbounded_channel();
        let tasks = start_with(&node, Arc::new(ScriptedTest(sender)));
        Bench { node, tests, _tasks: tasks }
    }

    /// Waits until the next test begins. The node has then acted on the previous one.
    async fn next_test(&mut self) -> oneshot::Sender<TestResult> {
        let test = self.tests.recv().await.unwrap();
        sleep(POLL_INTERVAL * 3).await;
        test
    }

    async fn finish_test(&mut self, result: TestResult) {
        self.next_test().await.send(result).unwrap();
    }

    fn serves(&self) -> bool {
        self.node.storage.serves(VOLUME)
    }

    fn refusal(&self) -> String {
        self.node.storage.troubles(self.node.clock.boot()).remove(0).why
    }

    async fn until(&self, holds: impl Fn(&Bench) -> bool) {
        while !holds(self) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn passed_with_node_2() -> Command {
    let result = Some(CoherenceResult { partner: NodeId(2), passed: true });
    Command::RecordCoherence { volume: VOLUME, result }
}

fn has_passed_before(cluster: &LocalCluster) {
    cluster.apply(Command::RecordCoherence { volume: VOLUME, result: None });
    assert_eq!(cluster.apply(passed_with_node_2()), Outcome::Done);
}

fn failure() -> TestResult {
    TestResult::Failed("stale data. Remedy: actimeo=0".to_owned())
}

#[tokio::test]
async fn a_new_host_serves_only_after_a_complete_test() {
    let mut bench = Bench::new(|_| {});
    assert!(!bench.serves(), "withheld before any client can connect");
    bench.finish_test(TestResult::Incomplete("node 2 does not answer".to_owned())).await;
    let second = bench.next_test().await;
    assert!(bench.refusal().contains("node 2 does not answer"));
    second.send(TestResult::Passed).unwrap();
    bench.until(Bench::serves).await;
    assert!(bench.node.cluster.state().may_serve_volume(VOLUME, NodeId(1)));
}

#[tokio::test]
async fn a_failure_names_the_remedy_and_is_reversed_only_by_two_successes_in_a_row() {
    let mut bench = Bench::new(|_| {});
    for result in [failure(), TestResult::Passed, failure(), TestResult::Passed] {
        bench.finish_test(result).await;
    }
    let confirmation = bench.next_test().await;
    assert!(bench.refusal().ends_with("Remedy: actimeo=0"), "{}", bench.refusal());
    confirmation.send(TestResult::Passed).unwrap();
    bench.until(Bench::serves).await;
}

#[tokio::test]
async fn a_host_that_has_passed_serves_at_once_and_until_it_fails_twice() {
    let mut bench = Bench::new(has_passed_before);
    assert!(bench.serves());
    bench.finish_test(failure()).await;
    let confirmation = bench.next_test().await;
    assert!(bench.serves());
    confirmation.send(failure()).unwrap();
    bench.until(|bench| !bench.serves()).await;
    assert!(!bench.node.cluster.state().may_serve_volume(VOLUME, NodeId(1)));
}

#[tokio::test]
async fn a_volume_that_fails_the_doctor_is_tested_again() {
    let mut bench = Bench::new(has_passed_before);
    bench.finish_test(TestResult::Passed).await;
    let unfit = Command::JudgeVolume { volume: VOLUME, unfit: Some("stale data".to_owned()) };
    assert_eq!(bench.node.cluster.submit(unfit).await, Ok(Outcome::Done));
    bench.finish_test(failure()).await;
    bench.finish_test(failure()).await;
    bench.until(|bench| !bench.serves()).await;
}

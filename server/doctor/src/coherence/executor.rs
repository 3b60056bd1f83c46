//! Lets a node carry out steps of an examination. Steps are sent as peer requests, also to this
//! node.

use std::time::Duration;

use async_trait::async_trait;
use holdfast_node::ports::{Cluster, PeerReply, PeerRequest};
use holdfast_proto::pb::doctor as pb;
use holdfast_proto::pb::doctor::seen::Kind;
use holdfast_proto::pb::doctor::step::Action;
use holdfast_proto::types::NodeId;
use tokio::time::{Instant, sleep};

use crate::peer_requests::{self, ExaminationSide, StepReply};

/// A step waits for the storage as long as that takes. This is the longest timeout that a request
/// can have.
const STEP_TIMEOUT: Duration = Duration::from_millis(u32::MAX as u64);
/// How often a node is pinged while its step takes long, and how long it has to reply.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a missing change is waited for, to measure its delay.
const LATE_CHANGE_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 1000 });
/// How long a lock is waited for. FUSE releases one some time after `close`, and other directories
/// share its file.
pub const LOCK_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 30_000 });
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why a step was not carried out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StepError {
    /// The node did not reply, or cannot carry out steps: this reveals nothing about the storage.
    NoReply(String),
    /// The storage has refused the step.
    Storage(String),
}

/// Carries out the steps of one side of an examination.
#[async_trait]
pub trait StepExecutor: Send + Sync {
    /// Carries out one step.
    async fn execute(&self, action: Action) -> Result<Kind, StepError>;
}

/// A side whose steps a node of the cluster carries out.
pub struct NodeStepExecutor<'a> {
    pub cluster: &'a dyn Cluster,
    pub node: NodeId,
    pub side: ExaminationSide,
}

impl NodeStepExecutor<'_> {
    /// Returns once the node does not reply to a request that needs no storage.
    async fn wait_until_unresponsive(&self) {
        loop {
            sleep(PING_INTERVAL).await;
            let ping = PeerRequest::Examine(peer_requests::read_clocks_request());
            if self.cluster.request_peer(self.node, ping, PING_INTERVAL).await.is_err() {
                return;
            }
        }
    }
}

#[async_trait]
impl StepExecutor for NodeStepExecutor<'_> {
    async fn execute(&self, action: Action) -> Result<Kind, StepError> {
        let no_reply = |what: &str| StepError::NoReply(format!("node {} {what}", self.node.0));
        let request = PeerRequest::Examine(peer_requests::step_request(self.side, action));
        let reply = tokio::select! {
            biased;
            reply = self.cluster.request_peer(self.node, request, STEP_TIMEOUT) => reply.ok(),
            () = self.wait_until_unresponsive() => None,
        };
        let Some(reply) = reply else { return Err(no_reply("does not answer")) };
        let PeerReply::Examined(bytes) = reply else {
            return Err(no_reply("cannot be examined now, or is of another version"));
        };
        match peer_requests::decode_step_reply(&bytes) {
            Some(StepReply::Done(pb::Seen { kind: Some(kind) })) => Ok(kind),
            Some(StepReply::Failed(why)) => {
                Err(StepError::Storage(format!("node {}: {why}", self.node.0)))
            }
            Some(StepReply::Done(pb::Seen { kind: None })) | None => {
                Err(no_reply("is of another version"))
            }
        }
    }
}

/// Delay after which a change was seen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VisibilityDelay {
    /// The first check already showed the change.
    None,
    After(Duration),
    /// The change was not seen within this time.
    Exceeded(Duration),
}

/// One side of an examination, with a method for each kind of result.
#[derive(Clone, Copy)]
pub struct TestSide<'a>(pub &'a dyn StepExecutor);

impl TestSide<'_> {
    /// Carries out a step that can only succeed.
    pub async fn run(&self, action: Action) -> Result<(), StepError> {
        match self.0.execute(action).await? {
            Kind::Done(_) | Kind::Found(_) => Ok(()),
            other => Err(StepError::Storage(format!("unexpected answer {other:?}"))),
        }
    }

    /// Carries out a step that creates a file. Returns the file's key, or none if the name was
    /// taken.
    pub async fn try_create(&self, action: Action) -> Result<Option<Vec<u8>>, StepError> {
        match self.0.execute(action).await? {
            Kind::Found(found) => Ok(Some(found.key)),
            Kind::Taken(_) => Ok(None),
            other => Err(StepError::Storage(format!("unexpected answer {other:?}"))),
        }
    }

    /// Carries out a step that may fail because something is taken. Returns whether it succeeded.
    pub async fn try_run(&self, action: Action) -> Result<bool, StepError> {
        match self.0.execute(action).await? {
            Kind::Done(_) => Ok(true),
            Kind::Taken(_) => Ok(false),
            other => Err(StepError::Storage(format!("unexpected answer {other:?}"))),
        }
    }

    /// Carries out a step and returns its result as it is.
    pub async fn observe(&self, action: Action) -> Result<Kind, StepError> {
        self.0.execute(action).await
    }

    /// Repeats a step until its result is `is_expected`, and returns how long that took.
    pub async fn poll_until(
        &self,
        action: Action,
        is_expected: impl Fn(&Kind) -> bool + Send + Sync,
    ) -> Result<VisibilityDelay, StepError> {
        self.poll_until_with_timeout(LATE_CHANGE_TIMEOUT, action, is_expected).await
    }

    /// Like [`TestSide::poll_until`], but gives up only after `timeout`.
    pub async fn poll_until_with_timeout(
        &self,
        timeout: Duration,
        action: Action,
        is_expected: impl Fn(&Kind) -> bool + Send + Sync,
    ) -> Result<VisibilityDelay, StepError> {
        let started_at = Instant::now();
        if is_expected(&self.0.execute(action.clone()).await?) {
            return Ok(VisibilityDelay::None);
        }
        loop {
            sleep(POLL_INTERVAL).await;
            let is_visible = is_expected(&self.0.execute(action.clone()).await?);
            let elapsed = started_at.elapsed();
            if is_visible {
                return Ok(VisibilityDelay::After(elapsed));
            }
            if elapsed >= timeout {
                return Ok(VisibilityDelay::Exceeded(elapsed));
            }
        }
    }
}

/// Constructors for the steps.
pub mod steps {
    use super::{Action, pb};

    fn named(name: &str) -> pb::Named {
        pb::Named { name: name.to_owned() }
    }

    pub fn create(name: &str) -> Action {
        Action::Make(named(name))
    }

    pub fn lookup(name: &str) -> Action {
        Action::Look(named(name))
    }

    pub fn list() -> Action {
        Action::List(pb::List {})
    }

    pub fn open(name: &str) -> Action {
        Action::Hold(named(name))
    }

    pub fn stat(name: &str) -> Action {
        Action::Stat(named(name))
    }

    /// Whether a write is synced before the step ends.
    #[derive(Clone, Copy, PartialEq, Eq)]
    pub enum WriteMode {
        Stable,
        Unstable,
    }

    pub fn write(name: &str, offset: u64, data: &[u8], mode: WriteMode) -> Action {
        let stable = mode == WriteMode::Stable;
        Action::Write(pb::Write { name: name.to_owned(), offset, data: data.to_vec(), stable })
    }

    pub fn read(name: &str, offset: u64, length: usize) -> Action {
        Action::Read(pb::Read { name: name.to_owned(), offset, length: length as u32 })
    }

    pub fn resize(name: &str, length: u64) -> Action {
        Action::Resize(pb::Resize { name: name.to_owned(), length })
    }

    pub fn append(name: &str, offset: u64, data: &[u8]) -> Action {
        Action::Append(pb::Append { name: name.to_owned(), offset, data: data.to_vec() })
    }

    pub fn rename(name: &str, to: &str) -> Action {
        Action::Rename(pb::Rename { name: name.to_owned(), to: to.to_owned(), replace: false })
    }

    pub fn rename_replacing(name: &str, to: &str) -> Action {
        Action::Rename(pb::Rename { name: name.to_owned(), to: to.to_owned(), replace: true })
    }

    pub fn remove(name: &str) -> Action {
        Action::Remove(named(name))
    }

    pub fn set_attribute(name: &str, attribute: &str, value: &[u8]) -> Action {
        let name = name.to_owned();
        let attribute = attribute.to_owned();
        Action::SetAttribute(pb::SetAttribute { name, attribute, value: value.to_vec() })
    }

    pub fn attribute(name: &str, attribute: &str) -> Action {
        Action::Attribute(pb::Attribute { name: name.to_owned(), attribute: attribute.to_owned() })
    }

    pub fn create_with_marker(name: &str, marker: u128) -> Action {
        Action::Produce(marked(name, marker))
    }

    pub fn find_marker(name: &str) -> Action {
        Action::Mark(named(name))
    }

    pub fn clear_marker(name: &str, marker: u128) -> Action {
        Action::ClearMark(marked(name, marker))
    }

    pub fn watch(name: &str, times: u32) -> Action {
        Action::Watch(pb::Watch { name: name.to_owned(), times })
    }

    pub fn lock(name: &str) -> Action {
        Action::Lock(named(name))
    }

    pub fn unlock(name: &str) -> Action {
        Action::Unlock(named(name))
    }

    pub fn inspect_mount() -> Action {
        Action::InspectMount(pb::InspectMount {})
    }

    pub fn enter() -> Action {
        Action::Enter(pb::Enter {})
    }

    pub fn leave() -> Action {
        Action::Leave(pb::Leave {})
    }

    fn marked(name: &str, marker: u128) -> pb::Marked {
        pb::Marked { name: name.to_owned(), mark: marker.to_be_bytes().to_vec() }
    }
}

//! Lets a node carry out steps of an examination. This node and others are asked in the same way.

use std::time::Duration;

use async_trait::async_trait;
use holdfast_proto::pb::doctor as pb;
use holdfast_proto::pb::doctor::seen::Kind;
use holdfast_proto::pb::doctor::step::Action;
use holdfast_proto::types::NodeId;
use tokio::time::{Instant, sleep};

use super::super::answering::{self, Seat};
use crate::ports::{Cluster, PeerReply, PeerRequest};

/// A step waits for the storage as long as that takes. This is the longest timeout that a request can have.
const STEP_TIMEOUT: Duration = Duration::from_millis(u32::MAX as u64);
/// How often a node is pinged while its step takes long, and how long it has to reply.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a missing change is waited for, to measure its delay.
const LATE_CHANGE_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 1000 });
/// How long a lock is waited for. FUSE releases one some time after `close`, and other directories share its file.
pub const LOCK_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 30_000 });
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why a step was not carried out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Trouble {
    /// The node did not answer, or cannot carry out steps: this reveals nothing about the storage.
    Silent(String),
    /// The storage has refused the step.
    Storage(String),
}

/// Carries out the steps of one side of an examination.
#[async_trait]
pub trait Hand: Send + Sync {
    /// Carries out one step.
    async fn take(&self, action: Action) -> Result<Kind, Trouble>;
}

/// A side whose steps a node of the cluster carries out.
pub struct NodeHand<'a> {
    pub cluster: &'a dyn Cluster,
    pub node: NodeId,
    pub seat: Seat,
}

impl NodeHand<'_> {
    /// Returns once the node does not reply to a request that needs no storage.
    async fn until_silent(&self) {
        loop {
            sleep(PING_INTERVAL).await;
            let ping = PeerRequest::Examine(answering::read_clocks());
            if self.cluster.ask(self.node, ping, PING_INTERVAL).await.is_err() {
                return;
            }
        }
    }
}

#[async_trait]
impl Hand for NodeHand<'_> {
    async fn take(&self, action: Action) -> Result<Kind, Trouble> {
        let silent = |what: &str| Trouble::Silent(format!("node {} {what}", self.node.0));
        let question = PeerRequest::Examine(answering::take_step(self.seat, action));
        let answer = tokio::select! {
            biased;
            answer = self.cluster.ask(self.node, question, STEP_TIMEOUT) => answer.ok(),
            () = self.until_silent() => None,
        };
        let Some(answer) = answer else { return Err(silent("does not answer")) };
        let PeerReply::Examined(bytes) = answer else {
            return Err(silent("cannot be examined now, or is of another version"));
        };
        match answering::step_answer(&bytes) {
            Some(Ok(pb::Seen { kind: Some(kind) })) => Ok(kind),
            Some(Err(why)) => Err(Trouble::Storage(format!("node {}: {why}", self.node.0))),
            Some(Ok(pb::Seen { kind: None })) | None => Err(silent("is of another version")),
        }
    }
}

/// Delay after which a change was seen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lag {
    /// The first look already showed the change.
    None,
    After(Duration),
    /// The change was not seen within this time.
    Longer(Duration),
}

/// One side of an examination, with a method for each kind of result.
#[derive(Clone, Copy)]
pub struct Side<'a>(pub &'a dyn Hand);

impl Side<'_> {
    /// Carries out a step that can only succeed.
    pub async fn does(&self, action: Action) -> Result<(), Trouble> {
        match self.0.take(action).await? {
            Kind::Done(_) | Kind::Found(_) => Ok(()),
            other => Err(Trouble::Storage(format!("unexpected answer {other:?}"))),
        }
    }

    /// Carries out a step that creates a file. Returns the file's key, or none if the name was
    /// taken.
    pub async fn makes(&self, action: Action) -> Result<Option<Vec<u8>>, Trouble> {
        match self.0.take(action).await? {
            Kind::Found(found) => Ok(Some(found.key)),
            Kind::Taken(_) => Ok(None),
            other => Err(Trouble::Storage(format!("unexpected answer {other:?}"))),
        }
    }

    /// Carries out a step that may fail because something is taken. Returns whether it succeeded.
    pub async fn succeeds(&self, action: Action) -> Result<bool, Trouble> {
        match self.0.take(action).await? {
            Kind::Done(_) => Ok(true),
            Kind::Taken(_) => Ok(false),
            other => Err(Trouble::Storage(format!("unexpected answer {other:?}"))),
        }
    }

    /// Carries out a step and returns its result as it is.
    pub async fn sees(&self, action: Action) -> Result<Kind, Trouble> {
        self.0.take(action).await
    }

    /// Repeats a step until its result is `right`, and returns how long that took.
    pub async fn comes_to_see(
        &self,
        action: Action,
        right: impl Fn(&Kind) -> bool + Send + Sync,
    ) -> Result<Lag, Trouble> {
        self.comes_to_see_within(LATE_CHANGE_TIMEOUT, action, right).await
    }

    /// Like [`Side::comes_to_see`], but gives up only after `timeout`.
    pub async fn comes_to_see_within(
        &self,
        timeout: Duration,
        action: Action,
        right: impl Fn(&Kind) -> bool + Send + Sync,
    ) -> Result<Lag, Trouble> {
        let begun = Instant::now();
        if right(&self.0.take(action.clone()).await?) {
            return Ok(Lag::None);
        }
        loop {
            sleep(POLL_INTERVAL).await;
            let seen = right(&self.0.take(action.clone()).await?);
            let passed = begun.elapsed();
            if seen {
                return Ok(Lag::After(passed));
            }
            if passed >= timeout {
                return Ok(Lag::Longer(passed));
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

    pub fn make(name: &str) -> Action {
        Action::Make(named(name))
    }

    pub fn look(name: &str) -> Action {
        Action::Look(named(name))
    }

    pub fn list() -> Action {
        Action::List(pb::List {})
    }

    pub fn hold(name: &str) -> Action {
        Action::Hold(named(name))
    }

    pub fn stat(name: &str) -> Action {
        Action::Stat(named(name))
    }

    pub fn write(name: &str, offset: u64, data: &[u8], stable: bool) -> Action {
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

    pub fn rename(name: &str, to: &str, replace: bool) -> Action {
        Action::Rename(pb::Rename { name: name.to_owned(), to: to.to_owned(), replace })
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

    pub fn produce(name: &str, mark: u128) -> Action {
        Action::Produce(marked(name, mark))
    }

    pub fn mark(name: &str) -> Action {
        Action::Mark(named(name))
    }

    pub fn clear_mark(name: &str, mark: u128) -> Action {
        Action::ClearMark(marked(name, mark))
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

    fn marked(name: &str, mark: u128) -> pb::Marked {
        pb::Marked { name: name.to_owned(), mark: mark.to_be_bytes().to_vec() }
    }
}

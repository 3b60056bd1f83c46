//! A client: its connection to a node, its handles, and its recovery after a failure.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::{Exchange, NoAnswer, Patience};
use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::sometimes;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{EchoRequest, Request, Response};
use holdfast_proto::types::{ClientGuid, SessionId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::handle::Handle;
use super::leases::Leases;
use super::logon::{Link, Logon};
use super::{SMB_PORT, STRANGER, Surroundings, USER, guid, random_of};
use crate::event::{ClientEvent, ClientId, HandleId};
use crate::plan::Role;
use crate::world::address::node_ip;
use holdfast_proto::msg::Envelope;

/// Pause before a request is repeated that the server could not serve at that moment.
const RETRY_PAUSE: Duration = Duration::from_millis(60);
/// Runs whose faulty phase is no longer than this are short ones.
const SHORT: Duration = Duration::from_secs(60);
/// Pause between two attempts to reach any node.
const RECONNECT_PAUSE: Duration = Duration::from_millis(40);

/// A client of the simulation.
pub struct Client {
    pub(super) id: ClientId,
    pub(super) client_guid: ClientGuid,
    pub(super) around: Arc<Surroundings>,
    pub(super) random: SimRandom,
    /// Random numbers for behaviour that was added later. Older behaviour keeps its numbers, and recorded seeds
    /// keep their runs.
    pub(super) later: SimRandom,
    pub(super) link: Option<Link>,
    /// The last session that the server created for this client, sent as PreviousSessionId.
    pub(super) previous: SessionId,
    /// ChannelSequence. It rises with every lost connection.
    pub(super) channel_sequence: u16,
    pub(super) handles: BTreeMap<HandleId, Handle>,
    pub(super) leases: Arc<Mutex<Leases>>,
    /// The node to try first.
    pub(super) favourite: u64,
    /// Current step of the client, reported if the run does not continue.
    pub(super) step: Arc<Mutex<String>>,
    pub(super) names: u64,
}

impl Client {
    pub fn new(id: ClientId, around: Arc<Surroundings>, step: Arc<Mutex<String>>) -> Client {
        let mut random = random_of(around.plan.seed, id);
        let later = random_of(around.plan.seed ^ 0x1a7e, id);
        let client_guid = guid(&mut random);
        let leases = Leases::new(around.plan.is_linux(id.0), around.plan.extras.restless);
        let favourite = 1 + random.below(around.plan.nodes);
        Client {
            id,
            client_guid,
            around,
            random,
            later,
            link: None,
            previous: SessionId(0),
            channel_sequence: 0,
            handles: BTreeMap::new(),
            leases: Arc::new(Mutex::new(leases)),
            favourite,
            step,
            names: 0,
        }
    }

    pub(super) fn tell(&self, event: ClientEvent) {
        self.around.recorder.client(self.id, event);
    }

    pub(super) fn at(&self, step: &str) {
        *self.step.lock() = step.to_owned();
    }

    /// Waits for a while, and longer in runs of several minutes.
    pub(super) async fn think(&self, time: Duration) {
        self.at("thinking");
        let plan = &self.around.plan;
        let factor = if plan.faulty > SHORT { plan.workload.unhurried } else { 1 };
        if !plan.extras.crowds {
            return sleep(time * factor).await;
        }
        // A crowd on a file ends the pause at once.
        let _ = timeout(time * factor, self.around.crowd_came.notified()).await;
    }

    pub(super) fn patience(&self) -> Patience {
        let plan = &self.around.plan;
        Patience {
            answer: plan.workload.patience,
            pending: Duration::from_millis(plan.timers.contender_wait_millis)
                + plan.workload.patience,
            cancel: false,
        }
    }

    /// Closes the connection without LOGOFF. The cache is emptied, and all handles must be reclaimed.
    pub(super) fn drop_link(&mut self) {
        if let Some(link) = self.link.take() {
            link.connection.close();
            self.channel_sequence = self.channel_sequence.wrapping_add(1);
        }
        self.leases.lock().purge();
        for handle in self.handles.values_mut() {
            handle.attached = false;
        }
        self.around.linked(self.id, 0, None);
    }

    /// Leaves the node like a host that fails. In some runs not even the connection is closed.
    pub(super) fn vanish(&mut self) {
        if self.around.plan.extras.half_open
            && self.later.percent(60)
            && let Some(link) = &self.link
        {
            sometimes!("connection_stays_half_open");
            link.connection.abandon();
        }
        self.drop_link();
    }

    pub(super) fn node(&self) -> u64 {
        self.link.as_ref().map_or(0, |link| link.node)
    }

    /// Makes sure that there is a connection to some node, however long that takes, and that all handles are
    /// reclaimed.
    pub(super) async fn ensure_link(&mut self) {
        loop {
            if self.link.as_ref().is_some_and(|link| link.connection.is_closed()) {
                self.drop_link();
                // The node may be gone. Another one is tried first.
                self.favourite = self.favourite % self.around.plan.nodes + 1;
            }
            if self.link.is_some() {
                if self.reclaim_all().await.is_ok() {
                    return;
                }
                self.drop_link();
                continue;
            }
            self.at("connecting");
            self.connect().await;
            if self.link.is_none() {
                let jitter = self.random.below(RECONNECT_PAUSE.as_millis() as u64);
                sleep(RECONNECT_PAUSE + Duration::from_millis(jitter)).await;
                self.favourite = self.favourite % self.around.plan.nodes + 1;
            }
        }
    }

    async fn connect(&mut self) {
        let node = self.favourite;
        let address = SocketAddr::new(node_ip(node), SMB_PORT);
        let mut made = SessionId(0);
        let logon = Logon {
            client: self.id,
            client_guid: self.client_guid,
            recorder: &self.around.recorder,
            leases: &self.leases,
            previous: self.previous,
            binds: None,
            share: super::share_of(self.around.volume_of(self.id)),
            user: match self.around.plan.role_of(self.id.0) {
                Some(Role::Steals) => STRANGER,
                _ => USER,
            },
            torn: self.around.plan.extras.torn_frames.then(|| self.later.next_u64()),
            limit: self.around.plan.workload.patience,
        };
        let linked = logon.run(node, address, &mut self.random, &mut made).await;
        let previous = self.previous;
        if made != SessionId(0) {
            self.previous = made;
        }
        if let Ok(link) = linked {
            self.tell(ClientEvent::LoggedOn { previous });
            link.connection.count_as(self.channel_sequence);
            self.around.linked(self.id, node, Some(link.connection.clone()));
            self.link = Some(link);
        }
    }

    /// Sends one request over the present connection.
    pub(super) async fn ask(
        &mut self,
        request: impl Into<Request>,
        replay: bool,
        patience: Patience,
    ) -> Result<(NtStatus, Response), NoAnswer> {
        let Some(link) = &self.link else { return Err(NoAnswer) };
        let envelope = Envelope {
            session: link.session,
            tree: link.tree,
            channel_sequence: self.channel_sequence,
            replay,
        };
        let connection = link.connection.clone();
        let answer = connection.ask(&request.into(), envelope, patience).await;
        let lost = match &answer {
            Err(_) => true,
            Ok((status, _)) => status.is_session_gone(),
        };
        if lost {
            self.drop_link();
            self.favourite = self.favourite % self.around.plan.nodes + 1;
            return Err(NoAnswer);
        }
        answer
    }

    /// Sends an ECHO. If it succeeds, everything that the server sent before it has been processed.
    pub(super) async fn echo(&mut self) -> bool {
        matches!(self.ask(EchoRequest, false, self.patience()).await, Ok((NtStatus::SUCCESS, _)))
    }

    pub(super) async fn pause_before_retry(&mut self) {
        let jitter = self.random.below(RETRY_PAUSE.as_millis() as u64);
        sleep(RETRY_PAUSE + Duration::from_millis(jitter)).await;
    }

    /// True while an operation begun at `begun` is worth repeating.
    pub(super) fn goes_on(&self, begun: Instant) -> bool {
        let longest = Duration::from_millis(self.around.plan.timers.contender_wait_millis)
            + self.around.plan.workload.patience * 6;
        begun.elapsed() < longest
    }

    /// Removes a handle that is closed or gone.
    pub(super) fn forget(&mut self, id: HandleId) {
        if let Some(handle) = self.handles.remove(&id)
            && let Some(key) = handle.lease
            && self.handles.values().all(|it| it.lease != Some(key) || it.file_id.is_none())
        {
            let mut leases = self.leases.lock();
            leases.forget(key);
            if self.handles.values().any(|it| it.lease == Some(key)) {
                // A CREATE that is under way gets a new lease under the old key.
                leases.expect_again(key);
            }
            drop(leases);
            self.tell(ClientEvent::LeaseGone { key });
        }
    }

    /// Handles the server's answer that a handle does not exist.
    pub(super) fn lost(&mut self, id: HandleId, answer: NtStatus) {
        if let Some(handle) = self.handles.get(&id) {
            // If the response to a CLOSE was lost, the missing handle is no violation.
            if !handle.closing && handle.file_id.is_some() {
                let confirmed = handle.confirmed;
                self.tell(ClientEvent::Lost { handle: id, confirmed, answer: answer.to_string() });
            }
        }
        self.forget(id);
    }

    /// Records that a request on the handle was answered. The request was sent at `sent`.
    pub(super) fn confirm(&mut self, id: HandleId, sent: crate::event::At) {
        if let Some(handle) = self.handles.get_mut(&id) {
            handle.confirmed = sent;
        }
        self.tell(ClientEvent::Confirmed { handle: id, sent });
    }
}

//! A client: its connection to a node, its handles, and its recovery after a failure.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::{NoResponse, ResponseTimeouts, SmbConnection};
use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::sometimes;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{EchoRequest, Request, Response};
use holdfast_proto::types::{ClientGuid, SessionId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::handle::ClientHandle;
use super::leases::LeaseCache;
use super::logon::{ClientSession, SimLogon};
use super::{ClientContext, OTHER_USER, SMB_PORT, USER, client_random, random_guid};
use crate::event::{ClientEvent, SimClientId, SimHandleId};
use crate::plan::ClientRole;
use crate::random_stream::RandomStream;
use crate::world::address::node_ip;
use holdfast_proto::msg::Envelope;

/// Pause before a request is repeated that the server could not serve at that moment.
const RETRY_PAUSE: Duration = Duration::from_millis(60);
/// Runs whose fault phase is no longer than this are short ones.
const SHORT_RUN_MAX: Duration = Duration::from_secs(60);
/// Pause between two attempts to reach any node.
const RECONNECT_PAUSE: Duration = Duration::from_millis(40);

/// A client of the simulation.
pub struct SimClient {
    pub(super) id: SimClientId,
    pub(super) client_guid: ClientGuid,
    pub(super) context: Arc<ClientContext>,
    pub(super) random: SimRandom,
    /// A second stream of random numbers, for optional behaviour. Drawing from it leaves `random` unchanged, so that
    /// recorded seeds keep their runs.
    pub(super) extra_random: SimRandom,
    pub(super) session: Option<ClientSession>,
    /// The last session that the server created for this client, sent as PreviousSessionId.
    pub(super) previous_session: SessionId,
    /// ChannelSequence. It rises with every lost connection.
    pub(super) channel_sequence: u16,
    pub(super) handles: BTreeMap<SimHandleId, ClientHandle>,
    pub(super) leases: Arc<Mutex<LeaseCache>>,
    /// The node to try first.
    pub(super) preferred_node: u64,
    /// Current step of the client, reported if the run does not continue.
    pub(super) activity: Arc<Mutex<String>>,
    pub(super) name_counter: u64,
}

impl SimClient {
    pub fn new(
        id: SimClientId,
        context: Arc<ClientContext>,
        activity: Arc<Mutex<String>>,
    ) -> SimClient {
        let mut random = client_random(context.plan.seed, id);
        let extra_random =
            client_random(RandomStream::ClientOptions.derive_seed(context.plan.seed), id);
        let client_guid = random_guid(&mut random);
        let leases =
            LeaseCache::new(context.plan.is_linux(id.0), context.plan.options.aggressive_clients);
        let preferred_node = 1 + random.below(context.plan.nodes);
        SimClient {
            id,
            client_guid,
            context,
            random,
            extra_random,
            session: None,
            previous_session: SessionId(0),
            channel_sequence: 0,
            handles: BTreeMap::new(),
            leases: Arc::new(Mutex::new(leases)),
            preferred_node,
            activity,
            name_counter: 0,
        }
    }

    pub(super) fn record(&self, event: ClientEvent) {
        self.context.recorder.record_client_event(self.id, event);
    }

    pub(super) fn set_activity(&self, activity: &str) {
        *self.activity.lock() = activity.to_owned();
    }

    /// Waits for a while, and longer in runs of several minutes.
    pub(super) async fn think(&self, time: Duration) {
        self.set_activity("thinking");
        let plan = &self.context.plan;
        let factor =
            if plan.fault_phase > SHORT_RUN_MAX { plan.workload.long_run_slowdown } else { 1 };
        if !plan.options.hot_files {
            return sleep(time * factor).await;
        }
        // The pause ends at once when a file becomes hot, that is, when all clients start to use it.
        let _ = timeout(time * factor, self.context.hot_file_chosen.notified()).await;
    }

    pub(super) fn timeouts(&self) -> ResponseTimeouts {
        let plan = &self.context.plan;
        ResponseTimeouts {
            response: plan.workload.response_timeout,
            after_interim: Duration::from_millis(plan.timers.contender_wait_millis)
                + plan.workload.response_timeout,
            cancel_on_timeout: false,
        }
    }

    /// Closes the connection without LOGOFF. The cache is emptied, and all handles must be reclaimed.
    pub(super) fn drop_connection(&mut self) {
        if let Some(session) = self.session.take() {
            session.connection.close();
            self.channel_sequence = self.channel_sequence.wrapping_add(1);
        }
        self.leases.lock().purge();
        for handle in self.handles.values_mut() {
            handle.is_attached = false;
        }
        self.context.set_connection(self.id, 0, None);
    }

    /// Leaves the node like a host that fails. In some runs not even the connection is closed.
    pub(super) fn leave_abruptly(&mut self) {
        if self.context.plan.options.half_open
            && self.extra_random.percent(60)
            && let Some(session) = &self.session
        {
            sometimes!("connection_stays_half_open");
            session.connection.leave_half_open();
        }
        self.drop_connection();
    }

    pub(super) fn current_node(&self) -> u64 {
        self.session.as_ref().map_or(0, |session| session.node)
    }

    /// Makes sure that there is a connection to some node, however long that takes, and that all handles are
    /// reclaimed.
    pub(super) async fn ensure_connected(&mut self) {
        loop {
            if self.session.as_ref().is_some_and(|session| session.connection.is_closed()) {
                self.drop_connection();
                // The node may be gone. Another one is tried first.
                self.preferred_node = self.preferred_node % self.context.plan.nodes + 1;
            }
            if self.session.is_some() {
                if self.reclaim_all().await.is_ok() {
                    return;
                }
                self.drop_connection();
                continue;
            }
            self.set_activity("connecting");
            self.connect().await;
            if self.session.is_none() {
                let jitter = self.random.below(RECONNECT_PAUSE.as_millis() as u64);
                sleep(RECONNECT_PAUSE + Duration::from_millis(jitter)).await;
                self.preferred_node = self.preferred_node % self.context.plan.nodes + 1;
            }
        }
    }

    async fn connect(&mut self) {
        let node = self.preferred_node;
        let address = SocketAddr::new(node_ip(node), SMB_PORT);
        let mut created_session = SessionId(0);
        let logon = SimLogon {
            client: self.id,
            client_guid: self.client_guid,
            recorder: &self.context.recorder,
            leases: &self.leases,
            previous_session: self.previous_session,
            bind_to: None,
            share: super::share_of(self.context.volume_of(self.id)),
            user: match self.context.plan.role_of(self.id.0) {
                Some(ClientRole::ForeignReclaimer) => OTHER_USER,
                _ => USER,
            },
            segment_seed: self
                .context
                .plan
                .options
                .torn_frames
                .then(|| self.extra_random.next_u64()),
            timeout: self.context.plan.workload.response_timeout,
        };
        let result = logon.run(node, address, &mut self.random, &mut created_session).await;
        let previous = self.previous_session;
        if created_session != SessionId(0) {
            self.previous_session = created_session;
        }
        if let Ok(session) = result {
            self.record(ClientEvent::LoggedOn { previous });
            session.connection.set_channel_sequence(self.channel_sequence);
            self.context.set_connection(self.id, node, Some(session.connection.clone()));
            self.session = Some(session);
        }
    }

    /// Sends a request for the first time, over the current connection.
    pub(super) async fn request(
        &mut self,
        request: impl Into<Request>,
        timeouts: ResponseTimeouts,
    ) -> Result<(NtStatus, Response), NoResponse> {
        self.request_or_replay(request, false, timeouts).await
    }

    /// Sends a request over the current connection, with SMB2_FLAGS_REPLAY_OPERATION if `replay`. Drops the
    /// connection if no response arrives or the session is gone.
    pub(super) async fn request_or_replay(
        &mut self,
        request: impl Into<Request>,
        replay: bool,
        timeouts: ResponseTimeouts,
    ) -> Result<(NtStatus, Response), NoResponse> {
        let Some(session) = &self.session else { return Err(NoResponse) };
        let envelope = Envelope {
            session: session.session,
            tree: session.tree,
            channel_sequence: self.channel_sequence,
            replay,
        };
        let connection = session.connection.clone();
        let response = connection.request(&request.into(), envelope, timeouts).await;
        let is_session_lost = match &response {
            Err(_) => true,
            Ok((status, _)) => status.is_session_gone(),
        };
        if is_session_lost {
            self.drop_connection();
            self.preferred_node = self.preferred_node % self.context.plan.nodes + 1;
            return Err(NoResponse);
        }
        response
    }

    /// Sends an ECHO. If it succeeds, everything that the server sent before it has been processed.
    pub(super) async fn echo(&mut self) -> bool {
        matches!(self.request(EchoRequest, self.timeouts()).await, Ok((NtStatus::SUCCESS, _)))
    }

    pub(super) async fn pause_before_retry(&mut self) {
        let jitter = self.random.below(RETRY_PAUSE.as_millis() as u64);
        sleep(RETRY_PAUSE + Duration::from_millis(jitter)).await;
    }

    /// True while an operation begun at `started_at` is worth repeating.
    pub(super) fn may_retry(&self, started_at: Instant) -> bool {
        let retry_limit = Duration::from_millis(self.context.plan.timers.contender_wait_millis)
            + self.context.plan.workload.response_timeout * 6;
        started_at.elapsed() < retry_limit
    }

    /// Removes a handle that is closed or gone.
    pub(super) fn forget_handle(&mut self, id: SimHandleId) {
        if let Some(handle) = self.handles.remove(&id)
            && let Some(key) = handle.lease
            && self.handles.values().all(|it| it.lease != Some(key) || it.file_id.is_none())
        {
            let mut leases = self.leases.lock();
            leases.forget(key);
            if self.handles.values().any(|it| it.lease == Some(key)) {
                // A CREATE that is in flight gets a new lease under the old key.
                leases.expect_replayed_grant(key);
            }
            drop(leases);
            self.record(ClientEvent::LeaseGone { key });
        }
    }

    /// Handles a response that says that the handle does not exist.
    pub(super) fn on_handle_lost(&mut self, id: SimHandleId, status: NtStatus) {
        if let Some(handle) = self.handles.get(&id) {
            // If the response to a CLOSE was lost, the missing handle is no violation.
            if !handle.is_closing && handle.file_id.is_some() {
                let confirmed = handle.confirmed_at;
                self.record(ClientEvent::HandleLost {
                    handle: id,
                    confirmed,
                    response: status.to_string(),
                });
            }
        }
        self.forget_handle(id);
    }

    /// Records that a request on the handle was answered. The request was sent at `sent`.
    pub(super) fn confirm_handle(&mut self, id: SimHandleId, sent: crate::event::SimTime) {
        if let Some(handle) = self.handles.get_mut(&id) {
            handle.confirmed_at = sent;
        }
        self.record(ClientEvent::HandleConfirmed { handle: id, sent });
    }
}

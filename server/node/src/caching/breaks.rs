//! Break notifications of leases and oplocks on their way to clients ([MS-SMB2] 3.3.4.6, 3.3.4.7).
//!
//! The replicated state keeps each notification until it is acknowledged; this module only sends it. The notifications of a lease
//! take turns in the order of the log, and each waits for the responses that grant the lease. An operation that needs the break can
//! wait until the notification was sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::command::{Command, LeaseInstance, LeaseName, NodeIncarnation, OpenRef};
use holdfast_cluster::effect::BreakNotification;
use holdfast_cluster::gap::{self, Gap};
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{ClusterState, LeaseId, level_of_state};
use holdfast_proto::Opcode;
use holdfast_proto::frame::direct_tcp::PREFIX_SIZE;
use holdfast_proto::header::{Header, HeaderFlags, UNSOLICITED};
use holdfast_proto::msg::Response;
use holdfast_proto::msg::oplock_break::{
    LeaseBreakFlags, LeaseBreakNotification, OplockBreak, OplockBreakResponse,
};
use holdfast_proto::types::{ClientGuid, FileId, LeaseKey, LeaseState, SessionId};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tracing::debug;

use crate::Node;
use crate::connection::Connection;
use crate::framing::{OutgoingProtection, OutgoingResponse, encode_frames};
use crate::limits;
use crate::request::submit::submit_until_decided;
use crate::session::{LocalOpen, Session, awaits_reclaim};

/// If a connection is still open this long after a write, the data has arrived: TCP would have
/// closed the connection otherwise.
const DELIVERY_TIMEOUT: Duration = limits::TCP_USER_TIMEOUT.saturating_add(Duration::from_secs(10));
/// The time in which an idle client acknowledges a break, and that is committed.
const PROMPT_ACKNOWLEDGEMENT: Duration = Duration::from_millis(5);
/// Maximum number of notifications whose arrival is watched at the same time.
const MONITORED_DELIVERIES_MAX: usize = 16_384;

/// Sends the break notifications of one node. Which client was notified is recorded in the
/// replicated state alone. A lasting record here could belong to an earlier lease of that name, or to a
/// closed connection.
pub struct BreakSender {
    /// Signalled when a notification may have become deliverable or needless, for a reason that the replicated state does not show.
    clients_changed: Notify,
    /// The queue of each lease that has notifications under way. The semaphore is fair, and has one permit.
    queues: Mutex<BTreeMap<LeaseId, Arc<Semaphore>>>,
    /// Limits the notifications that [`BreakSender::resend_if_connection_closes`] monitors.
    monitor_permits: Semaphore,
    /// Leases whose notification is between its sending and its record.
    unrecorded: Mutex<BTreeSet<LeaseId>>,
}

/// A notification that was written to a connection.
struct Delivery {
    connection: Arc<Connection>,
    instance: LeaseInstance,
    /// The open of an oplock, in the generation that was notified.
    oplock_open: Option<OpenRef>,
}

impl Default for BreakSender {
    fn default() -> BreakSender {
        BreakSender {
            clients_changed: Notify::new(),
            queues: Mutex::default(),
            monitor_permits: Semaphore::new(MONITORED_DELIVERIES_MAX),
            unrecorded: Mutex::default(),
        }
    }
}

impl BreakSender {
    /// Lets the breaks of an open's lease be sent. The response that gives the open out is queued, lost, or grants nothing that
    /// a break has to follow.
    pub fn allow_breaks(&self, open: &LocalOpen) {
        open.allows_breaks.store(true, Ordering::SeqCst);
        self.notify_client_change();
    }

    /// Called when a connection has got a session or has ended, and so changed the routes to its client.
    pub fn notify_client_change(&self) {
        self.clients_changed.notify_waiters();
    }

    /// Resolves at the next change of the replicated state or of a client. Must be created before the check that it follows.
    fn next_change<'a>(&'a self, node: &'a Node) -> impl Future<Output = ()> + 'a {
        let state_changed = node.cluster.state_changed().notified();
        let clients_changed = self.clients_changed.notified();
        async {
            tokio::select! {
                biased;
                () = state_changed => {}
                () = clients_changed => {}
            }
        }
    }

    /// Waits until `condition` holds, which may depend on the replicated state and on the connections of clients.
    async fn wait_until(&self, node: &Node, condition: impl Fn() -> bool) {
        loop {
            let changed = self.next_change(node);
            if condition() {
                return;
            }
            changed.await;
        }
    }

    /// Sends one notification in its turn and records that in the log, which starts the timer of its acknowledgement.
    pub async fn deliver(&self, node: &Arc<Node>, notification: BreakNotification) {
        let id = lease_of(&notification);
        let queue =
            Arc::clone(self.queues.lock().entry(id).or_insert_with(|| Arc::new(Semaphore::new(1))));
        let turn = queue.acquire().await;
        let delivery = self.send_when_possible(node, &notification).await;
        drop(turn);
        drop(queue);
        self.remove_queue_if_unused(id);
        if let Some(delivery) = delivery {
            self.resend_if_connection_closes(node, &notification, delivery).await;
        }
    }

    fn remove_queue_if_unused(&self, id: LeaseId) {
        let mut queues = self.queues.lock();
        if queues.get(&id).is_some_and(|queue| Arc::strong_count(queue) == 1) {
            queues.remove(&id);
        }
    }

    /// None if the notification is not due any more: the lease has changed, or another task or node has sent it.
    async fn send_when_possible(
        &self,
        node: &Arc<Node>,
        notification: &BreakNotification,
    ) -> Option<Delivery> {
        wait_for_grant_responses(node, notification).await;
        gap::pass(Gap::BreakToSocket).await;
        loop {
            let changed = self.next_change(node);
            let instance = instance_to_notify(node, notification)?;
            let oplock_open = open_of_oplock(node, notification);
            if !has_only_lost_opens(node, notification)
                && !awaits_reclaim(node, lease_of(notification))
                && let Some(connection) = self.send_and_record(node, notification, instance).await
            {
                return Some(Delivery { connection, instance, oplock_open });
            }
            // The log has a session of the client that is not, or no longer, served on a connection here. Or the lease may end
            // with lost sessions, or awaits its reclaim.
            changed.await;
        }
    }

    /// `None` if no connection has taken the notification.
    async fn send_and_record(
        &self,
        node: &Arc<Node>,
        notification: &BreakNotification,
        instance: LeaseInstance,
    ) -> Option<Arc<Connection>> {
        let routes = Some(routes(node, notification)).filter(|routes| !routes.is_empty())?;
        self.unrecorded.lock().insert(lease_of(notification));
        for open in reclaimed_opens(node, notification) {
            open.state.lock().is_notified_since_reclaim = true;
        }
        let connection = send_over(routes, notification).await;
        if connection.is_some() {
            if notification.ack_required {
                node.metrics.break_sent(notification.client_guid, notification.key);
            }
            if !self.is_acknowledged_promptly(node, notification, instance).await {
                record_sent(node, notification, instance).await;
            }
        }
        self.unrecorded.lock().remove(&lease_of(notification));
        connection
    }

    /// An open that breaks write caching waits for the acknowledgement, whose entry would queue behind the record of the sending.
    /// The record only starts a timer of many seconds, so it can wait a moment, and is then mostly needless.
    async fn is_acknowledged_promptly(
        &self,
        node: &Node,
        notification: &BreakNotification,
        instance: LeaseInstance,
    ) -> bool {
        let acknowledged =
            self.wait_until(node, || !is_unacknowledged(node, notification, instance));
        notification.current.contains(LeaseState::WRITE)
            && tokio::time::timeout(PROMPT_ACKNOWLEDGEMENT, acknowledged).await.is_ok()
    }

    /// Sends the notification again over another connection if its connection closes before TCP's
    /// timeout. It may not have arrived then. A client ignores a second copy.
    async fn resend_if_connection_closes(
        &self,
        node: &Node,
        notification: &BreakNotification,
        Delivery { mut connection, instance, oplock_open }: Delivery,
    ) {
        let Ok(_permit) = self.monitor_permits.try_acquire() else { return };
        while closes_early(&connection, || is_unacknowledged(node, notification, instance)).await {
            // A reclaim repeats the break itself, and an oplock has no epoch by which a client could recognize a further copy.
            if open_of_oplock(node, notification) != oplock_open {
                return;
            }
            sometimes!("break_lost_with_its_connection");
            let Some(other) = send(node, notification).await else { return };
            connection = other;
        }
    }

    /// Waits for the record of a notification that needs no acknowledgement, if its client may have it already. Until
    /// then the log upgrades no lease, although the client has dropped its cache.
    pub async fn wait_until_upgradable(&self, node: &Arc<Node>, id: LeaseId) {
        if !self.unrecorded.lock().contains(&id) {
            return;
        }
        let unsent =
            node.cluster.state().lease(id).and_then(|(_, lease)| *lease.unsent_notification);
        if let Some(notification) = unsent {
            sometimes!("create_waits_for_the_record_of_a_break");
            self.wait_until_sent(node, id.client_guid, id.key, notification.epoch).await;
        }
    }

    /// Waits until the log records that the notification of `epoch` was sent. Also returns when
    /// there is nothing left to send, or when the client has no connection to this node and was not handed over.
    pub async fn wait_until_sent(
        &self,
        node: &Arc<Node>,
        client_guid: ClientGuid,
        key: LeaseName,
        epoch: u16,
    ) {
        let id = LeaseId { client_guid, key };
        let own = node.cluster.incarnation();
        self.wait_until(node, || {
            is_recorded_as_sent(node, client_guid, key, epoch)
                || node.connections_of(client_guid).is_empty()
                    && node.cluster.state().moved_break_notifier(id, own).is_none()
        })
        .await;
    }

    /// True while a notification for the client is between its sending and its record.
    pub(crate) fn has_unrecorded(&self, client: ClientGuid) -> bool {
        self.unrecorded.lock().iter().any(|id| id.client_guid == client)
    }
}

/// True if every open of the lease is in a session of an incarnation that has ended. The log ends such sessions in steps, but a
/// client that logged on again during a partial fence already considers its session ended ([MS-SMB2] 3.3.5.5.3).
fn has_only_lost_opens(node: &Node, notification: &BreakNotification) -> bool {
    let state = node.cluster.state();
    let id = lease_of(notification);
    let file = state.lease(id).and_then(|(file, _)| state.file(file));
    state.has_lost_sessions()
        && file.is_some_and(|file| {
            file.lease_opens(id)
                .all(|open| open.bound_to().is_some_and(|(owner, _)| state.has_ended(owner)))
        })
}

fn lease_of(notification: &BreakNotification) -> LeaseId {
    LeaseId { client_guid: notification.client_guid, key: notification.key }
}

/// The open of an oplock break, in its present generation. None for a lease.
fn open_of_oplock(node: &Node, notification: &BreakNotification) -> Option<OpenRef> {
    let LeaseName::Oplock(open) = notification.key else { return None };
    Some(node.cluster.state().open(open)?.open_ref())
}

/// Writes the notification to the first connection that takes it.
async fn send(node: &Node, notification: &BreakNotification) -> Option<Arc<Connection>> {
    send_over(routes(node, notification), notification).await
}

async fn send_over(
    routes: Vec<(Arc<Connection>, Bytes)>,
    notification: &BreakNotification,
) -> Option<Arc<Connection>> {
    for (connection, message) in routes {
        if connection.send_unsolicited(message).await.is_ok() {
            debug!(client = %notification.client_guid, key = ?notification.key,
                new = ?notification.new, epoch = notification.epoch, "sent a lease break");
            return Some(connection);
        }
    }
    None
}

/// Waits until the connection closes or [`DELIVERY_TIMEOUT`] has passed. True if it closed early,
/// so that data may be lost, and `is_still_needed` still holds.
async fn closes_early(connection: &Connection, is_still_needed: impl Fn() -> bool) -> bool {
    for _ in 0..DELIVERY_TIMEOUT.as_secs() {
        if !is_still_needed() {
            return false;
        }
        if tokio::time::timeout(Duration::from_secs(1), connection.wait_closed()).await.is_ok() {
            return is_still_needed();
        }
    }
    false
}

/// True while the lease is as the notification left it: the client has not acknowledged it, and no
/// later notification has followed.
fn is_unacknowledged(
    node: &Node,
    notification: &BreakNotification,
    instance: LeaseInstance,
) -> bool {
    let state = node.cluster.state();
    let id = lease_of(notification);
    state.lease_instance(id, instance).is_some_and(|(_, lease)| {
        lease.epoch == notification.epoch && lease.breaking.is_some() == notification.ack_required
    })
}

/// True if the log records the notification of `epoch` as sent, or if it need not be sent any more.
fn is_recorded_as_sent(node: &Node, client_guid: ClientGuid, key: LeaseName, epoch: u16) -> bool {
    let state = node.cluster.state();
    let id = LeaseId { client_guid, key };
    let reachable =
        state.lease(id).filter(|_| state.is_lease_reachable(id) && !awaits_reclaim(node, id));
    reachable.is_none_or(|(_, lease)| lease.is_notification_sent(epoch))
}

/// The instance of the lease, if this node still has to send the notification. None if the lease was
/// acknowledged or changed, if the notification was sent since the client last connected, or if the
/// client has left this node.
///
/// The log does not show whether a copy was sent before or after an open was reclaimed, because its
/// record may be late. A client may ignore a copy from before, so it gets another one.
fn instance_to_notify(node: &Node, notification: &BreakNotification) -> Option<LeaseInstance> {
    let state = node.cluster.state();
    let id = lease_of(notification);
    let (_, lease) = state.lease(id)?;
    let is_sent = lease.breaking.is_some_and(|breaking| breaking.timer.is_some());
    let is_due = lease.pending_notification() == Some(notification)
        && (!is_sent || must_repeat(node, notification))
        && state.can_send_break(id, node.cluster.incarnation());
    is_due.then_some(lease.instance)
}

/// True if no notification has followed the reclaim of an open of the lease, and the break needs an acknowledgement. The
/// response to a reclaim has the result of any other break.
fn must_repeat(node: &Node, notification: &BreakNotification) -> bool {
    let is_notified = |open: &Arc<LocalOpen>| open.state.lock().is_notified_since_reclaim;
    notification.ack_required && !reclaimed_opens(node, notification).iter().all(is_notified)
}

/// The opens of the lease that were reclaimed through this node, and whose responses are queued.
fn reclaimed_opens(node: &Node, notification: &BreakNotification) -> Vec<Arc<LocalOpen>> {
    local_opens_of_lease(&node.cluster.state(), notification, node.cluster.incarnation())
        .into_iter()
        .filter(|(open, _)| open.generation > 1)
        .filter_map(|(open, session)| node.sessions.get(session)?.file_open(open))
        .filter(|open| open.response_queued.is_raised())
        .collect()
}

/// The connections over which the notification can be sent, each with its message. A lease break
/// uses any connection of the client, the oldest first. An oplock break uses that of its open's
/// session.
pub fn routes(node: &Node, notification: &BreakNotification) -> Vec<(Arc<Connection>, Bytes)> {
    match notification.key {
        LeaseName::Key(key) => {
            let message = lease_message(node, notification, key);
            let mut connections = node.connections_of(notification.client_guid);
            connections.retain(|connection| !connection.sessions().is_empty());
            connections.into_iter().map(|connection| (connection, message.clone())).collect()
        }
        LeaseName::Oplock(_) => {
            let opens = local_opens_of_lease(
                &node.cluster.state(),
                notification,
                node.cluster.incarnation(),
            );
            let route = |(open, session)| {
                let session = node.sessions.get(session)?;
                let local = session.file_open(open)?;
                Some((session.connection()?, oplock_message(notification, &session, &local)))
            };
            opens.into_iter().filter_map(route).collect()
        }
    }
}

/// Waits until the responses that granted the lease were queued, for all of its opens on this node. There is no deadline: a
/// client ignores the break of a lease that it does not have yet, and would then cache under the old state ([MS-SMB2]
/// 3.2.5.19.2). For an open that its session does not serve, this waits until the log has removed or released it.
pub async fn wait_for_grant_responses(node: &Arc<Node>, notification: &BreakNotification) {
    let incarnation = node.cluster.incarnation();
    let opens = local_opens_of_lease(&node.cluster.state(), notification, incarnation);
    for (open, id) in opens {
        let Some(session) = node.sessions.get(id) else { continue };
        let is_settled = |state: &ClusterState| {
            session.allows_breaks_of(open)
                || session.connection().is_none()
                || state.open_by_ref(open).is_none_or(|record| {
                    record.bound_to() != Some((incarnation, id))
                        || record.lease_id() != Some(lease_of(notification))
                })
        };
        node.break_sender.wait_until(node, || is_settled(&node.cluster.state())).await;
    }
}

/// The opens of the lease that this node serves, with their sessions.
fn local_opens_of_lease(
    state: &ClusterState,
    notification: &BreakNotification,
    incarnation: NodeIncarnation,
) -> Vec<(OpenRef, SessionId)> {
    let id = lease_of(notification);
    let Some((file, _)) = state.lease(id) else { return Vec::new() };
    let Some(file) = state.file(file) else { return Vec::new() };
    let bound = file.lease_opens(id).filter_map(|open| Some((open.open_ref(), open.bound_to()?)));
    bound.filter(|(_, (owner, _))| *owner == incarnation).map(|(open, (_, s))| (open, s)).collect()
}

/// Records in the log that the notification was sent. That starts the timer of its acknowledgement,
/// or removes a notification that needs none.
async fn record_sent(node: &Arc<Node>, notification: &BreakNotification, instance: LeaseInstance) {
    let command = Command::BreakSent {
        incarnation: node.cluster.incarnation(),
        client_guid: notification.client_guid,
        key: notification.key,
        instance,
        epoch: notification.epoch,
    };
    // Without a leader the timer starts late: the client then has more time than promised.
    submit_until_decided(node, command, "the record of a break that was sent").await;
}

/// Builds a Lease Break Notification ([MS-SMB2] 3.3.4.7). Only leases of version 2 have an epoch.
fn lease_message(node: &Node, notification: &BreakNotification, key: LeaseKey) -> Bytes {
    let id = lease_of(notification);
    let version = node.cluster.state().lease(id).map(|(_, lease)| lease.version);
    let mut flags = LeaseBreakFlags::NONE;
    if notification.ack_required {
        flags |= LeaseBreakFlags::ACK_REQUIRED;
    }
    let body = OplockBreakResponse::LeaseNotification(LeaseBreakNotification {
        new_epoch: if version == Some(1) { 0 } else { notification.epoch },
        flags,
        lease_key: key,
        current_lease_state: notification.current,
        new_lease_state: notification.new,
        ..LeaseBreakNotification::default()
    });
    // The message names no session whose keys could encrypt it.
    encode_unsolicited(SessionId(0), body, OutgoingProtection::Clear)
}

/// Builds an Oplock Break Notification ([MS-SMB2] 3.3.4.6), encrypted if the session or the share
/// demands it (3.3.4.1.4).
fn oplock_message(notification: &BreakNotification, session: &Session, open: &LocalOpen) -> Bytes {
    let security = &session.security;
    let must_encrypt =
        security.terms().encrypt_data || session.tree(open.tree).is_some_and(|tree| tree.encrypt());
    let protection = match must_encrypt && security.can_encrypt() {
        true => OutgoingProtection::Encrypted(security),
        false => OutgoingProtection::Clear,
    };
    let oplock_level = level_of_state(notification.new);
    let file_id = FileId { persistent: open.persistent_id(), volatile: open.volatile };
    let body = OplockBreakResponse::Oplock(OplockBreak { oplock_level, file_id });
    encode_unsolicited(session.id, body, protection)
}

/// Encodes an unsolicited message, without the transport prefix, which the connection adds.
fn encode_unsolicited(
    session: SessionId,
    body: OplockBreakResponse,
    protection: OutgoingProtection<'_>,
) -> Bytes {
    let mut header = Header::request(Opcode::OPLOCK_BREAK, UNSOLICITED);
    header.flags = HeaderFlags::SERVER_TO_REDIR;
    header.session_id = session;
    // The connection's window of message ids does not grow, so a client that used a credit from here would be disconnected.
    header.credits = 0;
    header.credit_charge = 0;
    let response = Response::OplockBreak(body);
    let frames = encode_frames(vec![OutgoingResponse { header, response, protection }]);
    let frame: Vec<u8> = frames.into_iter().flatten().flatten().collect();
    Bytes::from(frame).slice(PREFIX_SIZE..)
}

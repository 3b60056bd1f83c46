//! A connection's part in a handover: its reader pauses, its waiting requests are set aside, and its task gives the socket up.

use std::fmt;
use std::net::IpAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::state::WaitNumber;
use holdfast_host::sockets::ClientSocket;
use holdfast_proto::types::{FileId, SessionId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::{Connection, OutboundFrame};
use crate::framing::InboundRequest;

/// What a connection came through, and moves with.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Entrance {
    Address(IpAddr),
    /// A relay on the host of all nodes.
    Relay,
}

/// The bytes between a socket and the frames.
pub struct StreamBuffers {
    pub unread: Bytes,
    /// Responses that have passed the gate.
    pub unsent: Bytes,
}

/// What the task of a connection leaves when it is detached.
pub struct DetachedStream {
    pub socket: ClientSocket,
    pub buffers: StreamBuffers,
}

/// A request whose wait was withdrawn without a response, with those behind it in its frame. None of them has had an effect.
pub struct SuspendedCompound {
    pub requests: Vec<InboundRequest>,
    /// The session, tree connect and open that the first request has, or inherits.
    pub session: SessionId,
    pub tree: u32,
    pub file_id: Option<FileId>,
    pub uses_separate_frames: bool,
    /// The client has the interim response to the first request, with its credits.
    pub has_interim_response: bool,
    pub place: Option<WaitNumber>,
}

#[derive(Default)]
pub struct Transit {
    /// Not set for a connection that cannot move.
    entrance: OnceLock<Entrance>,
    is_leaving: AtomicBool,
    /// Changed only while `state` is locked.
    is_pause_requested: AtomicBool,
    state: Mutex<TransitState>,
    /// Wakes the reader.
    changed: Notify,
    detached: OnceSignal,
}

#[derive(Default)]
struct TransitState {
    is_reader_paused: bool,
    suspended: Vec<SuspendedCompound>,
    stream_sender: Option<oneshot::Sender<DetachedStream>>,
}

impl Transit {
    pub fn entrance(&self) -> Option<Entrance> {
        self.entrance.get().copied()
    }

    pub(crate) fn set_entrance(&self, entrance: Entrance) {
        assert!(self.entrance.set(entrance).is_ok(), "a connection has one entrance");
    }

    /// True while a handover answers for the connection, so that no stop may hold or close it.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::SeqCst)
    }

    pub(crate) fn set_leaving(&self, is_leaving: bool) {
        self.is_leaving.store(is_leaving, Ordering::SeqCst);
    }

    pub fn is_pause_requested(&self) -> bool {
        self.is_pause_requested.load(Ordering::SeqCst)
    }

    /// Records that the reader starts no further frame. False if it is to go on.
    pub fn confirm_pause(&self) -> bool {
        let mut state = self.state.lock();
        state.is_reader_paused = self.is_pause_requested();
        state.is_reader_paused
    }

    pub(crate) fn is_reader_paused(&self) -> bool {
        self.state.lock().is_reader_paused
    }

    /// Returns when a pause may have been requested or ended. Only the reader may call this.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Ends the pause. The caller has to restart the compounds.
    #[must_use]
    pub(crate) fn resume_reading(&self) -> Vec<SuspendedCompound> {
        let mut state = self.state.lock();
        if self.is_pause_requested.swap(false, Ordering::SeqCst) {
            state.is_reader_paused = false;
            self.changed.notify_one();
        }
        std::mem::take(&mut state.suspended)
    }

    /// Keeps a compound for the end of the pause. Returns it if the pause has ended already.
    #[must_use]
    pub fn keep(&self, compound: SuspendedCompound) -> Option<SuspendedCompound> {
        let mut state = self.state.lock();
        if !self.is_pause_requested() {
            return Some(compound);
        }
        state.suspended.push(compound);
        None
    }

    pub(crate) fn take_suspended(&self) -> Vec<SuspendedCompound> {
        std::mem::take(&mut self.state.lock().suspended)
    }

    pub fn is_detached(&self) -> bool {
        self.detached.is_raised()
    }

    pub async fn wait_detached(&self) {
        self.detached.wait().await;
    }

    /// Answers `Connection::detach`. False if the task still has to end the connection.
    #[must_use]
    pub fn deliver(&self, stream: Option<DetachedStream>) -> bool {
        let sender = self.state.lock().stream_sender.take();
        sender.zip(stream).is_some_and(|(sender, stream)| sender.send(stream).is_ok())
    }
}

impl fmt::Debug for Transit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transit").field("entrance", &self.entrance).finish_non_exhaustive()
    }
}

impl Connection {
    /// Asks the reader to pause before its next frame.
    pub(crate) fn pause_reading(&self) {
        let _state = self.transit.state.lock();
        if !self.transit.is_pause_requested.swap(true, Ordering::SeqCst) {
            self.transit.changed.notify_one();
            self.capacity_freed.notify_one();
        }
    }

    /// Takes the stream from the task of a paused connection. The caller then has to end the connection. None if it was closed
    /// first, and its task ends it.
    pub(crate) async fn detach(&self) -> Option<DetachedStream> {
        let (sender, mut stream) = oneshot::channel();
        self.transit.state.lock().stream_sender = Some(sender);
        self.transit.detached.raise();
        self.queued.notify_one();
        tokio::select! {
            biased;
            stream = &mut stream => return stream.ok(),
            () = self.wait_closed() => {}
        }
        stream.close();
        stream.try_recv().ok()
    }

    /// Queues what the former node has not sent, in front of every frame of this one. The writer must not have begun.
    pub(crate) fn send_first(&self, pieces: [Bytes; 2]) {
        let frame = OutboundFrame { pieces: pieces.into(), ..OutboundFrame::default() };
        if !frame.is_empty() {
            let mut outbox = self.outbox.lock();
            outbox.bytes += frame.len();
            outbox.frames.push_front(frame);
        }
    }
}

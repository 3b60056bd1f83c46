//! Whether a connection starts the requests that it receives, and whether it has come to rest.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{SessionId, ShareId, VolumeId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// What a planned stop closes connections for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum StopScope {
    Node,
    Volume(VolumeId),
    Address(IpAddr),
    /// The ticket of a Mac's session has expired.
    Session(SessionId),
}

/// Which requests are neither carried out nor answered for now. The strictest one is last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RequestHold {
    Nothing,
    Repeatable,
    Everything,
}

/// Why requests are held. All holds but those of stops end within a second.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum HoldReason {
    Stop(StopScope),
    /// The client is reclaiming its opens on this share.
    Reclaim(ShareId),
    /// The watch of the open with this volatile id is about to begin.
    NewWatch(u64),
}

/// What a frame of requests means for a Linux client or a Mac that loses its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameKind {
    /// Every kernel sends the frame again on its next connection, and no program notices.
    Repeatable,
    /// A kernel sends the frame by a timer, so it is no sign that a program is running.
    Background,
    Other,
}

impl FrameKind {
    /// The kind for a Linux client, as far as the opcodes show it. Other fields can make a repeatable frame a [`FrameKind::Other`].
    pub fn of(opcodes: impl Iterator<Item = Opcode>) -> FrameKind {
        let mut opcodes = opcodes.fuse();
        match std::array::from_fn(|_| opcodes.next()) {
            [Some(Opcode::WRITE), None, _, _]
            | [Some(Opcode::CREATE), Some(Opcode::QUERY_INFO), Some(Opcode::CLOSE), None] => {
                FrameKind::Repeatable
            }
            [Some(Opcode::CLOSE | Opcode::ECHO), None, _, _] => FrameKind::Background,
            _ => FrameKind::Other,
        }
    }
}

/// What a connection has done lately.
#[derive(Clone, Copy, Debug)]
pub struct IntakeActivity {
    /// Frames that were started, and whose last response is not queued yet.
    pub running_frames: usize,
    /// The time since a frame has arrived or ended.
    pub silence: Duration,
    /// The time since a frame other than a [`FrameKind::Background`] has arrived or ended.
    pub foreground_silence: Duration,
}

#[derive(Debug)]
pub struct RequestIntake {
    state: Mutex<IntakeState>,
    hold_changed: Notify,
}

#[derive(Debug)]
struct IntakeState {
    holds: BTreeMap<HoldReason, RequestHold>,
    running_frames: usize,
    last_frame_at: Instant,
    last_foreground_frame_at: Instant,
    has_dropped_requests: bool,
}

impl IntakeState {
    fn is_held(&self, kind: FrameKind) -> bool {
        match self.holds.values().max() {
            None | Some(RequestHold::Nothing) => false,
            Some(RequestHold::Repeatable) => kind == FrameKind::Repeatable,
            Some(RequestHold::Everything) => true,
        }
    }

    fn record_frame(&mut self, kind: FrameKind) {
        self.last_frame_at = Instant::now();
        if kind != FrameKind::Background {
            self.last_foreground_frame_at = self.last_frame_at;
        }
    }
}

impl Default for RequestIntake {
    fn default() -> RequestIntake {
        let now = Instant::now();
        let state = IntakeState {
            holds: BTreeMap::new(),
            running_frames: 0,
            last_frame_at: now,
            last_foreground_frame_at: now,
            has_dropped_requests: false,
        };
        RequestIntake { state: Mutex::new(state), hold_changed: Notify::new() }
    }
}

impl RequestIntake {
    /// Counts a frame as running until [`Self::end_frame`]. False if it is to be held.
    #[must_use]
    pub fn try_begin_frame(&self, kind: FrameKind) -> bool {
        let mut state = self.state.lock();
        let is_held = state.is_held(kind);
        state.record_frame(kind);
        state.running_frames += usize::from(!is_held);
        !is_held
    }

    /// Counts a frame that was suspended as running again. No hold applies, because the frame had begun.
    pub fn resume_frame(&self) {
        let mut state = self.state.lock();
        state.running_frames += 1;
        state.record_frame(FrameKind::Other);
    }

    pub fn end_frame(&self, kind: FrameKind) {
        let mut state = self.state.lock();
        state.running_frames -= 1;
        state.record_frame(kind);
    }

    pub fn is_held(&self, kind: FrameKind) -> bool {
        self.state.lock().is_held(kind)
    }

    /// Returns when held frames may have become free to start. Only the reader may call this.
    pub async fn hold_changed(&self) {
        self.hold_changed.notified().await;
    }

    /// Records that a request will never be answered. The connection must then be closed, even if the stop is cancelled.
    pub fn record_dropped_request(&self) {
        self.state.lock().has_dropped_requests = true;
    }

    pub(crate) fn has_dropped_requests(&self) -> bool {
        self.state.lock().has_dropped_requests
    }

    /// True while a planned stop holds any requests.
    pub fn is_stopping(&self) -> bool {
        self.state.lock().holds.keys().any(|reason| matches!(reason, HoldReason::Stop(_)))
    }

    /// Ends all holds but those of stops. False if there were none.
    pub fn end_brief_holds(&self) -> bool {
        let holds = &mut self.state.lock().holds;
        holds.extract_if(.., |reason, _| !matches!(reason, HoldReason::Stop(_))).count() > 0
    }

    pub(crate) fn end_holds_of_stops(&self) {
        let holds = &mut self.state.lock().holds;
        if holds.extract_if(.., |reason, _| matches!(reason, HoldReason::Stop(_))).count() > 0 {
            self.hold_changed.notify_one();
        }
    }

    /// Holds requests until `event`, but no longer than `time_limit`. The hold begins at the first poll.
    pub async fn hold_until(
        &self,
        reason: HoldReason,
        hold: RequestHold,
        time_limit: Duration,
        event: impl Future<Output = ()>,
    ) {
        self.set_hold(reason, hold);
        let _guard = HoldGuard { intake: self, reason };
        // The limit ends only the hold. No answer depends on it.
        let _ = timeout(time_limit, event).await;
    }

    pub(crate) fn set_hold(&self, reason: HoldReason, hold: RequestHold) {
        let mut state = self.state.lock();
        let before = match hold {
            RequestHold::Nothing => state.holds.remove(&reason),
            _ => state.holds.insert(reason, hold),
        };
        if before.is_some_and(|before| before > hold) {
            self.hold_changed.notify_one();
        }
    }

    pub(crate) fn activity(&self) -> IntakeActivity {
        let state = self.state.lock();
        IntakeActivity {
            running_frames: state.running_frames,
            silence: state.last_frame_at.elapsed(),
            foreground_silence: state.last_foreground_frame_at.elapsed(),
        }
    }
}

struct HoldGuard<'a> {
    intake: &'a RequestIntake,
    reason: HoldReason,
}

impl Drop for HoldGuard<'_> {
    fn drop(&mut self) {
        self.intake.set_hold(self.reason, RequestHold::Nothing);
    }
}

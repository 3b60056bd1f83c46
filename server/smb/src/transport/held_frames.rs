//! The frames that one connection holds back.

use holdfast_node::connection::{Connection, FrameKind};
use holdfast_node::framing::InboundRequest;

/// The credit charges that are kept in memory: 8 MiB. Further frames are dropped, because those behind them must be read.
const HELD_CHARGES_MAX: u32 = 128;

/// The requests of one frame.
pub(super) struct RequestFrame {
    pub kind: FrameKind,
    pub charge: u32,
    pub requests: Vec<InboundRequest>,
}

impl RequestFrame {
    pub fn new(requests: Vec<InboundRequest>) -> RequestFrame {
        RequestFrame {
            kind: FrameKind::of(requests.iter().map(|request| request.header.command)),
            charge: requests.iter().map(InboundRequest::charge).sum(),
            requests,
        }
    }
}

#[derive(Default)]
pub(super) struct HeldFrames {
    frames: Vec<RequestFrame>,
    charges: u32,
}

impl HeldFrames {
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    pub fn has_room_for(&self, frame: &RequestFrame) -> bool {
        self.charges + frame.charge <= HELD_CHARGES_MAX
    }

    pub fn push(&mut self, connection: &Connection, frame: RequestFrame) {
        if !self.has_room_for(&frame) {
            return connection.intake.record_dropped_request();
        }
        self.charges += frame.charge;
        self.frames.push(frame);
    }

    /// Removes the oldest frame that may start, and counts it as running.
    pub fn begin_next(&mut self, connection: &Connection) -> Option<RequestFrame> {
        let intake = &connection.intake;
        let index = self
            .frames
            .iter()
            .position(|it| !intake.is_held(it.kind) && intake.try_begin_frame(it.kind))?;
        let frame = self.frames.remove(index);
        self.charges -= frame.charge;
        Some(frame)
    }
}

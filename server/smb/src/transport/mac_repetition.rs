//! Which frames of a Mac a planned stop may leave unanswered. `docs/design/planned-stops.md` has the reasons.

use std::time::Duration;

use holdfast_node::connection::FrameKind;
use holdfast_node::framing::InboundRequest;
use holdfast_proto::opcode::Opcode;
use tokio::time::Instant;

/// For how long a stop still lets listings begin. Time Machine would not repeat that request, and rests at another one by then.
const LISTING_TIME: Duration = Duration::from_secs(1);

/// Lasts as long as one stop holds requests.
#[derive(Default)]
pub(super) struct MacRepetition {
    first_listing_at: Option<Instant>,
}

impl MacRepetition {
    pub fn frame_kind(&mut self, requests: &[InboundRequest]) -> FrameKind {
        let opcodes: Vec<Opcode> = requests.iter().map(|request| request.header.command).collect();
        let changes_nothing =
            |opcode: &Opcode| matches!(*opcode, Opcode::READ | Opcode::FLUSH | Opcode::QUERY_INFO);
        let is_repeatable = match &opcodes[..] {
            // A WRITE in a compound would be repeated without its data.
            [Opcode::WRITE] | [Opcode::CREATE, Opcode::QUERY_DIRECTORY, Opcode::CLOSE] => true,
            // A program that only lists has to rest here: the continuation of a listing would fail.
            [Opcode::CREATE, Opcode::QUERY_DIRECTORY] => {
                self.first_listing_at.get_or_insert_with(Instant::now).elapsed() >= LISTING_TIME
            }
            [Opcode::CREATE, others @ .., Opcode::CLOSE] | others => {
                others.iter().all(changes_nothing)
            }
        };
        if is_repeatable { FrameKind::Repeatable } else { FrameKind::Other }
    }
}

//! A history: a script for the clients of one server.
//!
//! A script does not depend on the server's responses. A command that makes no sense when its turn comes is skipped,
//! for example one on a handle whose CREATE has failed. Any part of a history is therefore a history.

mod clients;
mod compound;
mod dialogue;
mod features;
mod generator;
mod parser;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::operation::{HandleOperation, HistoryClientId, HistoryHandleId, OpenParameters};
use crate::path::ModelPath;
pub use clients::{ClientTracker, HandleState};
pub use compound::CompoundCommand;
pub use features::{ServerFeature, ServerFeatures};
pub use generator::{GenerationMode, RACE_HEAD_START, ServerTopology, generate};
pub use parser::HistorySyntaxError;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    /// Bytes of a block.
    pub block_size: u32,
    pub steps: Vec<HistoryStep>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HistoryStep {
    Pause(Duration),
    Act(HistoryClientId, ClientCommand, StepPacing),
}

/// When the step after a command begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StepPacing {
    /// When the server has sent everything that it owes. Requests may still be waiting for other clients.
    Settle,
    /// When the command has its response, or else as after [`StepPacing::Settle`]. Later steps must then take effect after
    /// this one, while an earlier request may still be under way.
    AwaitResponse,
    /// At once.
    Overlap,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientCommand {
    /// Nodes and shares are counted from 0, modulo their number. An existing connection is left without notice.
    LogOn {
        node: u8,
        share: u8,
    },
    LogOff,
    DisconnectTree,
    /// Closes the connection.
    Drop,
    Echo,
    Open(HistoryHandleId, OpenParameters),
    /// Reconnects a durable open, or replays its CREATE if that was not answered.
    Reclaim(HistoryHandleId),
    Stat(HistoryHandleId, ModelPath),
    /// Acknowledges the break of the open's lease, with the state that the server has named or with none.
    Acknowledge {
        handle: HistoryHandleId,
        give_up: bool,
    },
    /// Cancels the requests for this open.
    Cancel(HistoryHandleId),
    /// Skipped while another request on the open is unanswered, unless that may wait for ever.
    OnHandle(HistoryHandleId, HandleOperation),
    /// Sent although other requests on the open are unanswered.
    Pipelined(HistoryHandleId, HandleOperation),
    /// Pipelined on another connection of the session. A client with such a step binds that at each logon.
    OnSecondChannel(HistoryHandleId, HandleOperation),
    /// Sent on a new session for a persistent open that is not reclaimed, as Linux does.
    BeforeReclaim(HistoryHandleId, HandleOperation),
    /// Pipelined, as a call that was under way during a reconnect. macOS 14 and 15 send it with the first FileId of a
    /// persistent open.
    Resent(HistoryHandleId, HandleOperation),
    /// Skipped while another request on the open is unanswered.
    Compound(HistoryHandleId, CompoundCommand),
}

impl History {
    /// The clients that need a second channel.
    pub fn multichannel_clients(&self) -> BTreeSet<HistoryClientId> {
        let clients = self.steps.iter().filter_map(|step| match step {
            HistoryStep::Act(client, ClientCommand::OnSecondChannel(..), _) => Some(*client),
            _ => None,
        });
        clients.collect()
    }

    /// The clients that open something as a Mac.
    pub fn macs(&self) -> BTreeSet<HistoryClientId> {
        let clients = self.steps.iter().filter_map(|step| match step {
            HistoryStep::Act(client, ClientCommand::Open(_, open), _) => {
                open.apple.map(|_| *client)
            }
            _ => None,
        });
        clients.collect()
    }

    /// The clients that may get the server's messages in another order than it has queued them: those with a second channel, and
    /// those with compounds, which hold responses back.
    pub fn clients_with_unordered_messages(&self) -> BTreeSet<HistoryClientId> {
        let with_compounds = self.steps.iter().filter_map(|step| match step {
            HistoryStep::Act(client, ClientCommand::Compound(..), _) => Some(*client),
            _ => None,
        });
        with_compounds.chain(self.multichannel_clients()).collect()
    }
}

impl ClientCommand {
    /// A listing must not overlap other requests, because it is no snapshot of its directory ([MS-FSA] 2.1.5.6.3).
    fn is_listing(&self) -> bool {
        matches!(
            self,
            ClientCommand::OnHandle(_, HandleOperation::List | HandleOperation::ListStreams)
        )
    }
}

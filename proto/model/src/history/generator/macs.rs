//! Draws the requests of Macs, and reconnects that interrupt their calls.

use std::time::Duration;

use fastrand::Rng;
use holdfast_proto::types::LeaseState;

use super::{HistoryGenerator, ServerTopology};
use crate::history::{ClientCommand, HandleState, HistoryStep, StepPacing};
use crate::operation::{
    BlockRange, CachingRequest, HandleOperation, HistoryClientId, HistoryHandleId, LeaseNumber,
    MacRelease, ModelDurability, ModelFileKind,
};

/// One in this many histories has Macs.
const HISTORIES_PER_MACS: u8 = 4;
/// How likely a Mac reconnects before a burst.
const RECONNECT_PERCENT: u8 = 10;
/// Reconnects of one history at most. Three reach the first reclaim of an open, a later one, and one after that.
const RECONNECTS_MAX: u8 = 3;
/// How likely any other request on an open belongs to a call that began before a reconnect, such as a long copy.
const LONG_CALL_PERCENT: u8 = 30;
/// Requests on opens that one reconnect interrupts at most.
const CALLS_MAX: usize = 2;

/// The Macs of a history: every second client.
pub(super) struct MacClients {
    /// Decides about Macs alone, so that histories without them keep their steps.
    random: Rng,
    /// The Macs have these releases in turn.
    releases: [MacRelease; 2],
    reconnects: u8,
}

impl MacClients {
    pub fn draw(mut random: Rng, topology: &ServerTopology) -> Option<MacClients> {
        if !topology.allows_macs || random.u8(..HISTORIES_PER_MACS) > 0 {
            return None;
        }
        let mut releases = [MacRelease::MacOs14And15, MacRelease::MacOs26];
        random.shuffle(&mut releases);
        Some(MacClients { random, releases, reconnects: 0 })
    }

    fn percent(&mut self, percent: u8) -> bool {
        self.random.u8(..100) < percent
    }
}

impl HistoryGenerator<'_> {
    /// None if the client is no Mac.
    pub(super) fn mac_release(&self, client: HistoryClientId) -> Option<MacRelease> {
        let macs = self.macs.as_ref().filter(|_| client.0.is_multiple_of(2))?;
        Some(macs.releases[usize::from(client.0 / 2) % macs.releases.len()])
    }

    /// The command as a Mac sends it, if the client is one.
    pub(super) fn adapt_to_mac(
        &mut self,
        client: HistoryClientId,
        command: ClientCommand,
    ) -> ClientCommand {
        let Some(release) = self.mac_release(client) else { return command };
        match command {
            ClientCommand::Open(handle, mut open) => {
                open.apple = Some(release);
                if open.durability != ModelDurability::Volatile {
                    (open.durability, open.caching) =
                        self.lasting_terms(client, handle, open.caching);
                }
                ClientCommand::Open(handle, open)
            }
            ClientCommand::OnHandle(handle, operation) => {
                let resent = ClientCommand::Resent(handle, operation.clone());
                let is_long_call = self.clients.uses_old_file_id(&resent)
                    && self.macs.as_mut().is_some_and(|macs| macs.percent(LONG_CALL_PERCENT));
                if is_long_call { resent } else { ClientCommand::OnHandle(handle, operation) }
            }
            command => command,
        }
    }

    /// A Mac asks for persistence without a lease where it can, and elsewhere for durability with a lease.
    fn lasting_terms(
        &self,
        client: HistoryClientId,
        handle: HistoryHandleId,
        caching: CachingRequest,
    ) -> (ModelDurability, CachingRequest) {
        let share = self.shares[usize::from(client.0)];
        if self.topology.shares[usize::from(share)].continuously_available {
            return (ModelDurability::Persistent, CachingRequest::None);
        }
        let lease = match caching {
            CachingRequest::Lease { .. } => caching,
            CachingRequest::None | CachingRequest::Oplock(_) => CachingRequest::Lease {
                key: LeaseNumber(handle.0),
                state: LeaseState::RWH,
                parent: None,
            },
        };
        (ModelDurability::Durable, lease)
    }

    /// Perhaps lets a Mac lose its connection, log on, reclaim its opens, and send again what had no response. Requests are
    /// under way only if they `may_overlap`. Returns the number of steps.
    pub(super) fn maybe_reconnect_mac(&mut self, may_overlap: bool) -> usize {
        let steps_before = self.steps.len();
        let Some(client) = self.mac_to_reconnect() else { return 0 };
        if self.lasting_opens(client).is_empty() {
            self.open_lasting(client, StepPacing::Settle);
        }
        let pace = if may_overlap { StepPacing::Overlap } else { StepPacing::Settle };
        let mut calls = Vec::new();
        for _ in 0..CALLS_MAX {
            let Some(handle) = self.random.choice(self.lasting_opens(client)) else { break };
            let operation = self.operation_of_call();
            if self.append_step(client, ClientCommand::Pipelined(handle, operation.clone()), pace) {
                calls.push(ClientCommand::Resent(handle, operation));
            }
        }
        if self.random.bool() {
            self.open_lasting(client, pace);
        }
        if self.random.bool() {
            // Time for the requests to reach the server. Without the drop, the server learns of the loss from the logon.
            self.steps.push(HistoryStep::Pause(Duration::from_micros(self.random.u64(50..3_000))));
            self.append_step(client, ClientCommand::Drop, pace);
        }
        self.log_on(client);
        let handles = self.clients.handles.iter().filter(|(_, handle)| handle.client == client);
        let reclaims: Vec<_> = handles.map(|(id, _)| ClientCommand::Reclaim(*id)).collect();
        for command in reclaims.into_iter().chain(calls) {
            self.append_step(client, command, StepPacing::Settle);
        }
        self.steps.len() - steps_before
    }

    fn mac_to_reconnect(&mut self) -> Option<HistoryClientId> {
        let mut connected = Vec::from_iter(self.clients.connected.iter().copied());
        connected.retain(|client| self.mac_release(*client).is_some());
        let macs = self.macs.as_mut().filter(|macs| macs.reconnects < RECONNECTS_MAX)?;
        if !self.clients.requests.is_empty() || !macs.percent(RECONNECT_PERCENT) {
            return None;
        }
        macs.reconnects += 1;
        macs.random.choice(connected)
    }

    /// The opens of a client that outlast its connection.
    fn lasting_opens(&self, client: HistoryClientId) -> Vec<HistoryHandleId> {
        let handles = self.clients.handles.iter().filter(|(_, handle)| {
            handle.client == client
                && handle.state == HandleState::Open
                && handle.durability != ModelDurability::Volatile
        });
        handles.map(|(id, _)| *id).collect()
    }

    fn open_lasting(&mut self, client: HistoryClientId, pace: StepPacing) {
        if let Some(ClientCommand::Open(handle, mut open)) = self.open(client, ModelFileKind::File)
        {
            open.durability = ModelDurability::Durable;
            self.append_step(client, ClientCommand::Open(handle, open), pace);
        }
    }

    fn operation_of_call(&mut self) -> HandleOperation {
        let range = BlockRange { offset: self.random.u16(..5), length: self.random.u16(1..4) };
        match self.random.u8(..10) {
            0..4 => HandleOperation::Write(range, self.steps.len() as u8),
            4 => HandleOperation::Read(range),
            5 => HandleOperation::Resize(range.offset),
            6 => HandleOperation::Flush,
            7 => HandleOperation::Query,
            8 => self.lock(range),
            _ => HandleOperation::Close,
        }
    }
}

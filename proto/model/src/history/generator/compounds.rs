//! Turns commands into compounds, as Linux and macOS send them.

use super::HistoryGenerator;
use crate::event::{HistoryEvent, HistoryRequestId, SentCompound};
use crate::history::{ClientCommand, CompoundCommand, ServerFeature};
use crate::operation::{
    BlockRange, HandleOperation, HistoryClientId, HistoryHandleId, ModelFileKind, OpenParameters,
};

/// How likely a command becomes a compound, if it can.
const COMPOUND_PERCENT: u8 = 25;

impl HistoryGenerator<'_> {
    /// Perhaps a compound that begins with the command.
    pub(super) fn maybe_compound(
        &mut self,
        client: HistoryClientId,
        command: ClientCommand,
    ) -> ClientCommand {
        use HandleOperation::{Close, CloseWithSize, Query};
        if !self.uses(ServerFeature::Compounds) || self.framing_random.u8(..100) >= COMPOUND_PERCENT
        {
            return command;
        }
        let (handle, compound) = match &command {
            ClientCommand::Open(handle, open) => {
                let operations = vec![self.operation_after_create(open), Close];
                let open = Some(OpenParameters { apple: self.mac_release(client), ..open.clone() });
                (*handle, CompoundCommand { open, operations, is_related: true })
            }
            ClientCommand::OnHandle(handle, operation) => {
                let endings = [&[Close][..], &[CloseWithSize], &[Query], &[Query, Close]];
                let ending = endings[self.framing_random.usize(..endings.len())];
                let operations = [std::slice::from_ref(operation), ending].concat();
                let is_related = self.framing_random.u8(..3) > 0;
                (*handle, CompoundCommand { open: None, operations, is_related })
            }
            _ => return command,
        };
        match self.clients.compound_for(client, handle, &compound) {
            Some(_) => ClientCommand::Compound(handle, compound),
            None => command,
        }
    }

    fn operation_after_create(&mut self, open: &OpenParameters) -> HandleOperation {
        let range = BlockRange { offset: self.framing_random.u16(..3), length: 2 };
        let value = self.steps.len() as u8;
        let is_file = open.kind == ModelFileKind::File;
        match self.framing_random.u8(..if is_file { 7 } else { 4 }) {
            0 => HandleOperation::Query,
            1 => HandleOperation::Touch(value),
            2 => HandleOperation::SetDeletePending(true),
            3 => HandleOperation::Rename { to: self.path(open.kind), replace: true },
            4 => HandleOperation::Read(range),
            5 => HandleOperation::Write(range, value),
            _ => HandleOperation::Resize(range.offset),
        }
    }

    /// Gives a compound to the model. False if it makes no sense now.
    pub(super) fn submit_compound(
        &mut self,
        client: HistoryClientId,
        handle: HistoryHandleId,
        compound: &CompoundCommand,
    ) -> bool {
        let Some(requests) = self.clients.compound_for(client, handle, compound) else {
            return false;
        };
        let first = HistoryRequestId(self.next_request);
        requests.into_iter().for_each(|operation| self.submit(client, operation));
        let last = HistoryRequestId(self.next_request - 1);
        let sent = SentCompound { first, last, is_related: compound.is_related };
        self.clients.observe(&HistoryEvent::Compounded(sent));
        self.model.join_compound(sent);
        true
    }
}

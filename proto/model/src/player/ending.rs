//! The end of every history: the clients close their opens, and one of them reads the whole tree.

use holdfast_proto::types::AccessMask;
use tokio::time::timeout;

use super::HistoryPlayer;
use crate::history::{ClientCommand, HandleState, HistoryStep, StepPacing};
use crate::operation::{
    BLOCKS_MAX, BlockRange, HandleOperation, HistoryClientId, HistoryHandleId, ModelFileKind,
    OpenParameters,
};

/// Rounds in which each open is brought one step nearer to its end, if no connection fails.
const ROUNDS_MAX: usize = 8;
/// The handles of the final reads. Histories count theirs from 1.
const FIRST_READER: u16 = 60_000;

impl HistoryPlayer<'_> {
    pub(super) async fn finish(&mut self) {
        for _ in 0..ROUNDS_MAX {
            for (client, command) in self.closing_commands() {
                self.final_step(client, command).await;
            }
        }
        let Some(reader) = self.clients.connected.first().copied() else { return };
        for ((path, kind), number) in
            self.transcript.judge.any_state().paths().into_iter().zip(FIRST_READER..)
        {
            let handle = HistoryHandleId(number);
            let read = match kind {
                ModelFileKind::Directory => HandleOperation::List,
                ModelFileKind::File => {
                    HandleOperation::Read(BlockRange { offset: 0, length: BLOCKS_MAX })
                }
            };
            let open = OpenParameters::plain(path, kind, AccessMask::READ_DATA);
            self.final_step(reader, ClientCommand::Open(handle, open)).await;
            for operation in [read, HandleOperation::Close] {
                self.final_step(reader, ClientCommand::OnHandle(handle, operation)).await;
            }
        }
    }

    /// Closes what a history has left open after its verdict, so that its directory can be removed. Nothing is judged.
    pub(super) async fn release_opens(&mut self) {
        self.expects_failures = false;
        for _ in 0..ROUNDS_MAX {
            for (client, command) in self.closing_commands() {
                self.execute(client, &command, StepPacing::Overlap).await;
            }
            while !self.clients.requests.is_empty()
                && let Ok(event) =
                    timeout(self.target.timeouts.grace * 10, self.connections.next_event()).await
            {
                self.handle_event(event);
            }
        }
    }

    async fn final_step(&mut self, client: HistoryClientId, command: ClientCommand) {
        if !self.is_decided() {
            self.step(&HistoryStep::Act(client, command, StepPacing::Settle)).await;
            self.recover().await;
        }
    }

    /// Logons for the clients that are away, and for each open the next command towards its end.
    fn closing_commands(&self) -> Vec<(HistoryClientId, ClientCommand)> {
        let mut commands = Vec::new();
        for (client, last_logon) in
            self.last_logons.iter().filter(|(client, _)| !self.clients.connected.contains(client))
        {
            commands.push((
                *client,
                ClientCommand::LogOn { node: last_logon.node, share: last_logon.share },
            ));
        }
        for (id, handle) in &self.clients.handles {
            let is_busy = self.clients.requests_for(*id).next().is_some();
            commands.push((
                handle.client,
                match handle.state {
                    _ if is_busy => ClientCommand::Cancel(*id),
                    HandleState::Unanswered | HandleState::Disconnected => {
                        ClientCommand::Reclaim(*id)
                    }
                    HandleState::Opening | HandleState::Open => {
                        ClientCommand::OnHandle(*id, HandleOperation::Close)
                    }
                },
            ));
        }
        commands
    }
}

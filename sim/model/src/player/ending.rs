//! The end of every history: the clients close their opens, and one of them reads the whole tree.

use holdfast_proto::types::AccessMask;
use tokio::time::timeout;

use super::Player;
use crate::history::{BLOCKS_MAX, Command, HandleState, Pace, Step};
use crate::operation::{ClientId, FileKind, HandleId, HandleOperation, OpenRequest, Range};

/// Rounds in which each open is brought one step nearer to its end, if no connection fails.
const ROUNDS_MAX: usize = 8;
/// The handles of the final reads. Histories count theirs from 1.
const FIRST_READER: u16 = 60_000;

impl Player<'_> {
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
            let handle = HandleId(number);
            let read = match kind {
                FileKind::Directory => HandleOperation::List,
                FileKind::File => HandleOperation::Read(Range { offset: 0, length: BLOCKS_MAX }),
            };
            let open = OpenRequest::plain(path, kind, AccessMask::READ_DATA);
            self.final_step(reader, Command::Open(handle, open)).await;
            for operation in [read, HandleOperation::Close] {
                self.final_step(reader, Command::OnHandle(handle, operation)).await;
            }
        }
    }

    /// Closes what a history has left open after its verdict, so that its directory can be removed. Nothing is judged.
    pub(super) async fn release_opens(&mut self) {
        self.expects_failures = false;
        for _ in 0..ROUNDS_MAX {
            for (client, command) in self.closing_commands() {
                self.act(client, &command, Pace::Overlap).await;
            }
            while !self.clients.requests.is_empty()
                && let Ok(incident) =
                    timeout(self.target.limits.grace * 10, self.connections.next_incident()).await
            {
                self.take(incident);
            }
        }
    }

    async fn final_step(&mut self, client: ClientId, command: Command) {
        if !self.is_decided() {
            self.step(&Step::Act(client, command, Pace::Settle)).await;
            self.recover().await;
        }
    }

    /// Logons for the clients that are away, and for each open the next command towards its end.
    fn closing_commands(&self) -> Vec<(ClientId, Command)> {
        let mut commands = Vec::new();
        for (client, home) in
            self.homes.iter().filter(|(client, _)| !self.clients.connected.contains(client))
        {
            commands.push((*client, Command::LogOn { node: home.node, share: home.share }));
        }
        for (id, handle) in &self.clients.handles {
            let is_busy = self.clients.requests_for(*id).next().is_some();
            commands.push((
                handle.client,
                match handle.state {
                    _ if is_busy => Command::Cancel(*id),
                    HandleState::Unanswered | HandleState::Disconnected => Command::Reclaim(*id),
                    HandleState::Opening | HandleState::Open => {
                        Command::OnHandle(*id, HandleOperation::Close)
                    }
                },
            ));
        }
        commands
    }
}

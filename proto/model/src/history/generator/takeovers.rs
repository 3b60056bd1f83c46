//! Draws clients that change their node with several persistent opens.

use super::HistoryGenerator;
use super::profile::HistoryFocus;
use crate::history::{ClientCommand, StepPacing};
use crate::operation::{ModelDurability, ModelFileKind, OpenParameters};

impl HistoryGenerator<'_> {
    /// Perhaps lets a client open files that nobody else has, log on anew, and reclaim one of them. The commands that
    /// follow find the others not reclaimed yet.
    pub(super) fn maybe_change_node_with_opens(&mut self) {
        if self.profile.focus != HistoryFocus::Takeovers || !self.clients.requests.is_empty() {
            return;
        }
        let percent = if self.clients.handles.len() < 2 { 50 } else { 8 };
        if !self.percent(percent) {
            return;
        }
        let Some(client) = self.random.choice(self.clients.connected.iter().copied()) else {
            return;
        };
        let mut directories = self.model.paths();
        directories
            .retain(|(path, kind)| *kind == ModelFileKind::Directory && path.names.len() < 3);
        for name in ['a', 'b', 'c'] {
            let path = self.pick(&directories).0.join(name);
            let is_in_use = self.clients.handles.values().any(|handle| handle.request.path == path);
            if !is_in_use
                && let Some(ClientCommand::Open(handle, request)) =
                    self.open_path(client, path, ModelFileKind::File)
            {
                let request = OpenParameters { durability: ModelDurability::Persistent, ..request };
                self.append_step(client, ClientCommand::Open(handle, request), StepPacing::Settle);
            }
        }
        self.log_on(client);
        if let Some((&handle, _)) =
            self.clients.handles.iter().rfind(|(_, handle)| handle.client == client)
        {
            self.append_step(client, ClientCommand::Reclaim(handle), StepPacing::Settle);
        }
    }
}

//! Renames of files that are in use: open by an older name, or about to be deleted.

use std::time::Duration;

use holdfast_client::SmbConnection;
use holdfast_cluster::sometimes;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{FileDispositionInformation, FileRenameInformation};
use holdfast_proto::info::{FileInformationClass, Information};
use holdfast_proto::msg::Envelope;
use tokio::time::sleep;

use super::client::SimClient;
use super::handle::OpenSpec;
use super::names::{NameState, TrackedName, set_info};
use crate::event::SimHandleId;

impl SimClient {
    /// Renames a file that is in use. Returns the names whose state is known.
    pub(super) async fn rename_in_use(
        &mut self,
        first: TrackedName,
        mut free: Vec<TrackedName>,
    ) -> Vec<TrackedName> {
        match free.pop() {
            Some(to) if self.extra_random.percent(50) => {
                let known = self.rename_while_deleted(first, to).await;
                free.extend(known);
                free
            }
            to => {
                free.extend(to);
                self.rename_while_open(first, free).await
            }
        }
    }

    /// Renames a file to each free name while it stays open by its first one. That name must be enough to reclaim the
    /// handle, after each lost connection. Returns the names whose state is known.
    async fn rename_while_open(
        &mut self,
        first: TrackedName,
        free: Vec<TrackedName>,
    ) -> Vec<TrackedName> {
        let Some(handle) = self.open(first.path.clone(), OpenSpec::default()).await else {
            return free;
        };
        let mut names = vec![first];
        for to in free {
            let Some(from) = names.last_mut().filter(|name| name.exists) else {
                names.push(to);
                continue;
            };
            match self.rename(&from.path, &to.path).await {
                NameState::Unknown => {
                    names.pop();
                }
                target => {
                    from.exists = target == NameState::Absent;
                    names.extend(to.with_state(target));
                }
            }
        }
        for _ in 0..2 {
            self.switch_node();
            self.ensure_connected().await;
        }
        self.close(handle).await;
        names
    }

    /// Renames a file while another handle marks it for deletion. If both succeed, the file must be gone under both
    /// names when the handles are closed.
    async fn rename_while_deleted(
        &mut self,
        from: TrackedName,
        to: TrackedName,
    ) -> Vec<TrackedName> {
        let spec = OpenSpec { for_rename: true, ..OpenSpec::default() };
        let Some(rename_handle) = self.open(from.path.clone(), spec).await else { return vec![to] };
        let delete_handle = self.open(from.path.clone(), spec).await;
        self.record_name_disappearing(&from.path);
        self.record_name_appearing(&to.path);
        let results = match delete_handle {
            Some(delete_handle) => {
                self.rename_and_delete((rename_handle, &to.path), delete_handle).await
            }
            None => None,
        };
        let mut are_closed = self.close(rename_handle).await;
        if let Some(delete_handle) = delete_handle {
            are_closed &= self.close(delete_handle).await;
        }
        let Some((moved, deleted)) = results.filter(|_| are_closed) else { return Vec::new() };
        sometimes!("renamed_and_deleted_at_once", moved && deleted);
        let state = |name: TrackedName, exists| TrackedName { exists, ..name };
        let known = [state(from, !moved && !deleted), state(to, moved && !deleted)];
        for name in &known {
            self.record_name_state(&name.path, name.state());
        }
        known.into()
    }

    /// Sends both requests within a short time. Returns whether each has succeeded, or none if a response is
    /// missing.
    async fn rename_and_delete(
        &mut self,
        (rename_handle, to): (SimHandleId, &str),
        delete_handle: SimHandleId,
    ) -> Option<(bool, bool)> {
        let rename_handle = self.attached_file_id(rename_handle).await?;
        let delete_handle = self.attached_file_id(delete_handle).await?;
        let session = self.session.as_ref()?;
        let envelope = || Envelope {
            session: session.session,
            tree: session.tree,
            channel_sequence: self.channel_sequence,
            replay: false,
        };
        let timeouts = self.timeouts();
        let name = FileRenameInformation { name: to.to_owned(), ..Default::default() };
        let rename = set_info(rename_handle, FileInformationClass::RENAME, name.to_bytes()).into();
        let disposition = FileDispositionInformation { delete_pending: true };
        let delete =
            set_info(delete_handle, FileInformationClass::DISPOSITION, disposition.to_bytes())
                .into();
        let delay = Duration::from_micros(self.context.unique_number() % 20_000);
        let second = async {
            sleep(delay).await;
            session.connection.request(&delete, envelope(), timeouts).await
        };
        let (moved, deleted) =
            tokio::join!(session.connection.request(&rename, envelope(), timeouts), second);
        let (Ok((moved, _)), Ok((deleted, _))) = (moved, deleted) else {
            self.drop_connection();
            return None;
        };
        let is_known = |status: NtStatus| !status.is_not_now() && !status.is_session_gone();
        (is_known(moved) && is_known(deleted)).then(|| (moved.is_success(), deleted.is_success()))
    }
}

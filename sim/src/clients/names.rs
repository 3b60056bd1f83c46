//! Clients that change names. They create files in a directory that others list and watch, rename them, add
//! hard links, and delete them on close. Each name has one client, which therefore knows whether it exists.

use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::FileRenameInformation;
use holdfast_proto::info::{FileInformationClass, Information};
use holdfast_proto::msg::SetInfoRequest;
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::types::FileId;
use tokio::time::Instant;

use super::client::SimClient;
use super::handle::OpenSpec;
use super::reclaim::is_open_gone;
use crate::event::{ClientEvent, SimHandleId};

/// Number of names that a client has at a time. There are few, so that each is used again soon.
const NAMES_PER_CLIENT: usize = 3;

/// A path, and whether it exists.
pub(super) struct TrackedName {
    pub path: String,
    pub exists: bool,
}

/// What a client knows about a name after it has tried to change it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NameState {
    Exists,
    Absent,
    /// The request may or may not have taken effect.
    Unknown,
}

impl NameState {
    /// The state of the source of a rename whose target is in this state.
    pub(super) fn opposite(self) -> NameState {
        match self {
            NameState::Exists => NameState::Absent,
            NameState::Absent => NameState::Exists,
            NameState::Unknown => NameState::Unknown,
        }
    }
}

impl TrackedName {
    /// The name in its new state. A name in an unknown state cannot be tracked any longer.
    pub(super) fn with_state(self, state: NameState) -> Option<TrackedName> {
        (state != NameState::Unknown)
            .then_some(TrackedName { exists: state == NameState::Exists, ..self })
    }

    pub(super) fn state(&self) -> NameState {
        if self.exists { NameState::Exists } else { NameState::Absent }
    }
}

impl SimClient {
    /// The directory for names that all clients of a volume share. Its path ends with a separator.
    pub(super) fn names_dir(&self) -> String {
        format!("names-{}\\", self.context.volume_of(self.id).0)
    }

    /// Changes names until the faults are over.
    pub(super) async fn run_name_changer(&mut self) {
        let dir = self.names_dir();
        let mut names = Vec::new();
        let mut cache = None;
        while !self.context.have_faults_ended() && !self.context.recorder.has_violation() {
            match self.extra_random.below(10) {
                0..4 => self.list(&dir, &mut cache).await,
                _ => {
                    self.change_random_name(&dir, &mut names).await;
                    // The server does not notify a client of its own changes.
                    cache = cache.filter(|_| !self.context.plan.options.aggressive_clients);
                }
            }
            if self.extra_random.percent(4) {
                self.switch_node();
            }
            let think = Duration::from_millis(self.extra_random.below(80));
            match self.context.plan.options.aggressive_clients && cache.is_some() {
                true => self.poll_directory(&dir, &mut cache, think).await,
                false => self.think(think).await,
            }
        }
        // The last listing shows all names that are left.
        self.list(&dir, &mut cache).await;
    }

    /// Changes a random name. If its state becomes unknown, another name replaces it.
    async fn change_random_name(&mut self, dir: &str, names: &mut Vec<TrackedName>) {
        if self.directory_handle(dir).await.is_none() {
            return;
        }
        while names.len() < NAMES_PER_CLIENT {
            self.name_counter += 1;
            let path = format!("{dir}n-{}-{}", self.id.0, self.name_counter);
            names.push(TrackedName { path, exists: false });
        }
        let name = names.swap_remove(self.extra_random.below(NAMES_PER_CLIENT as u64) as usize);
        if name.exists && self.context.plan.options.renames_in_use && self.extra_random.percent(40)
        {
            let free = names.extract_if(.., |other| !other.exists).collect();
            names.extend(self.rename_in_use(name, free).await);
            return names.retain(|name| name.exists || !self.context.plan.options.new_names);
        }
        let free = names.iter().position(|other| !other.exists);
        let state = match (name.exists, free) {
            (false, _) => self.create_random_file(&name.path).await,
            (true, Some(free))
                if self.context.plan.options.links && self.extra_random.percent(30) =>
            {
                let to = names.swap_remove(free);
                let (source, target) = self.link_and_remove(&name.path, &to.path).await;
                names.extend(to.with_state(target));
                source
            }
            (true, Some(free)) if self.extra_random.percent(50) => {
                let to = names.swap_remove(free);
                let target = self.rename(&name.path, &to.path).await;
                names.extend(to.with_state(target));
                target.opposite()
            }
            (true, _) => self.remove(&name.path).await,
        };
        // If a name is used only once, it is clear which creation a notification refers to.
        let is_retired = state == NameState::Absent && self.context.plan.options.new_names;
        if !is_retired {
            names.extend(name.with_state(state));
        }
    }

    /// Records that the name may exist from now on.
    pub(super) fn record_name_appearing(&self, path: &str) {
        self.record(ClientEvent::NameChanging { path: path.to_owned(), appears: true });
    }

    /// Records that the name may be gone from now on.
    pub(super) fn record_name_disappearing(&self, path: &str) {
        self.record(ClientEvent::NameChanging { path: path.to_owned(), appears: false });
    }

    /// Records the state of a name, if the server has confirmed one.
    pub(super) fn record_name_state(&self, path: &str, state: NameState) {
        if state != NameState::Unknown {
            let exists = state == NameState::Exists;
            self.record(ClientEvent::NameChanged { path: path.to_owned(), exists });
            (self.context.on_name_changed)();
        }
    }

    /// Creates a file. Half of the files are deleted on close.
    async fn create_random_file(&mut self, path: &str) -> NameState {
        match self.extra_random.percent(50) {
            true => self.create_temporary_file(path).await,
            false => self.create_file(path).await,
        }
    }

    /// Creates a file and closes it.
    pub(super) async fn create_file(&mut self, path: &str) -> NameState {
        self.record_name_appearing(path);
        let spec = OpenSpec { create_new: true, ..OpenSpec::default() };
        let Some(handle) = self.open(path.to_owned(), spec).await else {
            return NameState::Unknown;
        };
        self.record_name_state(path, NameState::Exists);
        if self.context.plan.options.aggressive_clients && self.extra_random.percent(50) {
            // While the file is open, no notification about its close hides a missing one about its name.
            let stays_open = Duration::from_millis(self.extra_random.below(60));
            self.think(stays_open).await;
        }
        self.close(handle).await;
        NameState::Exists
    }

    /// Creates a file with FILE_DELETE_ON_CLOSE and closes it.
    async fn create_temporary_file(&mut self, path: &str) -> NameState {
        self.record_name_appearing(path);
        let spec = OpenSpec { create_new: true, delete_on_close: true, ..OpenSpec::default() };
        let Some(handle) = self.open(path.to_owned(), spec).await else {
            return NameState::Unknown;
        };
        // The file is deleted with its handle, even if the handle expires.
        self.record_name_disappearing(path);
        self.close_and_delete(handle, path).await
    }

    async fn remove(&mut self, path: &str) -> NameState {
        self.record_name_disappearing(path);
        let spec = OpenSpec { delete_on_close: true, ..OpenSpec::default() };
        let Some(handle) = self.open(path.to_owned(), spec).await else {
            return NameState::Unknown;
        };
        self.close_and_delete(handle, path).await
    }

    /// Closes a handle that was opened with FILE_DELETE_ON_CLOSE.
    async fn close_and_delete(&mut self, handle: SimHandleId, path: &str) -> NameState {
        let state = if self.close(handle).await { NameState::Absent } else { NameState::Unknown };
        self.record_name_state(path, state);
        state
    }

    /// Renames a file. Returns the state of the new name.
    pub(super) async fn rename(&mut self, from: &str, to: &str) -> NameState {
        let spec = OpenSpec { for_rename: true, ..OpenSpec::default() };
        let Some(handle) = self.open(from.to_owned(), spec).await else { return NameState::Absent };
        self.record_name_disappearing(from);
        self.record_name_appearing(to);
        let target = self.set_name(handle, to, FileInformationClass::RENAME).await;
        self.record_name_state(from, target.opposite());
        self.record_name_state(to, target);
        self.close(handle).await;
        target
    }

    /// Adds a second name to a file, and removes the first one while the file is open through the second.
    /// Returns for each name whether it then exists.
    async fn link_and_remove(&mut self, from: &str, to: &str) -> (NameState, NameState) {
        let Some(handle) = self.open(from.to_owned(), OpenSpec::default()).await else {
            return (NameState::Exists, NameState::Absent);
        };
        self.record_name_appearing(to);
        let target = self.set_name(handle, to, FileInformationClass::LINK).await;
        self.record_name_state(to, target);
        self.close(handle).await;
        if target != NameState::Exists {
            return (NameState::Exists, target);
        }
        let second_handle = self.open(to.to_owned(), OpenSpec::default()).await;
        let source = self.remove(from).await;
        if let Some(second_handle) = second_handle {
            self.close(second_handle).await;
        }
        (source, target)
    }

    /// Renames or links an open file, depending on `class`. Returns the state of the name `to`.
    async fn set_name(
        &mut self,
        id: SimHandleId,
        to: &str,
        class: FileInformationClass,
    ) -> NameState {
        self.set_activity("renaming");
        let started_at = Instant::now();
        let mut sent_before = false;
        while let Some(file_id) = self.attached_file_id(id).await {
            let name = FileRenameInformation { name: to.to_owned(), ..Default::default() };
            let request = set_info(file_id, class, name.to_bytes());
            let sent = self.context.recorder.now();
            match self.request_or_replay(request, sent_before, self.timeouts()).await {
                Ok((NtStatus::SUCCESS, _)) => {
                    if class == FileInformationClass::RENAME
                        && let Some(handle) = self.handles.get_mut(&id)
                    {
                        handle.file = to.to_owned();
                    }
                    self.confirm_handle(id, sent);
                    return NameState::Exists;
                }
                Ok((status, _)) if is_open_gone(status) => {
                    self.on_handle_lost(id, status);
                    return NameState::Unknown;
                }
                Ok((status, _)) if !status.is_not_now() => {
                    self.confirm_handle(id, sent);
                    return if sent_before { NameState::Unknown } else { NameState::Absent };
                }
                Ok(_) => {
                    // A repeated request needs a higher ChannelSequence, and therefore a new connection.
                    sent_before = true;
                    self.drop_connection();
                }
                Err(_) => sent_before = true,
            }
            if !self.may_retry(started_at) {
                return NameState::Unknown;
            }
            self.pause_before_retry().await;
        }
        NameState::Unknown
    }
}

/// A SET_INFO about a file.
pub(super) fn set_info(
    file_id: FileId,
    class: FileInformationClass,
    buffer: Bytes,
) -> SetInfoRequest {
    SetInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: class.0,
        file_id,
        buffer,
        ..SetInfoRequest::default()
    }
}

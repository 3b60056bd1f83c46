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
        let mut name = names.swap_remove(self.extra_random.below(NAMES_PER_CLIENT as u64) as usize);
        if name.exists && self.context.plan.options.renames_in_use && self.extra_random.percent(40)
        {
            let free = names.extract_if(.., |other| !other.exists).collect();
            names.extend(self.rename_in_use(name, free).await);
            return names.retain(|name| name.exists || !self.context.plan.options.new_names);
        }
        let free = names.iter().position(|other| !other.exists);
        let exists = match (name.exists, free) {
            (false, _) => self.create_random_file(&name.path).await,
            (true, Some(free))
                if self.context.plan.options.links && self.extra_random.percent(30) =>
            {
                let to = names.swap_remove(free);
                let (still_exists, linked) = self.link_and_remove(&name.path, &to.path).await;
                names.extend(linked.map(|linked| TrackedName { exists: linked, ..to }));
                still_exists
            }
            (true, Some(free)) if self.extra_random.percent(50) => {
                let to = names.swap_remove(free);
                let moved = self.rename(&name.path, &to.path).await;
                names.extend(moved.map(|moved| TrackedName { exists: moved, ..to }));
                moved.map(|moved| !moved)
            }
            (true, _) => self.remove(&name.path).await,
        };
        // A name that is used once tells which of its creations a notification is about.
        let is_retired = exists == Some(false) && self.context.plan.options.new_names;
        if let Some(exists) = exists.filter(|_| !is_retired) {
            name.exists = exists;
            names.push(name);
        }
    }

    pub(super) fn record_name_changing(&self, path: &str, appears: bool) {
        self.record(ClientEvent::NameChanging { path: path.to_owned(), appears });
    }

    /// Records that the server has confirmed the change. Returns `exists`.
    pub(super) fn record_name_changed(&self, path: &str, exists: bool) -> Option<bool> {
        self.record(ClientEvent::NameChanged { path: path.to_owned(), exists });
        (self.context.on_name_changed)();
        Some(exists)
    }

    /// Creates a file. Half of them are deleted on close. Returns whether the file then exists, if that is
    /// known.
    async fn create_random_file(&mut self, path: &str) -> Option<bool> {
        let delete_on_close = self.extra_random.percent(50);
        self.create_file(path, delete_on_close).await
    }

    /// Creates a file, which is deleted on close if `delete_on_close`. Returns whether it then exists, if that is
    /// known.
    pub(super) async fn create_file(&mut self, path: &str, delete_on_close: bool) -> Option<bool> {
        self.record_name_changing(path, true);
        let spec = OpenSpec { create_new: true, delete_on_close, ..OpenSpec::default() };
        let handle = self.open(path.to_owned(), spec).await?;
        if !delete_on_close {
            self.record_name_changed(path, true);
            if self.context.plan.options.aggressive_clients && self.extra_random.percent(50) {
                // As long as the file is open, no other notification makes up for one about its name.
                let stays_open = Duration::from_millis(self.extra_random.below(60));
                self.think(stays_open).await;
            }
            self.close(handle).await;
            return Some(true);
        }
        // The file is deleted with its handle, even if the handle expires.
        self.record_name_changing(path, false);
        if self.close(handle).await { self.record_name_changed(path, false) } else { None }
    }

    async fn remove(&mut self, path: &str) -> Option<bool> {
        self.record_name_changing(path, false);
        let spec = OpenSpec { delete_on_close: true, ..OpenSpec::default() };
        let handle = self.open(path.to_owned(), spec).await?;
        if self.close(handle).await { self.record_name_changed(path, false) } else { None }
    }

    /// Returns true if the file has the new name, false if it has kept the old one.
    pub(super) async fn rename(&mut self, from: &str, to: &str) -> Option<bool> {
        let spec = OpenSpec { for_rename: true, ..OpenSpec::default() };
        let Some(handle) = self.open(from.to_owned(), spec).await else { return Some(false) };
        self.record_name_changing(from, false);
        self.record_name_changing(to, true);
        let moved = self.set_name(handle, to, FileInformationClass::RENAME).await;
        if let Some(moved) = moved {
            self.record_name_changed(from, !moved);
            self.record_name_changed(to, moved);
        }
        self.close(handle).await;
        moved
    }

    /// Adds a second name to a file, and removes the first one while the file is open through the second.
    /// Returns for each name whether it then exists.
    async fn link_and_remove(&mut self, from: &str, to: &str) -> (Option<bool>, Option<bool>) {
        let Some(handle) = self.open(from.to_owned(), OpenSpec::default()).await else {
            return (Some(true), Some(false));
        };
        self.record_name_changing(to, true);
        let linked = self.set_name(handle, to, FileInformationClass::LINK).await;
        if let Some(linked) = linked {
            self.record_name_changed(to, linked);
        }
        self.close(handle).await;
        if linked != Some(true) {
            return (Some(true), linked);
        }
        let second_handle = self.open(to.to_owned(), OpenSpec::default()).await;
        let exists = self.remove(from).await;
        if let Some(second_handle) = second_handle {
            self.close(second_handle).await;
        }
        (exists, linked)
    }

    async fn set_name(
        &mut self,
        id: SimHandleId,
        to: &str,
        class: FileInformationClass,
    ) -> Option<bool> {
        self.set_activity("renaming");
        let started_at = Instant::now();
        let mut sent_before = false;
        while let Some(file_id) = self.attached_file_id(id).await {
            let name = FileRenameInformation { name: to.to_owned(), ..Default::default() };
            let request = set_info(file_id, class, name.to_bytes());
            let sent = self.context.recorder.now();
            match self.request(request, sent_before, self.timeouts()).await {
                Ok((NtStatus::SUCCESS, _)) => {
                    if class == FileInformationClass::RENAME
                        && let Some(handle) = self.handles.get_mut(&id)
                    {
                        handle.file = to.to_owned();
                    }
                    self.confirm_handle(id, sent);
                    return Some(true);
                }
                Ok((status, _)) if is_open_gone(status) => {
                    self.on_handle_lost(id, status);
                    return None;
                }
                Ok((status, _)) if !status.is_not_now() => {
                    self.confirm_handle(id, sent);
                    return (!sent_before).then_some(false);
                }
                Ok(_) => {
                    // A repeated request needs a higher ChannelSequence, and therefore a new connection.
                    sent_before = true;
                    self.drop_connection();
                }
                Err(_) => sent_before = true,
            }
            if !self.may_retry(started_at) {
                return None;
            }
            self.pause_before_retry().await;
        }
        None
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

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

use super::client::Client;
use super::handle::How;
use super::reclaim::is_gone;
use crate::event::{ClientEvent, HandleId};

/// Number of names that a client has at a time. There are few, so that each is used again soon.
const NAMES: usize = 3;

/// A path, and whether it exists.
pub(super) struct Name {
    pub path: String,
    pub there: bool,
}

impl Client {
    /// The directory for names that all clients of a volume share. Its path ends with a separator.
    pub(super) fn names_dir(&self) -> String {
        format!("names-{}\\", self.around.volume_of(self.id).0)
    }

    /// Changes names until the faults are over.
    pub(super) async fn keep_names(&mut self) {
        let dir = self.names_dir();
        let mut names = Vec::new();
        let mut kept = None;
        while !self.around.is_calm() && !self.around.recorder.is_over() {
            match self.later.below(10) {
                0..4 => self.list(&dir, &mut kept).await,
                _ => {
                    self.change_a_name(&dir, &mut names).await;
                    // The server does not notify a client of its own changes.
                    kept = kept.filter(|_| !self.around.plan.extras.restless);
                }
            }
            if self.later.percent(4) {
                self.wander();
            }
            let think = Duration::from_millis(self.later.below(80));
            match self.around.plan.extras.restless && kept.is_some() {
                true => self.show(&dir, &mut kept, think).await,
                false => self.think(think).await,
            }
        }
        // The last listing shows all names that are left.
        self.list(&dir, &mut kept).await;
    }

    /// Changes a random name. If its state becomes unknown, another name replaces it.
    async fn change_a_name(&mut self, dir: &str, names: &mut Vec<Name>) {
        if self.directory(dir).await.is_none() {
            return;
        }
        while names.len() < NAMES {
            self.names += 1;
            let path = format!("{dir}n-{}-{}", self.id.0, self.names);
            names.push(Name { path, there: false });
        }
        let mut name = names.swap_remove(self.later.below(NAMES as u64) as usize);
        if name.there && self.around.plan.extras.renames_in_use && self.later.percent(40) {
            let free = names.extract_if(.., |other| !other.there).collect();
            names.extend(self.rename_in_use(name, free).await);
            return names.retain(|name| name.there || !self.around.plan.extras.new_names);
        }
        let free = names.iter().position(|other| !other.there);
        let there = match (name.there, free) {
            (false, _) => self.make(&name.path).await,
            (true, Some(free)) if self.around.plan.extras.links && self.later.percent(30) => {
                let to = names.swap_remove(free);
                let (stays, linked) = self.link_and_remove(&name.path, &to.path).await;
                names.extend(linked.map(|linked| Name { there: linked, ..to }));
                stays
            }
            (true, Some(free)) if self.later.percent(50) => {
                let to = names.swap_remove(free);
                let moved = self.rename(&name.path, &to.path).await;
                names.extend(moved.map(|moved| Name { there: moved, ..to }));
                moved.map(|moved| !moved)
            }
            (true, _) => self.remove(&name.path).await,
        };
        // A name that is used once tells which of its creations a notification is about.
        let is_over = there == Some(false) && self.around.plan.extras.new_names;
        if let Some(there) = there.filter(|_| !is_over) {
            name.there = there;
            names.push(name);
        }
    }

    pub(super) fn changing(&self, path: &str, appears: bool) {
        self.tell(ClientEvent::NameChanging { path: path.to_owned(), appears });
    }

    /// Records that the server has confirmed the change. Returns `there`.
    pub(super) fn changed(&self, path: &str, there: bool) -> Option<bool> {
        self.tell(ClientEvent::NameChanged { path: path.to_owned(), there });
        (self.around.on_name)();
        Some(there)
    }

    /// Creates a file. Half of them are deleted on close. Returns whether the file then exists, if that is
    /// known.
    async fn make(&mut self, path: &str) -> Option<bool> {
        let deletes = self.later.percent(50);
        self.make_file(path, deletes).await
    }

    /// Creates a file, which is deleted on close if `deletes`. Returns whether it then exists, if that is
    /// known.
    pub(super) async fn make_file(&mut self, path: &str, deletes: bool) -> Option<bool> {
        self.changing(path, true);
        let how = How { exclusive: true, deletes, ..How::default() };
        let handle = self.open(path.to_owned(), how).await?;
        if !deletes {
            self.changed(path, true);
            if self.around.plan.extras.restless && self.later.percent(50) {
                // As long as the file is open, no other notification makes up for one about its name.
                let stays_open = Duration::from_millis(self.later.below(60));
                self.think(stays_open).await;
            }
            self.close(handle).await;
            return Some(true);
        }
        // The file is deleted with its handle, even if the handle expires.
        self.changing(path, false);
        if self.close(handle).await { self.changed(path, false) } else { None }
    }

    async fn remove(&mut self, path: &str) -> Option<bool> {
        self.changing(path, false);
        let how = How { deletes: true, ..How::default() };
        let handle = self.open(path.to_owned(), how).await?;
        if self.close(handle).await { self.changed(path, false) } else { None }
    }

    /// Returns true if the file has the new name, false if it has kept the old one.
    pub(super) async fn rename(&mut self, from: &str, to: &str) -> Option<bool> {
        let how = How { renames: true, ..How::default() };
        let Some(handle) = self.open(from.to_owned(), how).await else { return Some(false) };
        self.changing(from, false);
        self.changing(to, true);
        let moved = self.set_name(handle, to, FileInformationClass::RENAME).await;
        if let Some(moved) = moved {
            self.changed(from, !moved);
            self.changed(to, moved);
        }
        self.close(handle).await;
        moved
    }

    /// Adds a second name to a file, and removes the first one while the file is open through the second.
    /// Returns for each name whether it then exists.
    async fn link_and_remove(&mut self, from: &str, to: &str) -> (Option<bool>, Option<bool>) {
        let Some(handle) = self.open(from.to_owned(), How::default()).await else {
            return (Some(true), Some(false));
        };
        self.changing(to, true);
        let linked = self.set_name(handle, to, FileInformationClass::LINK).await;
        if let Some(linked) = linked {
            self.changed(to, linked);
        }
        self.close(handle).await;
        if linked != Some(true) {
            return (Some(true), linked);
        }
        let held = self.open(to.to_owned(), How::default()).await;
        let there = self.remove(from).await;
        if let Some(held) = held {
            self.close(held).await;
        }
        (there, linked)
    }

    async fn set_name(
        &mut self,
        id: HandleId,
        to: &str,
        class: FileInformationClass,
    ) -> Option<bool> {
        self.at("renaming");
        let begun = Instant::now();
        let mut sent_before = false;
        while let Some(file_id) = self.file_id(id).await {
            let name = FileRenameInformation { name: to.to_owned(), ..Default::default() };
            let request = set_info(file_id, class, name.to_bytes());
            let sent = self.around.recorder.now();
            match self.ask(request, sent_before, self.patience()).await {
                Ok((NtStatus::SUCCESS, _)) => {
                    if class == FileInformationClass::RENAME
                        && let Some(handle) = self.handles.get_mut(&id)
                    {
                        handle.file = to.to_owned();
                    }
                    self.confirm(id, sent);
                    return Some(true);
                }
                Ok((status, _)) if is_gone(status) => {
                    self.lost(id, status);
                    return None;
                }
                Ok((status, _)) if !status.is_not_now() => {
                    self.confirm(id, sent);
                    return (!sent_before).then_some(false);
                }
                Ok(_) => {
                    // A repeated request needs a higher ChannelSequence, and therefore a new connection.
                    sent_before = true;
                    self.drop_link();
                }
                Err(_) => sent_before = true,
            }
            if !self.goes_on(begun) {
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

//! Listings of a directory. They are cached under its lease, as blocks are under the lease of a file.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_proto::NtStatus;
use holdfast_proto::info::directory::{DirectoryClass, decode_listing};
use holdfast_proto::msg::Response;
use holdfast_proto::msg::query_directory::{QueryDirectoryFlags, QueryDirectoryRequest};
use holdfast_proto::types::{LeaseKey, LeaseState};
use tokio::time::Instant;

use super::client::Client;
use super::handle::How;
use super::reclaim::is_gone;
use crate::event::{At, ClientEvent, HandleId};

/// Output buffer size: enough for all names of a run, and one credit.
const LISTING_BYTES: u32 = 64 << 10;

/// How often a client that shows a directory lists it.
const GLANCE: Duration = Duration::from_millis(6);
/// How long a client shows a directory before it checks whether the run is over.
const SHOWS: Duration = Duration::from_millis(500);

/// A cached listing. It is valid as long as its lease has had no event since.
pub(super) struct Kept {
    key: LeaseKey,
    turns: u64,
    paths: BTreeSet<String>,
}

impl Client {
    /// The handle of the directory `dir`, whose path ends with a separator. Opens the directory if there is
    /// none.
    pub(super) async fn directory(&mut self, dir: &str) -> Option<HandleId> {
        let name = dir.trim_end_matches('\\');
        let open = self.handles.values().find(|handle| handle.file == name).map(|handle| handle.id);
        match open {
            Some(id) => Some(id),
            None => {
                let how = How { directory: true, ..How::default() };
                self.open(name.to_owned(), how).await
            }
        }
    }

    /// Lists the directory, from the cache if that is still valid.
    pub(super) async fn list(&mut self, dir: &str, kept: &mut Option<Kept>) {
        self.at("listing");
        let Some(id) = self.directory(dir).await else { return };
        if self.list_kept(dir, kept).await {
            return;
        }
        *kept = None;
        let Some(id) = self.renewed(dir, id).await else { return };
        let begun = Instant::now();
        while let Some(file_id) = self.file_id(id).await {
            let request = QueryDirectoryRequest {
                file_information_class: DirectoryClass::Names.class().0,
                flags: QueryDirectoryFlags::RESTART_SCANS,
                file_id,
                file_name: "*".to_owned(),
                output_buffer_length: LISTING_BYTES,
                ..QueryDirectoryRequest::default()
            };
            let invoked = self.around.recorder.now();
            let lease = self.handles.get(&id).and_then(|handle| handle.lease);
            let turns = lease.map(|key| (key, self.leases.lock().turns(key)));
            match self.ask(request, false, self.patience()).await {
                Ok((NtStatus::SUCCESS, Response::QueryDirectory(response))) => {
                    let Some(paths) = self.paths_of(dir, &response.output) else { return };
                    self.confirm(id, invoked);
                    self.listed(dir, paths.clone(), invoked, false);
                    *kept = turns.map(|(key, turns)| Kept { key, turns, paths });
                    return;
                }
                Ok((status, _)) if is_gone(status) => return self.lost(id, status),
                Ok((status, _)) if !status.is_not_now() => {
                    let what = format!("a listing is answered by {status}");
                    return self.tell(ClientEvent::BadAnswer { what });
                }
                Ok(_) | Err(_) => {}
            }
            if !self.goes_on(begun) {
                return;
            }
            self.pause_before_retry().await;
        }
    }

    /// Shows the directory for names until the faults are over.
    pub(super) async fn show_names(&mut self) {
        let dir = self.names_dir();
        let mut kept = None;
        while !self.around.is_calm() && !self.around.recorder.is_over() {
            self.list(&dir, &mut kept).await;
            self.show(&dir, &mut kept, SHOWS).await;
            self.think(GLANCE).await;
        }
    }

    /// Shows the directory for a while: lists it again and again, from the cache as long as that is valid.
    pub(super) async fn show(&mut self, dir: &str, kept: &mut Option<Kept>, time: Duration) {
        let until = Instant::now() + time;
        while kept.is_some() && Instant::now() < until {
            self.list(dir, kept).await;
            self.think(GLANCE).await;
        }
    }

    /// Opens the directory anew if the handle has lost its lease: only a new handle gets a lease under which the
    /// listing can be cached.
    async fn renewed(&mut self, dir: &str, id: HandleId) -> Option<HandleId> {
        let lease = self.handles.get(&id).and_then(|handle| handle.lease);
        let is_kept =
            lease.is_none_or(|key| self.leases.lock().state(key).contains(LeaseState::READ));
        if is_kept || !self.around.plan.extras.restless {
            return Some(id);
        }
        self.close(id).await;
        self.directory(dir).await
    }

    /// The lease of this client on the directory of a file. The client names it when it opens the file, so that its
    /// own changes do not end it.
    pub(super) fn directory_lease(&self, file: &str) -> Option<LeaseKey> {
        let (dir, _) = file.rsplit_once('\\').filter(|_| self.around.plan.extras.restless)?;
        self.handles.values().find(|handle| handle.file == dir)?.lease
    }

    fn paths_of(&self, dir: &str, listing: &[u8]) -> Option<BTreeSet<String>> {
        match decode_listing(DirectoryClass::Names, listing) {
            Ok(entries) => {
                let names = entries.into_iter().map(|entry| entry.name);
                let real = names.filter(|name| name != "." && name != "..");
                Some(real.map(|name| format!("{dir}{name}")).collect())
            }
            Err(error) => {
                let what = format!("a listing that is none: {error}");
                self.tell(ClientEvent::BadAnswer { what });
                None
            }
        }
    }

    fn listed(&self, dir: &str, paths: BTreeSet<String>, invoked: At, cached: bool) {
        self.tell(ClientEvent::Listed { dir: dir.to_owned(), paths, invoked, cached });
    }

    /// Lists the directory from the cache. An ECHO before it makes sure that all earlier lease breaks are
    /// processed.
    async fn list_kept(&mut self, dir: &str, kept: &Option<Kept>) -> bool {
        let Some(kept) = kept else { return false };
        let invoked = self.around.recorder.now();
        if !self.is_good(kept) || !self.echo().await || !self.is_good(kept) {
            return false;
        }
        self.listed(dir, kept.paths.clone(), invoked, true);
        true
    }

    fn is_good(&self, kept: &Kept) -> bool {
        let leases = self.leases.lock();
        leases.turns(kept.key) == kept.turns && leases.state(kept.key).contains(LeaseState::READ)
    }
}

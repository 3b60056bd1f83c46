//! Listings of a directory. They are cached under its lease, as blocks are under the lease of a file.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_proto::NtStatus;
use holdfast_proto::info::directory::{DirectoryClass, decode_listing};
use holdfast_proto::msg::Response;
use holdfast_proto::msg::query_directory::{QueryDirectoryFlags, QueryDirectoryRequest};
use holdfast_proto::types::{LeaseKey, LeaseState};
use tokio::time::Instant;

use super::client::SimClient;
use super::handle::OpenSpec;
use super::reclaim::is_open_gone;
use crate::event::{ClientEvent, SimHandleId};

/// Output buffer size: enough for all names of a run, and one credit.
const LISTING_BYTES: u32 = 64 << 10;

/// Interval between two listings of a client that polls a directory.
const LIST_INTERVAL: Duration = Duration::from_millis(6);
/// How long a client polls a directory before it checks whether the run is over.
const POLL_ROUND: Duration = Duration::from_millis(500);

/// A cached listing. It is valid as long as its lease has had no event since.
pub(super) struct CachedListing {
    key: LeaseKey,
    cache_version: u64,
    paths: BTreeSet<String>,
}

impl SimClient {
    /// The handle of the directory `dir`, whose path ends with a separator. Opens the directory if there is
    /// none.
    pub(super) async fn directory_handle(&mut self, dir: &str) -> Option<SimHandleId> {
        let name = dir.trim_end_matches('\\');
        let open = self.handles.values().find(|handle| handle.file == name).map(|handle| handle.id);
        match open {
            Some(id) => Some(id),
            None => {
                let spec = OpenSpec { directory: true, ..OpenSpec::default() };
                self.open(name.to_owned(), spec).await
            }
        }
    }

    /// Lists the directory, from the cache if that is still valid.
    pub(super) async fn list(&mut self, dir: &str, cache: &mut Option<CachedListing>) {
        self.set_activity("listing");
        let Some(id) = self.directory_handle(dir).await else { return };
        if self.list_from_cache(dir, cache).await {
            return;
        }
        *cache = None;
        let Some(id) = self.reopen_if_lease_lost(dir, id).await else { return };
        let started_at = Instant::now();
        while let Some(file_id) = self.attached_file_id(id).await {
            let request = QueryDirectoryRequest {
                file_information_class: DirectoryClass::Names.class().0,
                flags: QueryDirectoryFlags::RESTART_SCANS,
                file_id,
                file_name: "*".to_owned(),
                output_buffer_length: LISTING_BYTES,
                ..QueryDirectoryRequest::default()
            };
            let invoked = self.context.recorder.now();
            let lease = self.handles.get(&id).and_then(|handle| handle.lease);
            let cache_version = lease.map(|key| (key, self.leases.lock().cache_version(key)));
            match self.request(request, self.timeouts()).await {
                Ok((NtStatus::SUCCESS, Response::QueryDirectory(response))) => {
                    let Some(paths) = self.decode_paths(dir, &response.output) else { return };
                    self.confirm_handle(id, invoked);
                    self.record(ClientEvent::Listed {
                        dir: dir.to_owned(),
                        paths: paths.clone(),
                        invoked,
                        cached: false,
                    });
                    *cache = cache_version.map(|(key, cache_version)| CachedListing {
                        key,
                        cache_version,
                        paths,
                    });
                    return;
                }
                Ok((status, _)) if is_open_gone(status) => return self.on_handle_lost(id, status),
                Ok((status, _)) if !status.is_not_now() => {
                    let description = format!("a listing gets the status {status}");
                    return self.record(ClientEvent::BadResponse { description });
                }
                Ok(_) | Err(_) => {}
            }
            if !self.may_retry(started_at) {
                return;
            }
            self.pause_before_retry().await;
        }
    }

    /// Polls the shared directory of names until the faults are over.
    pub(super) async fn run_directory_poller(&mut self) {
        let dir = self.names_dir();
        let mut cache = None;
        while !self.context.have_faults_ended() && !self.context.recorder.has_violation() {
            self.list(&dir, &mut cache).await;
            self.poll_directory(&dir, &mut cache, POLL_ROUND).await;
            self.think(LIST_INTERVAL).await;
        }
    }

    /// Lists the directory repeatedly for a while, from the cache as long as that is valid.
    pub(super) async fn poll_directory(
        &mut self,
        dir: &str,
        cache: &mut Option<CachedListing>,
        time: Duration,
    ) {
        let until = Instant::now() + time;
        while cache.is_some() && Instant::now() < until {
            self.list(dir, cache).await;
            self.think(LIST_INTERVAL).await;
        }
    }

    /// Opens the directory anew if the handle has lost its lease: only a new handle gets a lease under which the
    /// listing can be cached.
    async fn reopen_if_lease_lost(&mut self, dir: &str, id: SimHandleId) -> Option<SimHandleId> {
        let lease = self.handles.get(&id).and_then(|handle| handle.lease);
        let has_lease =
            lease.is_none_or(|key| self.leases.lock().state(key).contains(LeaseState::READ));
        if has_lease || !self.context.plan.options.aggressive_clients {
            return Some(id);
        }
        self.close(id).await;
        self.directory_handle(dir).await
    }

    /// The lease of this client on the directory of a file. The client names it when it opens the file, so that its
    /// own changes do not end it.
    pub(super) fn directory_lease(&self, file: &str) -> Option<LeaseKey> {
        let (dir, _) =
            file.rsplit_once('\\').filter(|_| self.context.plan.options.aggressive_clients)?;
        self.handles.values().find(|handle| handle.file == dir)?.lease
    }

    fn decode_paths(&self, dir: &str, listing: &[u8]) -> Option<BTreeSet<String>> {
        match decode_listing(DirectoryClass::Names, listing) {
            Ok(entries) => {
                let names = entries.into_iter().map(|entry| entry.name);
                let real = names.filter(|name| name != "." && name != "..");
                Some(real.map(|name| format!("{dir}{name}")).collect())
            }
            Err(error) => {
                let description = format!("a listing that is none: {error}");
                self.record(ClientEvent::BadResponse { description });
                None
            }
        }
    }

    /// Lists the directory from the cache. An ECHO before it makes sure that all earlier lease breaks are
    /// processed.
    async fn list_from_cache(&mut self, dir: &str, cache: &Option<CachedListing>) -> bool {
        let Some(cache) = cache else { return false };
        let invoked = self.context.recorder.now();
        if !self.is_cache_valid(cache) || !self.echo().await || !self.is_cache_valid(cache) {
            return false;
        }
        let paths = cache.paths.clone();
        self.record(ClientEvent::Listed { dir: dir.to_owned(), paths, invoked, cached: true });
        true
    }

    fn is_cache_valid(&self, cache: &CachedListing) -> bool {
        let leases = self.leases.lock();
        leases.cache_version(cache.key) == cache.cache_version
            && leases.state(cache.key).contains(LeaseState::READ)
    }
}

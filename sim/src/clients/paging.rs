//! A listing in many small parts, through one node after the other. A client that loses a response asks for the same
//! part again through another node, and must not miss a name.

use std::collections::BTreeSet;

use holdfast_client::NoResponse;
use holdfast_proto::NtStatus;
use holdfast_proto::info::directory::{DirectoryClass, decode_listing};
use holdfast_proto::msg::Response;
use holdfast_proto::msg::query_directory::{QueryDirectoryFlags, QueryDirectoryRequest};

use super::channel::file_request;
use super::client::SimClient;
use super::handle::OpenSpec;
use super::reclaim::is_open_gone;
use crate::event::{ClientEvent, SimHandleId};

/// Number of files in the directory.
const FILE_COUNT: usize = 7;
/// Output buffer size: enough for two or three names.
const PAGE_BYTES: u32 = 64;
/// How often the client loses a response.
const LOST_RESPONSES_MAX: u32 = 3;

impl SimClient {
    /// Makes a directory with some files, and lists it. Reports names that are missing.
    pub(super) async fn test_paged_listing(&mut self) {
        self.set_activity("paging");
        let dir = format!("pages-{}", self.id.0);
        let Some(id) =
            self.open(dir.clone(), OpenSpec { directory: true, ..OpenSpec::default() }).await
        else {
            return;
        };
        // Only a persistent handle keeps its position in a listing when it moves.
        let is_persistent = self.handles.get(&id).is_some_and(|handle| handle.is_persistent);
        if is_persistent && let Ok(names) = self.fill_directory(&dir).await {
            let listed = self.list_in_pages(id).await;
            let missing = listed.map(|listed| names.difference(&listed).cloned().collect());
            if let Some(missing) = missing.filter(|missing: &Vec<String>| !missing.is_empty()) {
                let description =
                    format!("a listing through several nodes lacks {}", missing.join(", "));
                self.record(ClientEvent::BadResponse { description });
            }
        }
        self.close(id).await;
    }

    async fn fill_directory(&self, dir: &str) -> Result<BTreeSet<String>, NoResponse> {
        let channel = self.current_channel().ok_or(NoResponse)?;
        let mut names = BTreeSet::new();
        for number in 0..FILE_COUNT {
            let name = format!("page{number}");
            if let Ok(file) = channel.open(file_request(&format!("{dir}\\{name}"))).await? {
                channel.close(file).await?;
                names.insert(name);
            }
        }
        Ok(names)
    }

    /// All names that the client gets. None if the listing does not come to its end.
    async fn list_in_pages(&mut self, id: SimHandleId) -> Option<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        let mut losses = 0;
        let mut flags = QueryDirectoryFlags::RESTART_SCANS;
        loop {
            let request = QueryDirectoryRequest {
                file_information_class: DirectoryClass::Names.class().0,
                flags,
                file_id: self.attached_file_id(id).await?,
                file_name: "*".to_owned(),
                output_buffer_length: PAGE_BYTES,
                ..QueryDirectoryRequest::default()
            };
            match self.request(request, self.timeouts()).await {
                Ok((NtStatus::SUCCESS, _))
                    if losses < LOST_RESPONSES_MAX && self.extra_random.percent(40) =>
                {
                    // As if this response had not arrived.
                    losses += 1;
                    self.switch_node();
                }
                Ok((NtStatus::SUCCESS, Response::QueryDirectory(response))) => {
                    let entries = decode_listing(DirectoryClass::Names, &response.output).ok()?;
                    names.extend(entries.into_iter().map(|entry| entry.name));
                    flags = QueryDirectoryFlags::NONE;
                }
                Ok((NtStatus::NO_MORE_FILES, _)) => return Some(names),
                Ok((status, _)) if status.is_not_now() => self.pause_before_retry().await,
                Ok((status, _)) if is_open_gone(status) => {
                    self.on_handle_lost(id, status);
                    return None;
                }
                Ok((status, _)) => {
                    let description = format!("a part of a listing gets the status {status}");
                    self.record(ClientEvent::BadResponse { description });
                    return None;
                }
                Err(NoResponse) => {}
            }
        }
    }
}

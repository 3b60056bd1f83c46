//! A listing in many small parts, through one node after the other. A client that loses a response asks for the same part
//! again through another node, and must not miss a name.

use std::collections::BTreeSet;

use holdfast_client::NoAnswer;
use holdfast_proto::NtStatus;
use holdfast_proto::info::directory::{DirectoryClass, decode_listing};
use holdfast_proto::msg::Response;
use holdfast_proto::msg::query_directory::{QueryDirectoryFlags, QueryDirectoryRequest};

use super::client::Client;
use super::handle::How;
use super::line::file_request;
use super::reclaim::is_gone;
use crate::event::{ClientEvent, HandleId};

/// Number of files in the directory.
const FILES: usize = 7;
/// Output buffer size: enough for two or three names.
const PART_BYTES: u32 = 64;
/// How often the client loses a response.
const LOSSES: u32 = 3;

impl Client {
    /// Makes a directory with some files, and lists it. Reports names that are missing.
    pub(super) async fn page_through_nodes(&mut self) {
        self.at("paging");
        let dir = format!("pages-{}", self.id.0);
        let Some(id) = self.open(dir.clone(), How { directory: true, ..How::default() }).await
        else {
            return;
        };
        // Only a persistent handle keeps its position in a listing when it moves.
        let is_promised = self.handles.get(&id).is_some_and(|handle| handle.promised);
        if is_promised && let Ok(names) = self.fill(&dir).await {
            let listed = self.list_in_parts(id).await;
            let missing = listed.map(|listed| names.difference(&listed).cloned().collect());
            if let Some(missing) = missing.filter(|missing: &Vec<String>| !missing.is_empty()) {
                let what = format!("a listing through several nodes lacks {}", missing.join(", "));
                self.tell(ClientEvent::BadAnswer { what });
            }
        }
        self.close(id).await;
    }

    async fn fill(&self, dir: &str) -> Result<BTreeSet<String>, NoAnswer> {
        let line = self.line().ok_or(NoAnswer)?;
        let mut names = BTreeSet::new();
        for number in 0..FILES {
            let name = format!("page{number}");
            if let Ok(file) = line.open(file_request(&format!("{dir}\\{name}"))).await? {
                line.close(file).await?;
                names.insert(name);
            }
        }
        Ok(names)
    }

    /// All names that the client gets. None if the listing does not come to its end.
    async fn list_in_parts(&mut self, id: HandleId) -> Option<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        let mut losses = 0;
        let mut flags = QueryDirectoryFlags::RESTART_SCANS;
        loop {
            let request = QueryDirectoryRequest {
                file_information_class: DirectoryClass::Names.class().0,
                flags,
                file_id: self.file_id(id).await?,
                file_name: "*".to_owned(),
                output_buffer_length: PART_BYTES,
                ..QueryDirectoryRequest::default()
            };
            match self.ask(request, false, self.patience()).await {
                Ok((NtStatus::SUCCESS, _)) if losses < LOSSES && self.later.percent(40) => {
                    // As if this response had not arrived.
                    losses += 1;
                    self.wander();
                }
                Ok((NtStatus::SUCCESS, Response::QueryDirectory(response))) => {
                    let entries = decode_listing(DirectoryClass::Names, &response.output).ok()?;
                    names.extend(entries.into_iter().map(|entry| entry.name));
                    flags = QueryDirectoryFlags::NONE;
                }
                Ok((NtStatus::NO_MORE_FILES, _)) => return Some(names),
                Ok((status, _)) if status.is_not_now() => self.pause_before_retry().await,
                Ok((status, _)) if is_gone(status) => {
                    self.lost(id, status);
                    return None;
                }
                Ok((status, _)) => {
                    let what = format!("a part of a listing is answered by {status}");
                    self.tell(ClientEvent::BadAnswer { what });
                    return None;
                }
                Err(NoAnswer) => {}
            }
        }
    }
}

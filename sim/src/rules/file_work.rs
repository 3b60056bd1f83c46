//! Short pieces of work with one file: an open, at most one request, and the close.

use holdfast_proto::msg::{CreateRequest, Request};
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions, FileId};

use super::client::RuleClient;
use super::{RuleResult, requests};

/// In the order of how much they change: nothing, data, names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FileWork {
    Read,
    Lock,
    Write,
    Overwrite,
    /// Creates a file beside the existing one.
    Create,
    Rename,
    DeleteOnClose,
    Delete,
}

impl FileWork {
    pub const ALL: [FileWork; 8] = {
        use FileWork::*;
        [Read, Lock, Write, Overwrite, Create, Rename, DeleteOnClose, Delete]
    };

    pub fn changes_storage(self) -> bool {
        self >= FileWork::Write
    }

    pub fn changes_names(self) -> bool {
        self >= FileWork::Create
    }

    /// The CREATE with which the work on the existing `file` begins.
    pub fn open_request(self, file: &str) -> CreateRequest {
        let plain = requests::open(file, requests::READ_WRITE | AccessMask::DELETE);
        match self {
            FileWork::Overwrite => {
                CreateRequest { create_disposition: CreateDisposition::OVERWRITE, ..plain }
            }
            FileWork::Create => requests::create(&sibling_of(file), requests::READ_WRITE),
            FileWork::DeleteOnClose => {
                CreateRequest { create_options: CreateOptions::DELETE_ON_CLOSE, ..plain }
            }
            _ => plain,
        }
    }

    /// The request between the open and the close.
    pub fn request(self, file: &str, file_id: FileId) -> Option<Request> {
        match self {
            FileWork::Lock => Some(requests::lock(file_id, 0)),
            FileWork::Write => Some(requests::write(file_id, 0, 1)),
            FileWork::Rename => Some(requests::rename(file_id, &sibling_of(file), false)),
            FileWork::Delete => Some(requests::delete(file_id)),
            _ => None,
        }
    }

    /// Does the rest of the work with its open.
    pub async fn finish(self, client: &RuleClient, file: &str, file_id: FileId) -> RuleResult {
        if let Some(request) = self.request(file, file_id) {
            client.perform(request).await?;
        }
        client.close(file_id).await
    }
}

/// The name that is created, or that the file gets.
pub fn sibling_of(file: &str) -> String {
    format!("{file}.new")
}

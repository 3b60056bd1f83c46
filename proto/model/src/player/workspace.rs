//! The directories in which histories are played. Nothing here is judged.

use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_client::connection::ConnectionMonitor;
use holdfast_client::{ResponseTimeouts, SmbConnection};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::negotiate::GlobalCapabilities;
use holdfast_proto::msg::tree_connect::ShareCapabilities;
use holdfast_proto::msg::{CreateRequest, CreateResponse, Request, Response};
use holdfast_proto::types::{AccessMask, CreateDisposition, FileAttributes, FileId, SessionId};

use super::SessionPool;
use super::requests::WireCodec;
use super::responses::{directory_entries, kind};
use super::target::{ChannelRole, ConnectError, LoggedOnConnection, LogonParameters, TargetServer};
use crate::operation::{
    BLOCKS_MAX, BlockRange, HandleOperation, HistoryClientId, HistoryHandleId, ModelFileKind,
    OpenParameters, ShareKind,
};
use crate::path::ModelPath;

/// Levels of directories that are removed at most. A history can make at most one for each of its steps.
const DEPTH_MAX: usize = 64;
/// The client for which the requests of a [`DirectorySession`] are encoded.
pub(super) const WORKSPACE_CLIENT: HistoryClientId = HistoryClientId(0);

#[derive(Debug, thiserror::Error)]
pub enum WorkspaceError {
    #[error(transparent)]
    NoSession(#[from] ConnectError),
    #[error("the server does not answer a request for {0:?}")]
    NoResponse(String),
    #[error("the server refuses a request for {0:?}: {1}")]
    Refused(String, NtStatus),
    #[error("the server has an invalid listing or too many levels of directories at {0:?}")]
    InvalidListing(String),
    #[error(
        "the share {1:?} of {0} has other files than the first one; name nodes of one cluster, and shares of one directory"
    )]
    OtherFiles(SocketAddr, String),
}

/// Logons report what is wrong with them by their result, and other responses are not judged here.
struct IgnoringWatcher;

impl ConnectionMonitor for IgnoringWatcher {
    fn protocol_violation(&self, _what: String) {}

    fn received_after_close(&self, _bytes: usize) {}
}

/// A session for work on directories. Their paths count from the root of the share, with backslashes.
pub struct DirectorySession<'a> {
    pub(super) target: &'a TargetServer,
    link: LoggedOnConnection,
}

impl<'a> DirectorySession<'a> {
    /// Logs on to a share of a node. Both are counted modulo their number.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses the logon.
    pub async fn connect(
        target: &'a TargetServer,
        node: usize,
        share: usize,
    ) -> Result<DirectorySession<'a>, ConnectError> {
        let login = LogonParameters {
            node,
            share,
            client_guid: target.new_guid(),
            session: &mut SessionId(0),
            channel: ChannelRole::Only,
            is_mac: false,
        };
        let link = target.log_on(login, Arc::new(IgnoringWatcher), |_| {}).await?;
        Ok(DirectorySession { target, link })
    }

    /// Creates a directory through the first node, in a session that the pool keeps.
    ///
    /// # Errors
    /// The name exists, or the server refuses or does not answer.
    pub async fn create_directory_in_pool(
        target: &'a TargetServer,
        pool: &mut SessionPool,
        path: &str,
    ) -> Result<(), WorkspaceError> {
        let session = match pool.workspace.take() {
            Some(link) => DirectorySession { target, link },
            None => DirectorySession::connect(target, 0, 0).await?,
        };
        session.create_directory(path).await?;
        pool.workspace = Some(session.link);
        Ok(())
    }

    /// True if the first node binds a second channel to a session.
    pub(super) async fn probe_multichannel(&self) -> Result<bool, ConnectError> {
        let client_guid = self.target.new_guid();
        let log_on = async |channel| {
            let session = &mut SessionId(0);
            let login =
                LogonParameters { node: 0, share: 0, client_guid, session, channel, is_mac: false };
            self.target.log_on(login, Arc::new(IgnoringWatcher), |_| {}).await
        };
        let first = log_on(ChannelRole::First).await?;
        // A balancer in front of a cluster may pass the second connection to another node, which refuses it.
        Ok(first.allows_binding() && log_on(ChannelRole::Second(&first)).await.is_ok())
    }

    /// What the server has announced for the share.
    pub fn share_kind(&self) -> ShareKind {
        let logged_on = &self.link.logged_on;
        let has = |capability| logged_on.share.capabilities.contains(capability);
        ShareKind {
            continuously_available: has(ShareCapabilities::CONTINUOUS_AVAILABILITY)
                && logged_on.server.capabilities.contains(GlobalCapabilities::PERSISTENT_HANDLES),
            scale_out: has(ShareCapabilities::SCALEOUT),
        }
    }

    /// Creates a directory.
    ///
    /// # Errors
    /// The name exists, or the server refuses or does not answer.
    pub async fn create_directory(&self, path: &str) -> Result<(), WorkspaceError> {
        let open =
            OpenParameters::plain(ModelPath::default(), ModelFileKind::Directory, AccessMask::NONE);
        let created = self
            .open(path, &OpenParameters { disposition: CreateDisposition::CREATE, ..open })
            .await?;
        self.on_handle(path, created.file_id, HandleOperation::Close).await.map(drop)
    }

    /// The first byte of each block of a file.
    pub(super) async fn read_blocks(
        &self,
        path: &str,
        block_size: u32,
    ) -> Result<Vec<u8>, WorkspaceError> {
        let open =
            OpenParameters::plain(ModelPath::default(), ModelFileKind::File, AccessMask::READ_DATA);
        let file_id = self.open(path, &open).await?.file_id;
        let read = HandleOperation::Read(BlockRange { offset: 0, length: BLOCKS_MAX });
        let response = self
            .request(
                path,
                WireCodec::new(self.target, path, block_size).on_handle(
                    WORKSPACE_CLIENT,
                    file_id,
                    &read,
                ),
            )
            .await;
        self.on_handle(path, file_id, HandleOperation::Close).await?;
        match response {
            Ok(Response::Read(read)) => {
                Ok(read.data.iter().step_by(block_size as usize).copied().collect())
            }
            Ok(_) | Err(WorkspaceError::Refused(_, NtStatus::END_OF_FILE)) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// The names in a directory, with their kinds. Of a large one, only the first ones.
    ///
    /// # Errors
    /// The server refuses or does not answer.
    pub async fn list(&self, path: &str) -> Result<Vec<(String, ModelFileKind)>, WorkspaceError> {
        let open = OpenParameters::plain(
            ModelPath::default(),
            ModelFileKind::Directory,
            AccessMask::READ_DATA,
        );
        let file_id = self.open(path, &open).await?.file_id;
        let listing = self.on_handle(path, file_id, HandleOperation::List).await;
        self.on_handle(path, file_id, HandleOperation::Close).await?;
        let entries = match listing {
            Ok(Response::QueryDirectory(listing)) => directory_entries(&listing.output).ok(),
            // The root of a share may lack "." and "..".
            Err(WorkspaceError::Refused(_, NtStatus::NO_SUCH_FILE | NtStatus::NO_MORE_FILES)) => {
                Some(Vec::new())
            }
            Err(error) => return Err(error),
            Ok(_) => None,
        };
        let entries = entries.ok_or_else(|| WorkspaceError::InvalidListing(path.to_owned()))?;
        Ok(entries.into_iter().map(|entry| (entry.name, kind(entry.attributes))).collect())
    }

    /// Removes the directory of a history with everything in it.
    ///
    /// # Errors
    /// The server refuses or does not answer.
    pub async fn remove_tree(&self, path: &str) -> Result<(), WorkspaceError> {
        let mut found = vec![(path.to_owned(), ModelFileKind::Directory, 0)];
        let mut next = 0;
        while let Some((directory, kind, depth)) = found.get(next).cloned() {
            next += 1;
            if kind == ModelFileKind::File {
                continue;
            }
            for (name, kind) in self.list(&directory).await? {
                // A name from the network must not lead out of the directory.
                if depth == DEPTH_MAX || name.contains(['\\', '/']) {
                    return Err(WorkspaceError::InvalidListing(directory));
                }
                found.push((format!("{directory}\\{name}"), kind, depth + 1));
            }
        }
        for (path, kind, _) in found.iter().rev() {
            let open = OpenParameters::plain(ModelPath::default(), *kind, AccessMask::DELETE);
            let opened = self.open(path, &open).await?;
            let file_id = opened.file_id;
            if opened.file_attributes.contains(FileAttributes::READONLY) {
                self.clear_attributes(path).await?;
            }
            let deleted =
                self.on_handle(path, file_id, HandleOperation::SetDeletePending(true)).await;
            self.on_handle(path, file_id, HandleOperation::Close).await.and(deleted)?;
        }
        Ok(())
    }

    async fn clear_attributes(&self, path: &str) -> Result<(), WorkspaceError> {
        let open =
            OpenParameters::plain(ModelPath::default(), ModelFileKind::File, AccessMask::NONE);
        let request = self.codec(path).create(WORKSPACE_CLIENT, HistoryHandleId(0), &open);
        let file_id = self.create(path, request.into()).await?.file_id;
        let cleared = self
            .on_handle(path, file_id, HandleOperation::SetAttributes(FileAttributes::NONE))
            .await;
        self.on_handle(path, file_id, HandleOperation::Close).await.and(cleared).map(drop)
    }

    pub(super) async fn open(
        &self,
        directory: &str,
        open: &OpenParameters,
    ) -> Result<CreateResponse, WorkspaceError> {
        let mut request: CreateRequest =
            self.codec(directory).create(WORKSPACE_CLIENT, HistoryHandleId(0), open);
        // Only histories set times, and a recycle bin would refuse this right.
        request.desired_access = request.desired_access.without(AccessMask::WRITE_ATTRIBUTES);
        self.create(directory, request.into()).await
    }

    pub(super) async fn create(
        &self,
        directory: &str,
        request: Request,
    ) -> Result<CreateResponse, WorkspaceError> {
        match self.request(directory, request).await? {
            Response::Create(opened) => Ok(opened),
            _ => Err(WorkspaceError::NoResponse(directory.to_owned())),
        }
    }

    pub(super) async fn on_handle(
        &self,
        path: &str,
        file_id: FileId,
        operation: HandleOperation,
    ) -> Result<Response, WorkspaceError> {
        self.request(path, self.codec(path).on_handle(WORKSPACE_CLIENT, file_id, &operation)).await
    }

    pub(super) fn codec(&self, directory: &str) -> WireCodec {
        WireCodec::new(self.target, directory, 1)
    }

    async fn request(&self, path: &str, request: Request) -> Result<Response, WorkspaceError> {
        let limit = self.target.timeouts.response;
        let timeouts =
            ResponseTimeouts { response: limit, after_interim: limit, cancel_on_timeout: false };
        match self.link.connection.request(&request, self.link.envelope(), timeouts).await {
            Ok((NtStatus::SUCCESS, response)) => Ok(response),
            Ok((status, _)) => Err(WorkspaceError::Refused(path.to_owned(), status)),
            Err(_) => Err(WorkspaceError::NoResponse(path.to_owned())),
        }
    }
}

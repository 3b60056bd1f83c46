//! Requests of a client that are under way at the same time, over one connection. They are sent after the faults, when all
//! nodes are well, so that each has a time limit.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::{Exchange, NoAnswer, Patience};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::lock::{LockElement, LockFlags};
use holdfast_proto::msg::{CloseRequest, CreateRequest, Envelope, LockRequest, Request, Response};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileId, SessionId, ShareAccess,
};
use tokio::time::Instant;

use super::client::Client;
use super::connection::Connection;
use super::logon::Logon;
use super::{SMB_PORT, USER, guid};
use crate::event::ClientEvent;
use crate::world::address::node_ip;

/// Time limit for each answer. Storage and network may be slow, but they work.
pub(super) const SOON: Duration = Duration::from_secs(15);

/// The connection of a client, for requests that are sent at the same time.
pub(super) struct Line {
    pub(super) connection: Connection,
    pub(super) envelope: Envelope,
}

impl Line {
    pub(super) fn is_closed(&self) -> bool {
        self.connection.is_closed()
    }

    /// Sends a request. If it has to wait for longer than `pending`, cancels it.
    pub(super) async fn ask(
        &self,
        request: impl Into<Request>,
        pending: Duration,
    ) -> Result<(NtStatus, Response), NoAnswer> {
        let (request, begun) = (request.into(), Instant::now());
        let patience = Patience { answer: SOON, pending, cancel: true };
        let answer = self.connection.ask(&request, self.envelope, patience).await;
        if answer.is_err() && !self.is_closed() {
            let (opcode, waited) = (request.opcode(), begun.elapsed());
            let what =
                format!("{opcode:?} is not answered for {waited:?} although all nodes are well");
            self.connection.tell(ClientEvent::BadAnswer { what });
        }
        answer
    }

    /// Returns the FileId of an open, and the status if the request was refused.
    pub(super) async fn open(
        &self,
        request: CreateRequest,
    ) -> Result<Result<FileId, NtStatus>, NoAnswer> {
        Ok(match self.ask(request, SOON).await? {
            (NtStatus::SUCCESS, Response::Create(created)) => Ok(created.file_id),
            (status, _) => Err(status),
        })
    }

    pub(super) async fn lock(
        &self,
        file_id: FileId,
        flags: LockFlags,
        pending: Duration,
    ) -> Result<NtStatus, NoAnswer> {
        let locks = vec![LockElement { offset: 0, length: 512, flags }];
        let request = LockRequest { file_id, locks, ..LockRequest::default() };
        Ok(self.ask(request, pending).await?.0)
    }

    pub(super) async fn close(&self, file_id: FileId) -> Result<NtStatus, NoAnswer> {
        Ok(self.ask(CloseRequest { file_id, ..CloseRequest::default() }, SOON).await?.0)
    }
}

impl Client {
    /// Opens a further connection to a node: a channel of the session that `binds` has, or a session of its own. None if
    /// the node cannot be reached.
    pub(super) async fn further_line(&mut self, node: u64, binds: Option<&Line>) -> Option<Line> {
        let logon = Logon {
            client: self.id,
            client_guid: match binds {
                Some(_) => self.client_guid,
                None => guid(&mut self.later),
            },
            recorder: &self.around.recorder,
            leases: &Arc::default(),
            previous: SessionId(0),
            binds: binds.map(|first| (&first.connection, first.envelope.session)),
            volume: self.around.volume_of(self.id),
            user: USER,
            torn: None,
            limit: self.around.plan.workload.patience,
        };
        let address = SocketAddr::new(node_ip(node), SMB_PORT);
        let link = logon.run(node, address, &mut self.later, &mut SessionId(0)).await.ok()?;
        let envelope = Envelope { session: link.session, tree: link.tree, ..Envelope::default() };
        Some(Line { connection: link.connection, envelope })
    }

    /// The present connection. None if there is none.
    pub(super) fn line(&self) -> Option<Line> {
        let link = self.link.as_ref()?;
        let envelope = Envelope {
            session: link.session,
            tree: link.tree,
            channel_sequence: self.channel_sequence,
            replay: false,
        };
        Some(Line { connection: link.connection.clone(), envelope })
    }
}

/// Opens a file for reading and writing, and creates it if there is none. The open ends with its connection.
pub(super) fn file_request(name: &str) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::FILE_GENERIC_READ | AccessMask::FILE_GENERIC_WRITE,
        share_access: ShareAccess(7),
        create_disposition: CreateDisposition::OPEN_IF,
        create_options: CreateOptions::NON_DIRECTORY_FILE,
        name: name.to_owned(),
        ..CreateRequest::default()
    }
}

/// Opens a directory, and creates it if there is none. The open ends with its connection.
pub(super) fn directory_request(name: &str) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::FILE_GENERIC_READ,
        create_options: CreateOptions::DIRECTORY_FILE,
        ..file_request(name)
    }
}

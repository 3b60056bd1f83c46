//! Requests of a client that are under way at the same time, over one connection. They are sent after the faults, when all
//! nodes are well, so that each has a time limit.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::{Exchange, NoAnswer, Patience};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{LeaseContext, LeaseFlags, LeaseV2};
use holdfast_proto::msg::lock::{LockElement, LockFlags};
use holdfast_proto::msg::{
    CloseRequest, CreateContexts, CreateRequest, Envelope, LockRequest, Request, Response,
};
use holdfast_proto::types::{
    AccessMask, ClientGuid, CreateDisposition, CreateOptions, FileId, LeaseKey, LeaseState,
    OplockLevel, SessionId, ShareAccess,
};
use tokio::time::Instant;

use super::client::Client;
use super::connection::Connection;
use super::logon::Logon;
use super::{SMB_PORT, USER, guid, share_of};
use crate::event::ClientEvent;
use crate::world::address::node_ip;

/// Time limit for each answer. Storage and network may be slow, but they work.
pub(super) const SOON: Duration = Duration::from_secs(15);

/// The connection of a client, for requests that are sent at the same time.
pub(super) struct Line {
    pub(super) connection: Connection,
    pub(super) envelope: Envelope,
}

/// The machine that opens a further connection, and its share.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) client_guid: ClientGuid,
    /// The session that this machine has lost; 0 for none.
    pub(super) previous: SessionId,
    pub(super) share: String,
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
        let request = request.into();
        let begun = Instant::now();
        let patience = Patience { answer: SOON, pending, cancel: true };
        let answer = self.connection.ask(&request, self.envelope, patience).await;
        if answer.is_err() && !self.is_closed() {
            let opcode = request.opcode();
            let waited = begun.elapsed();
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
        Ok(self.ask(lock_request(file_id, flags), pending).await?.0)
    }

    pub(super) async fn close(&self, file_id: FileId) -> Result<NtStatus, NoAnswer> {
        Ok(self.ask(CloseRequest { file_id, ..CloseRequest::default() }, SOON).await?.0)
    }
}

impl Client {
    /// Opens a further connection to a node: a channel of the session that `binds` has, or a session of its own. None if
    /// the node cannot be reached.
    pub(super) async fn further_line(&mut self, node: u64, binds: Option<&Line>) -> Option<Line> {
        let client_guid = match binds {
            Some(_) => self.client_guid,
            None => guid(&mut self.later),
        };
        let share = share_of(self.around.volume_of(self.id));
        self.line_as(Caller { client_guid, previous: SessionId(0), share }, node, binds).await
    }

    /// Opens a further connection like [`Client::further_line`], as any machine and to any share.
    pub(super) async fn line_as(
        &mut self,
        caller: Caller,
        node: u64,
        binds: Option<&Line>,
    ) -> Option<Line> {
        let logon = Logon {
            client: self.id,
            client_guid: caller.client_guid,
            recorder: &self.around.recorder,
            leases: &Arc::default(),
            previous: caller.previous,
            binds: binds.map(|first| (&first.connection, first.envelope.session)),
            share: caller.share,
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

/// Locks or unlocks the first block of a file.
pub(super) fn lock_request(file_id: FileId, flags: LockFlags) -> LockRequest {
    let locks = vec![LockElement { offset: 0, length: 512, flags }];
    LockRequest { file_id, locks, ..LockRequest::default() }
}

/// Asks for a lease with READ, WRITE and HANDLE. The client does not know it later, so that it acknowledges no break.
pub(super) fn with_lease(request: CreateRequest, lease_key: LeaseKey) -> CreateRequest {
    let lease = LeaseContext {
        lease_key,
        lease_state: LeaseState::RWH,
        flags: LeaseFlags::NONE,
        v2: Some(LeaseV2::default()),
    };
    CreateRequest {
        requested_oplock_level: OplockLevel::LEASE,
        contexts: CreateContexts { lease: Some(lease), ..CreateContexts::default() },
        ..request
    }
}

//! Requests of a client that are in flight at the same time, over one connection. They are sent after the faults,
//! when all nodes are healthy, so that each has a time limit.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::{NoResponse, ResponseTimeouts, SmbConnection};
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

use super::client::SimClient;
use super::connection::SimConnection;
use super::logon::SimLogon;
use super::{SMB_PORT, USER, random_guid, share_of};
use crate::event::ClientEvent;
use crate::world::address::node_ip;

/// Time limit for each response. Storage and network may be slow, but they work.
pub(super) const HEALTHY_TIMEOUT: Duration = Duration::from_secs(15);

/// The connection of a client, for requests that are sent at the same time.
pub(super) struct ClientChannel {
    pub(super) connection: SimConnection,
    pub(super) envelope: Envelope,
}

/// The machine that opens a further connection, and its share.
#[derive(Clone)]
pub(super) struct LogonIdentity {
    pub(super) client_guid: ClientGuid,
    /// The session that this machine has lost; 0 for none.
    pub(super) previous_session: SessionId,
    pub(super) share: String,
}

impl ClientChannel {
    pub(super) fn is_closed(&self) -> bool {
        self.connection.is_closed()
    }

    /// Sends a request. If it has to wait for longer than `after_interim`, cancels it.
    pub(super) async fn request(
        &self,
        request: impl Into<Request>,
        after_interim: Duration,
    ) -> Result<(NtStatus, Response), NoResponse> {
        let request = request.into();
        let started_at = Instant::now();
        let timeouts =
            ResponseTimeouts { response: HEALTHY_TIMEOUT, after_interim, cancel_on_timeout: true };
        let response = self.connection.request(&request, self.envelope, timeouts).await;
        if response.is_err() && !self.is_closed() {
            let opcode = request.opcode();
            let waited = started_at.elapsed();
            let description =
                format!("{opcode:?} is not answered for {waited:?} although all nodes are healthy");
            self.connection.record(ClientEvent::BadResponse { description });
        }
        response
    }

    /// Returns the FileId of an open, and the status if the request was refused.
    pub(super) async fn open(
        &self,
        request: CreateRequest,
    ) -> Result<Result<FileId, NtStatus>, NoResponse> {
        Ok(match self.request(request, HEALTHY_TIMEOUT).await? {
            (NtStatus::SUCCESS, Response::Create(created)) => Ok(created.file_id),
            (status, _) => Err(status),
        })
    }

    pub(super) async fn lock(
        &self,
        file_id: FileId,
        flags: LockFlags,
        after_interim: Duration,
    ) -> Result<NtStatus, NoResponse> {
        Ok(self.request(lock_request(file_id, flags), after_interim).await?.0)
    }

    pub(super) async fn close(&self, file_id: FileId) -> Result<NtStatus, NoResponse> {
        Ok(self
            .request(CloseRequest { file_id, ..CloseRequest::default() }, HEALTHY_TIMEOUT)
            .await?
            .0)
    }
}

impl SimClient {
    /// Opens a further connection to a node: a channel of the session that `bind_to` has, or a session of its own.
    /// None if the node cannot be reached.
    pub(super) async fn open_channel(
        &mut self,
        node: u64,
        bind_to: Option<&ClientChannel>,
    ) -> Option<ClientChannel> {
        let client_guid = match bind_to {
            Some(_) => self.client_guid,
            None => random_guid(&mut self.extra_random),
        };
        let share = share_of(self.context.volume_of(self.id));
        self.open_channel_as(
            LogonIdentity { client_guid, previous_session: SessionId(0), share },
            node,
            bind_to,
        )
        .await
    }

    /// Opens a further connection like [`SimClient::open_channel`], as any machine and to any share.
    pub(super) async fn open_channel_as(
        &mut self,
        identity: LogonIdentity,
        node: u64,
        bind_to: Option<&ClientChannel>,
    ) -> Option<ClientChannel> {
        let logon = SimLogon {
            client: self.id,
            client_guid: identity.client_guid,
            recorder: &self.context.recorder,
            leases: &Arc::default(),
            previous_session: identity.previous_session,
            bind_to: bind_to.map(|first| (&first.connection, first.envelope.session)),
            share: identity.share,
            user: USER,
            segment_seed: None,
            timeout: self.context.plan.workload.response_timeout,
        };
        let address = SocketAddr::new(node_ip(node), SMB_PORT);
        let session =
            logon.run(node, address, &mut self.extra_random, &mut SessionId(0)).await.ok()?;
        let envelope =
            Envelope { session: session.session, tree: session.tree, ..Envelope::default() };
        Some(ClientChannel { connection: session.connection, envelope })
    }

    /// The current connection. None if there is none.
    pub(super) fn current_channel(&self) -> Option<ClientChannel> {
        let session = self.session.as_ref()?;
        let envelope = Envelope {
            session: session.session,
            tree: session.tree,
            channel_sequence: self.channel_sequence,
            replay: false,
        };
        Some(ClientChannel { connection: session.connection.clone(), envelope })
    }
}

/// Opens a file for reading and writing, and creates it if there is none. The open ends with its connection.
pub(super) fn file_request(name: &str) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::FILE_GENERIC_READ | AccessMask::FILE_GENERIC_WRITE,
        share_access: ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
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

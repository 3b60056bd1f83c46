//! An open that outlives the connection of its client.

use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
};
use holdfast_proto::types::{CreateGuid, FileId, LeaseKey, OplockLevel};
use holdfast_terminal::share_address::ServerAddress;

use super::client::{
    BenchClient, LogonSettings, RequestError, new_guid, open_request, rwh_lease_context,
};
use super::opens::persistence_unavailable;

/// A client with a durable or persistent open.
pub struct DurableOpenHolder {
    pub client: BenchClient,
    pub file_id: FileId,
    /// As the server has granted them.
    pub flags: DurableHandleFlags,
    path: String,
    create_guid: CreateGuid,
    lease: LeaseKey,
}

impl DurableOpenHolder {
    /// Opens a file persistently if the share offers it, and durably otherwise. None if the server
    /// does not keep it.
    pub async fn open(
        client: BenchClient,
        mut request: CreateRequest,
        timeout_millis: u32,
    ) -> Result<Option<DurableOpenHolder>, RequestError> {
        let flags = match persistence_unavailable(&client) {
            None => DurableHandleFlags::PERSISTENT,
            Some(_) => DurableHandleFlags::NONE,
        };
        let create_guid = new_guid();
        let lease = new_guid();
        let path = request.name.clone();
        let durable = DurableHandleRequestV2 { timeout: timeout_millis, flags, create_guid };
        request.contexts.durable_request_v2 = Some(durable);
        let opened = client.open_leased(request, lease).await?;
        let Some(granted) = opened.contexts.durable_v2 else {
            client.log_off().await;
            return Ok(None);
        };
        let file_id = opened.file_id;
        Ok(Some(DurableOpenHolder {
            client,
            file_id,
            flags: granted.flags,
            path,
            create_guid,
            lease,
        }))
    }

    /// Closes the file. The end of the session alone would not.
    pub async fn close(&self) -> Result<(), RequestError> {
        let closed = self.client.close(self.file_id).await;
        self.client.log_off().await;
        closed
    }

    /// Drops the connection, and replaces its session by one at `server`.
    pub async fn log_on_again(
        &mut self,
        server: &ServerAddress,
        settings: &LogonSettings,
    ) -> anyhow::Result<()> {
        self.client.disconnect();
        let previous_session = self.client.logon.session;
        self.client =
            BenchClient::log_on(server, settings, self.client.guid, previous_session).await?;
        Ok(())
    }

    /// Attaches the open to the current session.
    pub async fn reclaim(&mut self) -> Result<(), RequestError> {
        let mut request = open_request(self.path.clone());
        request.requested_oplock_level = OplockLevel::LEASE;
        request.contexts.lease = Some(rwh_lease_context(self.lease));
        request.contexts.durable_reconnect_v2 = Some(DurableHandleReconnectV2 {
            file_id: self.file_id,
            create_guid: self.create_guid,
            flags: self.flags,
        });
        self.file_id = self.client.create(request).await?.file_id;
        Ok(())
    }
}

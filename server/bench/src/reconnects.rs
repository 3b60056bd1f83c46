//! Reconnects: how long a client needs to reclaim its open after it has lost its connection.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
};
use holdfast_proto::types::{CreateGuid, FileId, LeaseKey, OplockLevel, SessionId};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::client::{
    BenchClient, LogonSettings, RequestError, new_guid, open_request, rwh_lease_context,
};
use super::load::repeat_for;
use super::measurement::{BenchContext, ClientSet, MeasurementError, MeasurementResult};
use super::opens::{DURABLE_TIMEOUT_MILLIS, create_files, persistence_unavailable};

/// How long a client retries the reclaim. The server may need a moment to detect that the old
/// connection is closed.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// A client with an open file that survives the connection.
struct DurableOpenHolder {
    client: BenchClient,
    path: String,
    file_id: FileId,
    create_guid: CreateGuid,
    lease: LeaseKey,
    flags: DurableHandleFlags,
}

impl DurableOpenHolder {
    /// Opens a file persistently if the share offers it, and durably otherwise. None if the server
    /// does not keep it.
    async fn open(
        client: BenchClient,
        path: String,
    ) -> Result<Option<DurableOpenHolder>, RequestError> {
        let flags = match persistence_unavailable(&client) {
            None => DurableHandleFlags::PERSISTENT,
            Some(_) => DurableHandleFlags::NONE,
        };
        let create_guid = new_guid();
        let lease = new_guid();
        let durable =
            DurableHandleRequestV2 { timeout: DURABLE_TIMEOUT_MILLIS, flags, create_guid };
        let mut request = open_request(path.clone());
        request.contexts.durable_request_v2 = Some(durable);
        let opened = client.open_leased(request, lease).await?;
        if opened.contexts.durable_v2.is_none() {
            client.log_off().await;
            return Ok(None);
        }
        let file_id = opened.file_id;
        Ok(Some(DurableOpenHolder { client, path, file_id, create_guid, lease, flags }))
    }

    /// Closes the file. The end of the session alone would not.
    async fn close(&self) -> Result<(), RequestError> {
        let closed = self.client.close(self.file_id).await;
        self.client.log_off().await;
        closed
    }

    /// Drops the connection, logs on again and reclaims the open.
    async fn reconnect(&mut self, settings: &LogonSettings) -> Result<(), RequestError> {
        let BenchClient { server, guid, logon, .. } = &self.client;
        let server = server.clone();
        let guid = *guid;
        let session = logon.session;
        self.client.disconnect();
        let client = BenchClient::log_on(&server, settings, guid, session).await;
        self.client = client.map_err(|_| RequestError::Timeout(server))?;
        let deadline = Instant::now() + RECLAIM_TIMEOUT;
        loop {
            match self.reopen().await {
                Err(error) if is_retryable(&error) && Instant::now() < deadline => {
                    sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    async fn reopen(&mut self) -> Result<(), RequestError> {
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

fn is_retryable(error: &RequestError) -> bool {
    error
        .status()
        .is_some_and(|status| status == NtStatus::OBJECT_NAME_NOT_FOUND || status.is_not_now())
}

/// Measures from the loss of the connection until the file is open again.
pub async fn measure(bench: &BenchContext, clients: &ClientSet) -> MeasurementResult {
    let path = create_files(bench, clients, "reconnect").await?;
    let holders = (0..clients.len()).map(|number| {
        let path = path(number);
        async move {
            let server = bench.server(number);
            let client =
                BenchClient::log_on(server, &bench.account, new_guid(), SessionId(0)).await;
            Ok::<_, MeasurementError>(
                DurableOpenHolder::open(client.map_err(MeasurementError::unreachable)?, path)
                    .await?,
            )
        }
    });
    let holders: Option<Vec<DurableOpenHolder>> =
        try_join_all(holders).await?.into_iter().collect();
    let Some(holders) = holders else {
        let reason = "the server keeps no file open for a client that has lost its connection";
        return Err(MeasurementError::NotOffered(reason.to_owned()));
    };
    let holders: Arc<[Mutex<DurableOpenHolder>]> = holders.into_iter().map(Mutex::new).collect();
    let shared = holders.clone();
    let settings = bench.account.clone();
    let operation = move |worker: usize| {
        let holders = shared.clone();
        let settings = settings.clone();
        async move {
            let mut holder = holders[worker].lock().await;
            let started_at = Instant::now();
            holder.reconnect(&settings).await?;
            Ok(started_at.elapsed())
        }
    };
    let load = repeat_for(bench.duration, &bench.stop, clients.len(), operation).await;
    let closed = join_all(holders.iter().map(|holder| async { holder.lock().await.close().await }));
    let closed: Result<Vec<()>, _> = closed.await.into_iter().collect();
    let load = load?;
    closed?;
    Ok(load.into())
}

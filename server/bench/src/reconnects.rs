//! Reconnects: how long a client needs to reclaim its open after it has lost its connection.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use holdfast_proto::NtStatus;
use holdfast_proto::types::SessionId;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::client::{BenchClient, LogonSettings, RequestError, new_guid, open_request};
use super::durable_open::DurableOpenHolder;
use super::load::repeat_for;
use super::measurement::{BenchContext, ClientSet, MeasurementError, MeasurementResult};
use super::opens::{DURABLE_TIMEOUT_MILLIS, create_files};

/// How long a client retries the reclaim. The server may need a moment to detect that the old
/// connection is closed.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// Drops the connection, logs on again and reclaims the open.
async fn reconnect(
    holder: &mut DurableOpenHolder,
    settings: &LogonSettings,
) -> Result<(), RequestError> {
    let server = holder.client.server.clone();
    let logged_on = holder.log_on_again(&server, settings).await;
    logged_on.map_err(|_| RequestError::Timeout(server))?;
    let deadline = Instant::now() + RECLAIM_TIMEOUT;
    loop {
        match holder.reclaim().await {
            Err(error) if is_retryable(&error) && Instant::now() < deadline => {
                sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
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
            let client = client.map_err(MeasurementError::unreachable)?;
            let opened =
                DurableOpenHolder::open(client, open_request(path), DURABLE_TIMEOUT_MILLIS);
            Ok::<_, MeasurementError>(opened.await?)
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
            reconnect(&mut holder, &settings).await?;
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

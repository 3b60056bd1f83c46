//! Lease breaks: how long a client waits for a file that another client caches.

use holdfast_proto::types::LeaseState;
use tokio::time::Instant;

use super::client::{new_guid, open_request};
use super::load::repeat_for;
use super::measurement::{BenchContext, ClientSet, MeasurementError, MeasurementResult};
use super::opens::create_files;

/// The event that stops the clock for a lease break.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BreakLatencyEnd {
    /// The client that caches the file has received the notification.
    Notified,
    /// The other client has its open.
    Opened,
}

/// Each pair of clients has a file. One opens it with an RWH lease. Then the other opens it, which
/// breaks the lease. Only this second open is timed.
pub async fn measure(
    bench: &BenchContext,
    clients: &ClientSet,
    until: BreakLatencyEnd,
) -> MeasurementResult {
    let kind = if until == BreakLatencyEnd::Opened { "lease-break" } else { "lease-notice" };
    let path = create_files(bench, clients, kind).await?;
    let key = new_guid();
    let first = clients[0].open_leased(open_request(path(0)), key).await?;
    let granted = clients[0].leases.lock().state(key);
    clients[0].close_leased(first.file_id, key).await?;
    if !granted.contains(LeaseState::WRITE) {
        let reason = "the server lets no client cache a file for itself";
        return Err(MeasurementError::NotOffered(reason.to_owned()));
    }
    let shared = clients.clone();
    let operation = move |pair: usize| {
        let clients = shared.clone();
        let path = path(pair * 2);
        async move {
            let holder = &clients[pair * 2];
            let other = &clients[pair * 2 + 1];
            let key = new_guid();
            let holder_open = holder.open_leased(open_request(path.clone()), key).await?;
            let started_at = Instant::now();
            let opened = other.create(open_request(path)).await?;
            let notified =
                holder.leases.lock().last_break.filter(|_| until == BreakLatencyEnd::Notified);
            let latency =
                notified.unwrap_or_else(Instant::now).saturating_duration_since(started_at);
            other.close(opened.file_id).await?;
            holder.close_leased(holder_open.file_id, key).await?;
            Ok(latency)
        }
    };
    let load = repeat_for(bench.duration, &bench.stop, clients.len() / 2, operation).await?;
    let breaks: u64 = clients.iter().map(|client| client.leases.lock().breaks).sum();
    if breaks < load.latencies.count() {
        let opens = load.latencies.count();
        return Err(MeasurementError::Failed(format!(
            "the server broke {breaks} leases for {opens} opens"
        )));
    }
    Ok(load.into())
}

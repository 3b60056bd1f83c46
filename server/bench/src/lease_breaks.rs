//! Lease breaks: how long a client waits for a file that another client caches.

use holdfast_proto::types::LeaseState;
use tokio::time::Instant;

use super::client::{new_guid, opening};
use super::load::repeat;
use super::measurement::{Bench, Clients, Measured, NoFigures};
use super::opens::create_files;

/// Where the latency of a lease break ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// The client that caches the file has received the notification.
    Notified,
    /// The other client has its open.
    Opened,
}

/// Each pair of clients has a file. One opens it and gets a lease for all caching. Then the other opens it, for which
/// the server must take back a part of the lease. Only this second open counts as latency.
pub async fn measure(bench: &Bench, clients: &Clients, until: Until) -> Measured {
    let kind = if until == Until::Opened { "lease-break" } else { "lease-notice" };
    let path = create_files(bench, clients, kind).await?;
    let key = new_guid();
    let first = clients[0].open_leased(opening(path(0)), key).await?;
    let granted = clients[0].leases.lock().state(key);
    clients[0].close_leased(first.file_id, key).await?;
    if !granted.contains(LeaseState::WRITE) {
        let reason = "the server lets no client cache a file for itself";
        return Err(NoFigures::NotOffered(reason.to_owned()));
    }
    let shared = clients.clone();
    let operation = move |pair: usize| {
        let clients = shared.clone();
        let path = path(pair * 2);
        async move {
            let holder = &clients[pair * 2];
            let other = &clients[pair * 2 + 1];
            let key = new_guid();
            let held = holder.open_leased(opening(path.clone()), key).await?;
            let begun = Instant::now();
            let opened = other.create(opening(path)).await?;
            let notified = holder.leases.lock().last_break.filter(|_| until == Until::Notified);
            let latency = notified.unwrap_or_else(Instant::now).saturating_duration_since(begun);
            other.close(opened.file_id).await?;
            holder.close_leased(held.file_id, key).await?;
            Ok(latency)
        }
    };
    let load = repeat(bench.duration, &bench.stop, clients.len() / 2, operation).await?;
    let breaks: u64 = clients.iter().map(|client| client.leases.lock().breaks).sum();
    if breaks < load.latencies.count() {
        let opens = load.latencies.count();
        return Err(NoFigures::Failed(format!(
            "the server broke {breaks} leases for {opens} opens"
        )));
    }
    Ok(load.into())
}

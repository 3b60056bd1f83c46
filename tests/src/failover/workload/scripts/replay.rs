//! [MS-SMB2] 3.2.4.1.5, 3.3.5.2.10, 3.3.5.14: a request that is sent again after a lost response takes effect
//! once. A request that arrives late from a lost connection has no effect.

use std::time::Duration;

use anyhow::anyhow;
use holdfast_proto::NtStatus;
use holdfast_proto::types::LeaseState;

use super::super::handle::HandlePurpose;
use super::super::locking::LockAction;
use super::{ScriptClients, act, expect, open};

/// Longest time to wait for the next response, in microseconds: short enough that some responses are lost.
const SHORT_TIMEOUT_MAX_MICROS: u64 = 6_000;

pub async fn play(clients: &mut ScriptClients, file: String) -> anyhow::Result<()> {
    let ScriptClients { a, b } = clients;
    a.ensure_connected().await;
    shorten_next_timeout(a);
    let handle = a.open(file.clone(), HandlePurpose::Created, LeaseState::NONE).await;
    let handle = handle.ok_or_else(|| anyhow!("{file} is not created"))?;
    shorten_next_timeout(a);
    a.write(handle, 0).await;
    shorten_next_timeout(a);
    expect(a.lock(handle, 0, LockAction::Lock).await, "a lock that was sent again is refused")?;
    shorten_next_timeout(a);
    expect(
        a.lock(handle, 0, LockAction::Unlock).await,
        "an unlock that was sent again is refused",
    )?;

    let other = open(b, a, &file, LeaseState::NONE).await?;
    let locked = act(b, a, async |b| b.lock(other, 0, LockAction::Lock).await).await;
    expect(locked, "a released lock is still held")?;
    act(b, a, async |b| b.read(other, 0).await).await;
    act(b, a, async |b| b.close(other).await).await;

    a.disconnect();
    a.write(handle, 0).await;
    if let Some(status) = a.write_late(handle, 0).await {
        let refused = status == NtStatus::FILE_NOT_AVAILABLE;
        expect(refused, &format!("a write of a lost connection is answered by {status}"))?;
    }
    a.read(handle, 0).await;
    a.close(handle).await;
    Ok(())
}

fn shorten_next_timeout(worker: &mut super::WorkloadClient) {
    worker.next_request_timeout =
        Some(Duration::from_micros(worker.random.below(SHORT_TIMEOUT_MAX_MICROS)));
}

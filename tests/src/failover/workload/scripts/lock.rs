//! [MS-SMB2] 3.3.5.14: an exclusive lock refuses the other client's locks and writes. After the unlock, a
//! waiting LOCK request gets it at once.

use std::time::Duration;

use holdfast_proto::types::LeaseState;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::super::super::history::WriteOutcome;
use super::super::locking::LockAction;
use super::{ScriptClients, act, expect, open};

/// Longest time for which the lock is held while the other client waits, in milliseconds.
const HOLD_MAX_MS: u64 = 30;

pub async fn play(clients: &mut ScriptClients, file: String) -> anyhow::Result<()> {
    let ScriptClients { a, b } = clients;
    let first = open(a, b, &file, LeaseState::NONE).await?;
    let second = open(b, a, &file, LeaseState::NONE).await?;
    let locked = act(a, b, async |a| a.lock(first, 0, LockAction::Lock).await).await;
    expect(locked, "a lock without a conflict is refused")?;
    act(a, b, async |a| a.write(first, 0).await).await;

    let locked = act(b, a, async |b| b.lock(second, 0, LockAction::Lock).await).await;
    expect(!locked, "two clients have locked the same block")?;
    let end = act(b, a, async |b| b.write(second, 0).await).await;
    expect(
        end != Some(WriteOutcome::Acknowledged),
        "a write into another client's lock is carried out",
    )?;

    let held = Duration::from_millis(a.random.below(HOLD_MAX_MS));
    let done = Notify::new();
    let waiting = async {
        let locked = b.lock(second, 0, LockAction::Wait).await;
        done.notify_one();
        locked
    };
    let holding = async {
        sleep(held).await;
        let unlocked = a.lock(first, 0, LockAction::Unlock).await;
        a.stay_connected_until(&done).await;
        unlocked
    };
    let (locked, unlocked) = tokio::join!(waiting, holding);
    expect(unlocked, "a lock cannot be released")?;
    expect(locked, "the client that waits for a lock does not get it")?;

    let end = act(a, b, async |a| a.write(first, 0).await).await;
    expect(
        end != Some(WriteOutcome::Acknowledged),
        "the lock changed hands, and does not keep out",
    )?;
    act(b, a, async |b| b.write(second, 0).await).await;
    act(b, a, async |b| b.close(second).await).await;
    let locked = act(a, b, async |a| a.lock(first, 0, LockAction::Lock).await).await;
    expect(locked, "a lock outlives its open")?;
    act(a, b, async |a| a.close(first).await).await;
    Ok(())
}

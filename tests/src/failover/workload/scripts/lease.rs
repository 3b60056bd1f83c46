//! [MS-SMB2] 3.3.4.7, 3.3.5.9.11: another client's open breaks WRITE, and its write breaks the rest. When all
//! have closed the file, a new open gets the whole lease again.

use holdfast_proto::types::LeaseState;

use super::{ScriptClients, act, await_lease_state, open};

pub async fn play(clients: &mut ScriptClients, file: String) -> anyhow::Result<()> {
    let ScriptClients { a, b } = clients;
    let first = open(a, b, &file, LeaseState::RWH).await?;
    await_lease_state(a, first, LeaseState::RWH).await?;
    act(a, b, async |a| a.write(first, 0).await).await;

    let second = open(b, a, &file, LeaseState::RWH).await?;
    await_lease_state(b, second, LeaseState::RH).await?;
    await_lease_state(a, first, LeaseState::RH).await?;
    act(b, a, async |b| b.read(second, 0).await).await;

    act(b, a, async |b| b.write(second, 0).await).await;
    await_lease_state(a, first, LeaseState::NONE).await?;
    await_lease_state(b, second, LeaseState::RH).await?;
    act(a, b, async |a| a.read(first, 0).await).await;

    act(a, b, async |a| a.write(first, 1).await).await;
    await_lease_state(b, second, LeaseState::NONE).await?;
    act(b, a, async |b| b.read(second, 1).await).await;

    act(a, b, async |a| a.close(first).await).await;
    act(b, a, async |b| b.close(second).await).await;
    let third = open(b, a, &file, LeaseState::RWH).await?;
    await_lease_state(b, third, LeaseState::RWH).await?;
    act(b, a, async |b| b.close(third).await).await;
    Ok(())
}

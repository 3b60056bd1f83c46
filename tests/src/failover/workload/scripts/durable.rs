//! [MS-SMB2] 3.3.5.9.12, 3.3.5.6: a persistent open outlives its connection and its session, and only its own
//! client can reclaim it.

use anyhow::Context;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::LogoffRequest;
use holdfast_proto::types::LeaseState;

use super::{ScriptClients, await_lease_state, expect, open};
use crate::client::is_gone;

pub async fn play(clients: &mut ScriptClients, file: String) -> anyhow::Result<()> {
    let ScriptClients { a, b } = clients;
    let handle = open(a, b, &file, LeaseState::RWH).await?;
    await_lease_state(a, handle, LeaseState::RWH).await?;
    a.write(handle, 0).await;

    let reconnect = a.reconnect_request(handle).context("the handle is gone")?;
    a.disconnect();
    let status = b.retry_until_final(reconnect.clone()).await;
    expect(is_gone(status), &format!("another client asks for the open and gets {status}"))?;

    a.switch_node();
    a.ensure_connected().await;
    await_lease_state(a, handle, LeaseState::RWH).await?;
    a.read(handle, 0).await;

    // A node that dies may not have received the LOGOFF. The session is then lost with the connection.
    let status = a.send_request(LogoffRequest, a.timeouts()).await;
    let is_expected = status.is_err() || matches!(status, Ok((NtStatus::SUCCESS, _)));
    expect(is_expected, &format!("LOGOFF is answered by {status:?}"))?;
    a.disconnect();
    a.ensure_connected().await;
    await_lease_state(a, handle, LeaseState::RWH).await?;
    a.write(handle, 1).await;
    a.read(handle, 0).await;

    a.close(handle).await;
    let status = a.retry_until_final(reconnect).await;
    expect(is_gone(status), &format!("an open that was closed is asked for: {status}"))
}

//! One client uses a file through two nodes at the same time, after the faults. The requests that are pending at one
//! node, perhaps under a delegation, must continue when the other node starts to use the file.

use std::time::Duration;

use holdfast_client::{NoResponse, SmbConnection};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::types::FileId;
use tokio::time::{Instant, sleep};

use super::channel::{ClientChannel, HEALTHY_TIMEOUT, directory_request, file_request, with_lease};
use super::client::SimClient;
use super::random_guid;
use crate::checkers::{CheckResult, PropertyViolation};
use crate::event::ClientEvent;

/// Longest lease break timeout that this test waits for.
const BREAK_TIMEOUT_MAX: Duration = Duration::from_millis(1_500);

/// Time for a node to request the delegation of a new directory.
const DELEGATION_DELAY: Duration = Duration::from_millis(150);

impl SimClient {
    /// Uses files through this node and another one, and reports wrong responses.
    pub(super) async fn test_two_nodes(&mut self) {
        self.set_activity("using two nodes");
        let Some(channel) = self.current_channel() else { return };
        let Some(other) = self.channel_to_another_node().await else { return };
        let result = self.share_files_across_nodes(&channel, &other).await;
        other.connection.close();
        if let Ok(Err(PropertyViolation(description))) = result {
            self.record(ClientEvent::BadResponse { description });
        }
    }

    async fn channel_to_another_node(&mut self) -> Option<ClientChannel> {
        let node = self.current_node() % self.context.plan.nodes + 1;
        if node == self.current_node() { None } else { self.open_channel(node, None).await }
    }

    async fn share_files_across_nodes(
        &mut self,
        channel: &ClientChannel,
        other: &ClientChannel,
    ) -> Result<CheckResult, NoResponse> {
        let [locked, leased] = ["locked", "leased"].map(|prefix| format!("{prefix}-{}", self.id.0));
        let [other_opens_after, cancel_after] =
            [150, 250].map(|max| Duration::from_millis(self.extra_random.below(max)));
        let name = create_delegatable_file(channel, &locked).await?;
        let locks =
            test_lock_cancellation(channel, other, &name, other_opens_after, cancel_after).await?;
        let break_timeout = Duration::from_millis(self.context.plan.timers.break_ack_millis);
        if locks.is_err() || break_timeout > BREAK_TIMEOUT_MAX {
            return Ok(locks);
        }
        let other_opens_after = break_timeout.mul_f64(self.extra_random.below(80) as f64 / 100.0);
        let name = create_delegatable_file(channel, &leased).await?;
        let leased = with_lease(file_request(&name), random_guid(&mut self.extra_random));
        test_break_timeout(channel, other, leased, other_opens_after, break_timeout).await
    }
}

/// Creates a file in a directory of its own. Once the log has both and nobody uses them, a node may get a delegation
/// of the directory.
async fn create_delegatable_file(channel: &ClientChannel, dir: &str) -> Result<String, NoResponse> {
    let name = format!("{dir}\\file");
    for request in [directory_request(dir), file_request(&name)] {
        if let Ok(file_id) = channel.open(request).await? {
            channel.close(file_id).await?;
        }
    }
    sleep(DELEGATION_DELAY).await;
    Ok(name)
}

/// Cancels a LOCK that waits for another one. Meanwhile the other node opens the file, and may lock it once it is free.
async fn test_lock_cancellation(
    channel: &ClientChannel,
    other: &ClientChannel,
    name: &str,
    other_opens_after: Duration,
    cancel_after: Duration,
) -> Result<CheckResult, NoResponse> {
    let (Ok(first), Ok(second)) =
        (channel.open(file_request(name)).await?, channel.open(file_request(name)).await?)
    else {
        return Ok(Err(PropertyViolation(format!("{name} is refused to its only user"))));
    };
    let remote_open = async {
        sleep(other_opens_after).await;
        other.open(file_request(name)).await
    };
    let held = channel.lock(first, LockFlags::EXCLUSIVE_LOCK, HEALTHY_TIMEOUT).await?;
    let (cancelled, remote_handle) =
        tokio::join!(channel.lock(second, LockFlags::EXCLUSIVE_LOCK, cancel_after), remote_open);
    let Ok(remote_handle) = remote_handle? else {
        return Ok(Err(PropertyViolation(format!("{name} is refused to a second node"))));
    };
    let released = channel.lock(first, LockFlags::UNLOCK, HEALTHY_TIMEOUT).await?;
    let fail_immediately = LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY;
    let taken = other.lock(remote_handle, fail_immediately, HEALTHY_TIMEOUT).await?;
    channel.close(first).await?;
    channel.close(second).await?;
    other.close(remote_handle).await?;
    let statuses = [held, cancelled?, released, taken];
    let expected = [NtStatus::SUCCESS, NtStatus::CANCELLED, NtStatus::SUCCESS, NtStatus::SUCCESS];
    let summary = statuses.map(|status| status.to_string()).join(", ");
    Ok(match statuses == expected {
        true => Ok(()),
        false => Err(PropertyViolation(format!(
            "LOCK, one with a CANCEL, UNLOCK, and LOCK elsewhere give {summary}"
        ))),
    })
}

/// Opens a file through both nodes while its lease holder never acknowledges the break. Both opens must succeed when
/// the break times out, and not before.
async fn test_break_timeout(
    channel: &ClientChannel,
    other: &ClientChannel,
    leased: CreateRequest,
    other_opens_after: Duration,
    break_timeout: Duration,
) -> Result<CheckResult, NoResponse> {
    let name = leased.name.clone();
    let Ok(holder) = channel.open(leased).await? else {
        return Ok(Err(PropertyViolation(format!("{name} is refused to its only user"))));
    };
    let started_at = Instant::now();
    let remote_open = async {
        sleep(other_opens_after).await;
        open_with_retries(other, &name).await.map(|opened| (opened, started_at.elapsed()))
    };
    let (local, remote) = tokio::join!(open_with_retries(channel, &name), remote_open);
    let local = local?;
    let (remote, waited) = remote?;
    channel.close(holder).await?;
    if let Some(open) = local {
        channel.close(open).await?;
    }
    if let Some(open) = remote {
        other.close(open).await?;
    }
    Ok(match local.is_some() && remote.is_some() {
        false => Err(PropertyViolation(format!(
            "{name} is refused although the time for its lease break is over"
        ))),
        // The clocks of nodes differ by less than 1%.
        true if waited < break_timeout.mul_f64(0.98) => Err(PropertyViolation(format!(
            "a lease of {name} ended {waited:?} after its break began"
        ))),
        true => Ok(()),
    })
}

/// Opens a file, and retries while the status is a temporary one.
async fn open_with_retries(
    channel: &ClientChannel,
    name: &str,
) -> Result<Option<FileId>, NoResponse> {
    let started_at = Instant::now();
    loop {
        match channel.open(file_request(name)).await? {
            Ok(open) => return Ok(Some(open)),
            Err(status) if status.is_not_now() && started_at.elapsed() < HEALTHY_TIMEOUT => {}
            Err(_) => return Ok(None),
        }
    }
}

//! Requests that wait for other requests of the same client. A client sends them after the faults, when all nodes
//! are healthy. Each must be answered soon after what it waits for has happened.

use std::time::Duration;

use holdfast_client::NoResponse;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::change_notify::{
    ChangeNotifyFlags, ChangeNotifyRequest, CompletionFilter,
};
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::types::{CreateDisposition, FileId};
use tokio::time::{Instant, sleep};

use super::channel::{ClientChannel, HEALTHY_TIMEOUT, directory_request, file_request};
use super::client::SimClient;
use crate::checkers::{CheckResult, PropertyViolation};
use crate::event::ClientEvent;

impl SimClient {
    /// Lets requests wait for each other, and reports those that are refused or not answered in time.
    pub(super) async fn test_dependent_requests(&mut self) {
        let Some(channel) = self.current_channel() else { return };
        match self.run_dependent_requests(&channel).await {
            Ok(Ok(())) => {}
            Ok(Err(PropertyViolation(description))) => {
                self.record(ClientEvent::BadResponse { description })
            }
            // The node may have been fenced during the faults, and learn that only now.
            Err(NoResponse) => self.drop_connection(),
        }
    }

    /// Works in a directory that no other client uses, so that its node may get a delegation.
    async fn run_dependent_requests(
        &self,
        channel: &ClientChannel,
    ) -> Result<CheckResult, NoResponse> {
        let dir = format!("waits-{}", self.id.0);
        let watch_status = watch_and_close(channel, &dir).await?;
        if let Some(status) = watch_status.filter(|status| *status != NtStatus::NOTIFY_CLEANUP) {
            return Ok(Err(PropertyViolation(format!(
                "a watch of a closed directory gets the status {status}"
            ))));
        }
        let name = format!("{dir}\\file");
        let Some([first, second]) = self.open_concurrently(channel, &name).await? else {
            return Ok(Err(PropertyViolation(format!(
                "a CREATE of {name} is refused that waited for two others"
            ))));
        };
        let locked = test_waiting_locks(channel, first, second).await?;
        for file_id in [first, second] {
            channel.close(file_id).await?;
        }
        Ok(locked)
    }

    /// Overwrites a file three times at once, and returns two of the opens. None if one is refused although none had to
    /// wait for long.
    async fn open_concurrently(
        &self,
        channel: &ClientChannel,
        name: &str,
    ) -> Result<Option<[FileId; 2]>, NoResponse> {
        let request = || CreateRequest {
            create_disposition: CreateDisposition::OVERWRITE_IF,
            ..file_request(name)
        };
        let contender_timeout =
            Duration::from_millis(self.context.plan.timers.contender_wait_millis);
        loop {
            let started_at = Instant::now();
            let (a, b, c) = tokio::join!(
                channel.open(request()),
                channel.open(request()),
                channel.open(request())
            );
            match (a?, b?, c?) {
                (Ok(a), Ok(b), Ok(c)) => {
                    channel.close(c).await?;
                    return Ok(Some([a, b]));
                }
                (a, b, c) => {
                    for file_id in [a, b, c].into_iter().flatten() {
                        channel.close(file_id).await?;
                    }
                    // The storage may be so slow that the last one gives up waiting.
                    let single_open_started_at = Instant::now();
                    if let Ok(file_id) = channel.open(request()).await? {
                        channel.close(file_id).await?;
                    }
                    if single_open_started_at.elapsed() * 6 < contender_timeout
                        || started_at.elapsed() > 2 * HEALTHY_TIMEOUT
                    {
                        return Ok(None);
                    }
                }
            }
        }
    }
}

/// Cancels a lock that waits for another one. Then lets a lock wait until the other one is released.
async fn test_waiting_locks(
    channel: &ClientChannel,
    first: FileId,
    second: FileId,
) -> Result<CheckResult, NoResponse> {
    let lock = LockFlags::EXCLUSIVE_LOCK;
    let unlock = LockFlags::UNLOCK;
    let held = channel.lock(first, lock, HEALTHY_TIMEOUT).await?;
    let cancelled = channel.lock(second, lock, Duration::from_millis(80)).await?;
    let release = async {
        sleep(Duration::from_millis(80)).await;
        channel.lock(first, unlock, HEALTHY_TIMEOUT).await
    };
    let (waited, released) = tokio::join!(channel.lock(second, lock, HEALTHY_TIMEOUT), release);
    let statuses = [held, cancelled, waited?, released?];
    let expected = [NtStatus::SUCCESS, NtStatus::CANCELLED, NtStatus::SUCCESS, NtStatus::SUCCESS];
    let summary = statuses.map(|status| status.to_string()).join(", ");
    Ok(match statuses == expected {
        true => Ok(()),
        false => Err(PropertyViolation(format!(
            "LOCK, the same with a CANCEL, LOCK, and UNLOCK give {summary}"
        ))),
    })
}

/// Closes a directory just after a request for its changes. Returns the response to that request, or none if there
/// was no directory.
async fn watch_and_close(
    channel: &ClientChannel,
    name: &str,
) -> Result<Option<NtStatus>, NoResponse> {
    let Ok(file_id) = channel.open(directory_request(name)).await? else { return Ok(None) };
    let watch = ChangeNotifyRequest {
        flags: ChangeNotifyFlags::WATCH_TREE,
        output_buffer_length: 16 << 10,
        file_id,
        completion_filter: CompletionFilter::NAMES,
    };
    let (response, closed) =
        tokio::join!(channel.request(watch, HEALTHY_TIMEOUT), channel.close(file_id));
    closed?;
    Ok(Some(response?.0))
}

//! Requests that wait for other requests of the same client. A client sends them after the faults, when all nodes are
//! well. Each must be answered soon after what it waits for has happened.

use std::time::Duration;

use holdfast_client::NoAnswer;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::change_notify::{
    ChangeNotifyFlags, ChangeNotifyRequest, CompletionFilter,
};
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::types::{CreateDisposition, FileId};
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::line::{Line, SOON, directory_request, file_request};
use crate::event::ClientEvent;

impl Client {
    /// Lets requests wait for each other, and reports those that are refused or not answered in time.
    pub(super) async fn wait_for_itself(&mut self) {
        let Some(line) = self.line() else { return };
        match self.wait_in_turn(&line).await {
            Ok(Ok(())) => {}
            Ok(Err(what)) => self.tell(ClientEvent::BadAnswer { what }),
            // The node may have been fenced during the faults, and learn that only now.
            Err(NoAnswer) => self.drop_link(),
        }
    }

    /// Works in a directory that no other client uses, so that its node may decide alone there.
    async fn wait_in_turn(&self, line: &Line) -> Result<Result<(), String>, NoAnswer> {
        let dir = format!("waits-{}", self.id.0);
        let told = watch_and_close(line, &dir).await?;
        if let Some(status) = told.filter(|status| *status != NtStatus::NOTIFY_CLEANUP) {
            return Ok(Err(format!("a watch of a closed directory is answered by {status}")));
        }
        let name = format!("{dir}\\file");
        let Some([first, second]) = self.open_at_once(line, &name).await? else {
            return Ok(Err(format!("a CREATE of {name} is refused that waited for two others")));
        };
        let locked = lock_in_turn(line, first, second).await?;
        for file_id in [first, second] {
            line.close(file_id).await?;
        }
        Ok(locked)
    }

    /// Overwrites a file three times at once, and returns two of the opens. None if one is refused although none had to
    /// wait for long.
    async fn open_at_once(&self, line: &Line, name: &str) -> Result<Option<[FileId; 2]>, NoAnswer> {
        let request = || CreateRequest {
            create_disposition: CreateDisposition::OVERWRITE_IF,
            ..file_request(name)
        };
        let contends = Duration::from_millis(self.around.plan.timers.contender_wait_millis);
        loop {
            let begun = Instant::now();
            let (a, b, c) =
                tokio::join!(line.open(request()), line.open(request()), line.open(request()));
            match (a?, b?, c?) {
                (Ok(a), Ok(b), Ok(c)) => {
                    line.close(c).await?;
                    return Ok(Some([a, b]));
                }
                (a, b, c) => {
                    for file_id in [a, b, c].into_iter().flatten() {
                        line.close(file_id).await?;
                    }
                    // The storage may be so slow that the last one gives up waiting.
                    let alone = Instant::now();
                    if let Ok(file_id) = line.open(request()).await? {
                        line.close(file_id).await?;
                    }
                    if alone.elapsed() * 6 < contends || begun.elapsed() > 2 * SOON {
                        return Ok(None);
                    }
                }
            }
        }
    }
}

/// Cancels a lock that waits for another one. Then lets a lock wait until the other one is released.
async fn lock_in_turn(
    line: &Line,
    first: FileId,
    second: FileId,
) -> Result<Result<(), String>, NoAnswer> {
    let lock = LockFlags::EXCLUSIVE_LOCK;
    let unlock = LockFlags::UNLOCK;
    let held = line.lock(first, lock, SOON).await?;
    let cancelled = line.lock(second, lock, Duration::from_millis(80)).await?;
    let release = async {
        sleep(Duration::from_millis(80)).await;
        line.lock(first, unlock, SOON).await
    };
    let (waited, released) = tokio::join!(line.lock(second, lock, SOON), release);
    let answers = [held, cancelled, waited?, released?];
    let right = [NtStatus::SUCCESS, NtStatus::CANCELLED, NtStatus::SUCCESS, NtStatus::SUCCESS];
    let told = answers.map(|status| status.to_string()).join(", ");
    Ok(match answers == right {
        true => Ok(()),
        false => Err(format!("LOCK, the same with a CANCEL, LOCK, and UNLOCK give {told}")),
    })
}

/// Closes a directory just after a request for its changes. Returns the answer to that request, or none if there was no
/// directory.
async fn watch_and_close(line: &Line, name: &str) -> Result<Option<NtStatus>, NoAnswer> {
    let Ok(file_id) = line.open(directory_request(name)).await? else { return Ok(None) };
    let watch = ChangeNotifyRequest {
        flags: ChangeNotifyFlags::WATCH_TREE,
        output_buffer_length: 16 << 10,
        file_id,
        completion_filter: CompletionFilter::NAMES,
    };
    let (told, closed) = tokio::join!(line.ask(watch, SOON), line.close(file_id));
    closed?;
    Ok(Some(told?.0))
}

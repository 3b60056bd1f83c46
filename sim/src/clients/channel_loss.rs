//! A client with two connections to one session loses the second one while it writes, and repeats its writes through
//! the first ([MS-SMB2] 3.3.5.2.10). What it sent before must not reach the file after what it writes then.

use std::time::Duration;

use futures::future::join_all;
use holdfast_client::{NoResponse, SmbConnection};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{Envelope, ReadRequest, Response, WriteRequest};
use holdfast_proto::types::FileId;
use tokio::time::{Instant, sleep};

use super::channel::{ClientChannel, HEALTHY_TIMEOUT, file_request};
use super::client::SimClient;
use super::io::{BLOCK_BYTES, block_filled_with};
use crate::event::{ClientEvent, Stamp};

/// How often a client loses its second channel.
const CHANNEL_LOSSES: u32 = 3;
/// Number of blocks that are written at the same time.
const CONCURRENT_WRITES: usize = 6;
/// Number of the first of these blocks in the file.
const FIRST_BLOCK: u64 = 64;
/// After this time, every write that was sent has reached the storage, or never will.
const SETTLE_TIME: Duration = Duration::from_millis(60);

impl SimClient {
    /// Loses a channel some times, and reports blocks that then hold what was written before.
    pub(super) async fn test_channel_loss(&mut self) {
        self.set_activity("losing channels");
        let Some(mut channel) = self.current_channel() else { return };
        let name = format!("waits-{}\\channels", self.id.0);
        let Ok(Ok(file)) = channel.open(file_request(&name)).await else { return };
        for _ in 0..CHANNEL_LOSSES {
            let node = self.current_node();
            let Some(second) = self.open_channel(node, Some(&channel)).await else { break };
            let second = ClientChannel { envelope: channel.envelope, ..second };
            let close_after = Duration::from_micros(self.extra_random.below(3_000));
            match lose_channel(&mut channel, &second, file, close_after).await {
                Ok(None) => {}
                Ok(Some(description)) => {
                    self.record(ClientEvent::BadResponse {
                        description: format!("{name}: {description}"),
                    });
                    break;
                }
                Err(NoResponse) => break,
            }
        }
        // The connection may be gone. The open then ends with it.
        let _ = channel.close(file).await;
        self.channel_sequence = channel.envelope.channel_sequence;
    }
}

/// Writes through the second channel and closes it, perhaps before the responses. Repeats the writes through the
/// first one, and then writes other data. Returns what is wrong with the blocks.
async fn lose_channel(
    channel: &mut ClientChannel,
    second: &ClientChannel,
    file: FileId,
    close_after: Duration,
) -> Result<Option<String>, NoResponse> {
    for index in 0..CONCURRENT_WRITES {
        let request = write_request(file, index, Stamp(1)).into();
        second.connection.send(&request, second.envelope, HEALTHY_TIMEOUT).await?;
    }
    sleep(close_after).await;
    second.connection.close();
    channel.envelope.channel_sequence = channel.envelope.channel_sequence.wrapping_add(1);
    let channel = &*channel;
    let written = join_all((0..CONCURRENT_WRITES).map(|index| async move {
        match replay_write(channel, write_request(file, index, Stamp(1))).await? {
            NtStatus::SUCCESS => {
                Ok(channel.request(write_request(file, index, Stamp(2)), HEALTHY_TIMEOUT).await?.0)
            }
            refusal => Ok(refusal),
        }
    }));
    for response in written.await {
        match response? {
            NtStatus::SUCCESS => {}
            status => {
                let description = format!("a WRITE after a lost channel gets the status {status}");
                return Ok(Some(description));
            }
        }
    }
    sleep(SETTLE_TIME).await;
    for index in 0..CONCURRENT_WRITES {
        let request = ReadRequest {
            length: BLOCK_BYTES,
            offset: block_offset(index),
            file_id: file,
            ..ReadRequest::default()
        };
        match channel.request(request, HEALTHY_TIMEOUT).await? {
            (NtStatus::SUCCESS, Response::Read(read))
                if read.data == block_filled_with(Stamp(2)) => {}
            (status, _) => {
                return Ok(Some(format!("block {index} does not hold the last WRITE ({status})")));
            }
        }
    }
    Ok(None)
}

/// Repeats a request until the server has ended the first one, and accepts the repetition. Returns the last
/// response.
async fn replay_write(
    channel: &ClientChannel,
    request: WriteRequest,
) -> Result<NtStatus, NoResponse> {
    let replaying = ClientChannel {
        connection: channel.connection.clone(),
        envelope: Envelope { replay: true, ..channel.envelope },
    };
    let started_at = Instant::now();
    loop {
        let status = replaying.request(request.clone(), HEALTHY_TIMEOUT).await?.0;
        if status == NtStatus::SUCCESS || started_at.elapsed() > HEALTHY_TIMEOUT {
            return Ok(status);
        }
    }
}

fn write_request(file_id: FileId, index: usize, stamp: Stamp) -> WriteRequest {
    WriteRequest {
        offset: block_offset(index),
        file_id,
        data: block_filled_with(stamp),
        ..WriteRequest::default()
    }
}

/// Offset of a block. The blocks that other checks know of stay empty.
fn block_offset(index: usize) -> u64 {
    (FIRST_BLOCK + index as u64) * u64::from(BLOCK_BYTES)
}

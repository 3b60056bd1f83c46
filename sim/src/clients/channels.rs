//! A client with two connections to one session loses the second one while it writes, and repeats its writes through the
//! first ([MS-SMB2] 3.3.5.2.10). What it sent before must not reach the file after what it writes then.

use std::time::Duration;

use futures::future::join_all;
use holdfast_client::{Exchange, NoAnswer};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{Envelope, ReadRequest, Response, WriteRequest};
use holdfast_proto::types::FileId;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::io::{BLOCK, block_of};
use super::line::{Line, SOON, file_request};
use crate::event::{ClientEvent, Stamp};

/// How often a client loses its second channel.
const TIMES: u32 = 3;
/// Number of blocks that are written at the same time.
const AT_ONCE: usize = 6;
/// Number of the first of these blocks in the file.
const FIRST: u64 = 64;
/// After this time, every write that was sent has reached the storage, or never will.
const SETTLES: Duration = Duration::from_millis(60);

impl Client {
    /// Loses a channel some times, and reports blocks that then hold what was written before.
    pub(super) async fn lose_channels(&mut self) {
        self.at("losing channels");
        let Some(mut line) = self.line() else { return };
        let name = format!("waits-{}\\channels", self.id.0);
        let Ok(Ok(file)) = line.open(file_request(&name)).await else { return };
        for _ in 0..TIMES {
            let node = self.node();
            let Some(second) = self.further_line(node, Some(&line)).await else { break };
            let second = Line { envelope: line.envelope, ..second };
            let lasts = Duration::from_micros(self.later.below(3_000));
            match lose_channel(&mut line, &second, file, lasts).await {
                Ok(None) => {}
                Ok(Some(what)) => {
                    self.tell(ClientEvent::BadAnswer { what: format!("{name}: {what}") });
                    break;
                }
                Err(NoAnswer) => break,
            }
        }
        // The connection may be gone. The open then ends with it.
        let _ = line.close(file).await;
        self.channel_sequence = line.envelope.channel_sequence;
    }
}

/// Writes through the second channel and closes it, perhaps before the responses. Repeats the writes through the first one,
/// and then writes other data. Returns what is wrong with the blocks.
async fn lose_channel(
    line: &mut Line,
    second: &Line,
    file: FileId,
    lasts: Duration,
) -> Result<Option<String>, NoAnswer> {
    for index in 0..AT_ONCE {
        let request = write(file, index, Stamp(1)).into();
        second.connection.send(&request, second.envelope, SOON).await?;
    }
    sleep(lasts).await;
    second.connection.close();
    line.envelope.channel_sequence = line.envelope.channel_sequence.wrapping_add(1);
    let line = &*line;
    let written = join_all((0..AT_ONCE).map(|index| async move {
        match repeat(line, write(file, index, Stamp(1))).await? {
            NtStatus::SUCCESS => Ok(line.ask(write(file, index, Stamp(2)), SOON).await?.0),
            refusal => Ok(refusal),
        }
    }));
    for answer in written.await {
        match answer? {
            NtStatus::SUCCESS => {}
            status => {
                let what = format!("a WRITE after a lost channel is answered by {status}");
                return Ok(Some(what));
            }
        }
    }
    sleep(SETTLES).await;
    for index in 0..AT_ONCE {
        let request = ReadRequest {
            length: BLOCK,
            offset: offset(index),
            file_id: file,
            ..ReadRequest::default()
        };
        match line.ask(request, SOON).await? {
            (NtStatus::SUCCESS, Response::Read(read)) if read.data == block_of(Stamp(2)) => {}
            (status, _) => {
                return Ok(Some(format!("block {index} does not hold the last WRITE ({status})")));
            }
        }
    }
    Ok(None)
}

/// Repeats a request until the server has ended the first one, and accepts the repetition. Returns the last answer.
async fn repeat(line: &Line, request: WriteRequest) -> Result<NtStatus, NoAnswer> {
    let repeated = Line {
        connection: line.connection.clone(),
        envelope: Envelope { replay: true, ..line.envelope },
    };
    let begun = Instant::now();
    loop {
        let status = repeated.ask(request.clone(), SOON).await?.0;
        if status == NtStatus::SUCCESS || begun.elapsed() > SOON {
            return Ok(status);
        }
    }
}

fn write(file_id: FileId, index: usize, stamp: Stamp) -> WriteRequest {
    WriteRequest {
        offset: offset(index),
        file_id,
        data: block_of(stamp),
        ..WriteRequest::default()
    }
}

/// Offset of a block. The blocks that other checks know of stay empty.
fn offset(index: usize) -> u64 {
    (FIRST + index as u64) * u64::from(BLOCK)
}

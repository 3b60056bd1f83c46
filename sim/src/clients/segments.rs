//! Sends a client's frames to the server, each by itself or split and joined at random, as a network may do.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::sometimes;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::sleep;

/// Random numbers for splitting and joining. None if each frame is sent by itself.
pub struct FrameSegmenter(Option<SimRandom>);

impl FrameSegmenter {
    pub fn new(seed: Option<u64>) -> FrameSegmenter {
        FrameSegmenter(seed.map(SimRandom::new))
    }

    /// Sends a frame, and perhaps some that wait behind it. If the connection is closed, it stops at any byte.
    pub async fn send<W: AsyncWrite + Unpin>(
        &mut self,
        writer: &mut W,
        frame: Bytes,
        queued: &mut mpsc::UnboundedReceiver<Bytes>,
        is_open: impl Fn() -> bool,
    ) -> io::Result<()> {
        let Some(random) = &mut self.0 else {
            writer.write_all(&frame).await?;
            return writer.flush().await;
        };
        let mut joined = frame.to_vec();
        while random.percent(70)
            && let Ok(next) = queued.try_recv()
        {
            joined.extend_from_slice(&next);
        }
        let mut rest = &joined[..];
        while !rest.is_empty() {
            let length_max = [8, 200, 700, rest.len() as u64][random.below(4) as usize];
            let (segment, remainder) =
                rest.split_at(rest.len().min(1 + random.below(length_max) as usize));
            writer.write_all(segment).await?;
            writer.flush().await?;
            if random.percent(15) {
                sleep(Duration::from_millis(1 + random.below(4))).await;
            }
            rest = remainder;
            if !is_open() {
                sometimes!("connection_ends_within_a_frame", !rest.is_empty());
                return Err(io::ErrorKind::ConnectionReset.into());
            }
        }
        Ok(())
    }
}

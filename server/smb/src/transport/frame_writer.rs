//! Writes the frames of a connection's outbox to its socket. Frames that are ready together take one system call.

use std::io::{self, IoSlice};

use bytes::{Buf, Bytes};
use holdfast_cluster::gap::{self, Gap};
use holdfast_cluster::observe::{self, NodeEvent};
use holdfast_node::Node;
use holdfast_node::connection::small_messages::sign_frames;
use holdfast_node::connection::{Connection, OutboundFrame};
use holdfast_node::limits;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// Returns when the connection is closed or detached. What the socket of a detached one has not taken is then in `unsent`.
pub(super) async fn write_frames<W: AsyncWrite + Unpin>(
    node: &Node,
    connection: &Connection,
    writer: &mut W,
    unsent: &mut Vec<Bytes>,
) {
    while let Some(mut frames) = connection.next_frames().await {
        sign_frames(&mut frames);
        tokio::select! {
            biased;
            () = connection.wait_closed() => return,
            allowed = node.gate.wait_until_may_send() => if let Err(error) = allowed {
                return connection.close(&error.to_string());
            },
        }
        for frame in frames.iter().filter(|frame| !frame.opens.is_empty()) {
            for open in &frame.opens {
                if node.gate.wait_until_may_respond(*open).await.is_err() {
                    return connection
                        .close("another node has taken over an open of a pending response");
                }
            }
            gap::pass(Gap::GateToReply).await;
            observe::report(NodeEvent::Replied { incarnation: node.cluster.incarnation() });
        }
        let length = frames.iter().map(OutboundFrame::len).sum();
        let mut pieces = frames.iter_mut().flat_map(|frame| frame.pieces.drain(..)).collect();
        if !connection.transit.is_detached() {
            tokio::select! {
                biased;
                () = connection.wait_closed() => return,
                written = write_pieces(writer, &mut pieces) => if let Err(error) = written {
                    return connection.close(&format!("writing failed: {error}"));
                },
                () = connection.transit.wait_detached() => {}
            }
        }
        unsent.extend(pieces.into_iter().filter(|piece| !piece.is_empty()));
        connection.record_written(length);
        for written in frames.into_iter().filter_map(|frame| frame.written) {
            // The receiver may have stopped waiting.
            let _ = written.send(());
        }
    }
}

/// Writes all pieces and flushes. Only what is not written stays in them. Fails if the client takes no data for too long.
async fn write_pieces<W: AsyncWrite + Unpin>(
    writer: &mut W,
    pieces: &mut Vec<Bytes>,
) -> io::Result<()> {
    let stalled =
        |_| io::Error::new(io::ErrorKind::TimedOut, "the client does not read its responses");
    pieces.retain(|piece| !piece.is_empty());
    let mut first = 0;
    while first < pieces.len() {
        let slices: Vec<IoSlice<'_>> = pieces[first..].iter().map(|p| IoSlice::new(p)).collect();
        let written = timeout(limits::SEND_STALL_MAX, writer.write_vectored(&slices)).await;
        let mut written = written.map_err(stalled)??;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        while written > 0 {
            let step = written.min(pieces[first].len());
            pieces[first].advance(step);
            written -= step;
            if pieces[first].is_empty() {
                first += 1;
            }
        }
    }
    timeout(limits::SEND_STALL_MAX, writer.flush()).await.map_err(stalled)?
}

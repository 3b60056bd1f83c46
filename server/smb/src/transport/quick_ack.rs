//! Speeds up clients that send the length of a frame and its message in two pieces.
//!
//! Unless such a client has switched off Nagle's algorithm, its kernel keeps the message back until
//! the length is acknowledged. The server's kernel delays that for some 40 ms, to send the
//! acknowledgement together with a response. But there is no response before the message has
//! arrived.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use holdfast_proto::frame::direct_tcp::PREFIX_SIZE;
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A client's socket that acknowledges at once a length that arrives alone.
pub(super) struct QuickAckStream(pub(super) TcpStream);

impl AsyncRead for QuickAckStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(cx, buffer))?;
        if buffer.filled().len() - before == PREFIX_SIZE {
            sockopt::set_tcp_quickack(&self.0, true)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for QuickAckStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn an_incomplete_frame_is_acknowledged_at_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut server = QuickAckStream(listener.accept().await.unwrap().0);
        for (sent, at_once) in [(&b"whole"[..], false), (&[0, 0, 0, 9], true)] {
            sockopt::set_tcp_quickack(&server.0, false).unwrap();
            client.write_all(sent).await.unwrap();
            let mut arrived = [0; 64];
            assert_eq!(server.read(&mut arrived).await.unwrap(), sent.len());
            assert_eq!(sockopt::tcp_quickack(&server.0).unwrap(), at_once, "{sent:?}");
        }
    }
}

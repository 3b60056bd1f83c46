//! A connection, plain or with TLS. HTTP/2 uses it as a stream of bytes.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tonic::transport::server::Connected;

use super::remote::RemotePeer;

/// An authenticated connection.
pub struct PeerConnection {
    stream: ConnectionStream,
    remote: RemotePeer,
}

enum ConnectionStream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl PeerConnection {
    /// Plain TCP.
    pub fn plain(stream: TcpStream) -> PeerConnection {
        PeerConnection {
            stream: ConnectionStream::Plain(stream),
            remote: RemotePeer::unauthenticated(),
        }
    }

    /// TCP with TLS, after a complete handshake.
    pub fn tls(stream: TlsStream<TcpStream>, remote: RemotePeer) -> PeerConnection {
        PeerConnection { stream: ConnectionStream::Tls(Box::new(stream)), remote }
    }

    /// The other end of the connection.
    pub fn remote(&self) -> &RemotePeer {
        &self.remote
    }
}

impl Connected for PeerConnection {
    type ConnectInfo = RemotePeer;

    fn connect_info(&self) -> RemotePeer {
        self.remote.clone()
    }
}

impl AsyncRead for PeerConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.get_mut().stream {
            ConnectionStream::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            ConnectionStream::Tls(stream) => Pin::new(&mut **stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for PeerConnection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().stream {
            ConnectionStream::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            ConnectionStream::Tls(stream) => Pin::new(&mut **stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().stream {
            ConnectionStream::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            ConnectionStream::Tls(stream) => {
                Pin::new(&mut **stream).poll_write_vectored(cx, slices)
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.stream {
            ConnectionStream::Plain(stream) => stream.is_write_vectored(),
            ConnectionStream::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().stream {
            ConnectionStream::Plain(stream) => Pin::new(stream).poll_flush(cx),
            ConnectionStream::Tls(stream) => Pin::new(&mut **stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().stream {
            ConnectionStream::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            ConnectionStream::Tls(stream) => Pin::new(&mut **stream).poll_shutdown(cx),
        }
    }
}

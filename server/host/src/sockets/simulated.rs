//! The socket of a client in the simulated world, where it is a TCP connection or a pipe.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

trait Stream: AsyncRead + AsyncWrite + Send {}

impl<S: AsyncRead + AsyncWrite + Send> Stream for S {}

/// The mutex is never locked. It makes the socket `Sync`, as a real one is.
pub struct ClientSocket(Mutex<Pin<Box<dyn Stream>>>);

impl ClientSocket {
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> ClientSocket {
        ClientSocket(Mutex::new(Box::pin(stream)))
    }

    fn stream(self: Pin<&mut Self>) -> Pin<&mut (dyn Stream + 'static)> {
        self.get_mut().0.get_mut().as_mut()
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream().poll_read(context, buffer)
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write(context, data)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(context)
    }
}

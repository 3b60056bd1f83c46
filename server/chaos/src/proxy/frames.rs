//! Frames on a socket: each has a prefix with its length ([MS-SMB2] 2.1).

use std::io;

use bytes::Bytes;
use holdfast_proto::frame::direct_tcp::{MAX_FRAME, PREFIX_SIZE, decode_prefix, encode_prefix};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Reads the next frame. None at the end of the connection.
pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Bytes>> {
    let mut prefix = [0; PREFIX_SIZE];
    match stream.read_exact(&mut prefix).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    };
    let length = decode_prefix(prefix, MAX_FRAME)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    let mut frame = vec![0; length];
    stream.read_exact(&mut frame).await?;
    Ok(Some(frame.into()))
}

/// Writes a frame.
pub async fn write(stream: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    stream.write_all(&prefix(frame)?).await?;
    stream.write_all(frame).await
}

/// Writes the first half of a frame. Its prefix announces all of it.
pub async fn write_half(stream: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    stream.write_all(&prefix(frame)?).await?;
    stream.write_all(&frame[..frame.len() / 2]).await?;
    stream.flush().await
}

fn prefix(frame: &[u8]) -> io::Result<[u8; PREFIX_SIZE]> {
    encode_prefix(frame.len()).ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_pass_whole_and_a_half_one_is_an_error() {
        let (mut near, mut far) = tokio::io::duplex(64);
        write(&mut near, b"first").await.unwrap();
        write(&mut near, b"").await.unwrap();
        write_half(&mut near, b"second").await.unwrap();
        drop(near);
        assert_eq!(read(&mut far).await.unwrap().unwrap(), "first");
        assert_eq!(read(&mut far).await.unwrap().unwrap(), "");
        assert_eq!(read(&mut far).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(read(&mut far).await.unwrap(), None);
    }
}

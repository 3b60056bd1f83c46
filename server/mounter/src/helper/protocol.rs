//! The messages on the helper's socket. A connection carries one request and one reply, each a line of JSON.
//!
//! A reply is a `Result`. Its types are those of the operation in `VolumeDevice`. During a package update, a node of the
//! last release talks to a new helper, so the helper must go on understanding its requests.

use std::io;
use std::path::Path;

use holdfast_device::{
    CopyPolicy, DetachMode, DeviceError, DiskMark, OwnershipAnswer, OwnershipQuery, VolumeGrant,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

const MESSAGE_BYTES_MAX: u64 = 64 << 10;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    Volume {
        id: u64,
        operation: Operation,
        /// The second argument of `Reconnect`. In this place, a helper of release 0.5.0 ignores it.
        #[serde(default)]
        mark: Option<DiskMark>,
    },
    /// From DRBD's handler, which knows only the resource. The reply is an `OwnershipAnswer`.
    FencePeer { resource: String },
    /// Succeeds if the resource belongs to a volume.
    TestFencePeer { resource: String },
    /// From a scrub, which has found the copy of this epoch's mount intact. The reply is a `SliceOutcome`.
    CompareSlice { id: u64, epoch: u64, offset: u64 },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Operation {
    Inspect,
    Attach(VolumeGrant),
    Detach(DetachMode),
    Reconnect(CopyPolicy),
    NextQuery,
    Answer(OwnershipQuery, OwnershipAnswer),
    TestFence,
    Heartbeat,
}

pub async fn send(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line).await
}

pub async fn receive<T: DeserializeOwned>(stream: impl AsyncRead + Unpin) -> io::Result<T> {
    let mut line = Vec::new();
    BufReader::new(stream.take(MESSAGE_BYTES_MAX)).read_until(b'\n', &mut line).await?;
    if !line.ends_with(b"\n") {
        let problem = "the connection was closed, or the message is too long";
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, problem));
    }
    Ok(serde_json::from_slice(&line)?)
}

/// Sends a request, and waits for its reply without a time limit.
pub async fn call<T, E>(socket: &Path, request: &Request) -> Result<T, E>
where
    T: DeserializeOwned,
    E: DeserializeOwned + From<DeviceError>,
{
    let exchange = async {
        let mut stream = UnixStream::connect(socket).await?;
        send(&mut stream, request).await?;
        receive(&mut stream).await
    };
    exchange.await.map_err(|error| {
        DeviceError(format!(
            "No reply from the mount helper at {}: {error}. Check `systemctl status holdfast-mount`.",
            socket.display()
        ))
    })?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_endless_or_incomplete_message_is_refused() {
        receive::<Request>(tokio::io::repeat(b' ')).await.unwrap_err();
        receive::<u8>(&b"1"[..]).await.unwrap_err();
        assert_eq!(receive::<u8>(&b"1\n"[..]).await.unwrap(), 1);
    }

    #[test]
    fn the_requests_of_release_0_5_are_understood() {
        let parse = |text| serde_json::from_str::<Operation>(text).unwrap();
        let cluster = Some(holdfast_device::GrantingCluster { tag: 7, last_untagged_epoch: 2 });
        assert_eq!(
            parse(
                r#"{"Attach":{"epoch":3,"is_forced":false,"cluster":{"tag":7,"last_untagged_epoch":2}}}"#
            ),
            Operation::Attach(VolumeGrant { epoch: 3, is_forced: false, cluster })
        );
        assert_eq!(parse(r#"{"Reconnect":"Keep"}"#), Operation::Reconnect(CopyPolicy::Keep));
        assert_eq!(parse(r#"{"Reconnect":"Discard"}"#), Operation::Reconnect(CopyPolicy::Discard));
        assert_eq!(parse(r#""Heartbeat""#), Operation::Heartbeat);
        let request = r#"{"Volume":{"id":1,"operation":"Inspect"}}"#;
        assert_eq!(
            serde_json::from_str::<Request>(request).unwrap(),
            Request::Volume { id: 1, operation: Operation::Inspect, mark: None }
        );
    }

    #[test]
    fn a_reconnect_without_a_finding_has_the_reply_of_release_0_5() {
        let reply = Ok::<Option<holdfast_device::DiskFinding>, DeviceError>(None);
        assert_eq!(
            serde_json::to_string(&reply).unwrap(),
            serde_json::to_string(&Ok::<(), DeviceError>(())).unwrap()
        );
    }
}

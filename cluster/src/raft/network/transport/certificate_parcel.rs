//! How a new node gets its certificate from a running one: by a token, once.
//!
//! The certificate is in a parcel, which is encrypted with a key that only the token has. The node that keeps the
//! parcel can neither read nor change it, and it needs no protection on its way. A parcel is on one node, which deletes
//! it before handing it out. It is therefore handed out at most once.
//!
//! The new node sends [`PARCEL_REQUEST_MAGIC`] and the parcel's id. The reply is a length (four bytes, big endian) and
//! the parcel. The length is 0 if there is no such parcel, or none any more.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The first bytes that a new node sends. TLS and HTTP/2 begin with other bytes.
pub const PARCEL_REQUEST_MAGIC: &[u8; 16] = b"HOLDFAST-PARCEL\n";
/// Size of the largest parcel, in bytes.
const PARCEL_MAX: u32 = 64 * 1024;
/// How long a new node waits for a parcel.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The id of a parcel. Reveals nothing about the key.
pub type ParcelId = [u8; 16];

/// The parcels that a node keeps.
pub trait ParcelStore: Send + Sync {
    /// Deletes the parcel with that id, and returns it. None if there never was one, or if it was handed out or has
    /// expired.
    ///
    /// # Errors
    /// The parcel cannot be deleted, and is therefore not handed out.
    fn take(&self, id: &ParcelId) -> io::Result<Option<Vec<u8>>>;
}

/// Serves a connection that begins like a request for a parcel. Returns true if one was handed out.
pub(super) async fn serve_parcel_request(
    mut stream: TcpStream,
    parcels: &dyn ParcelStore,
) -> io::Result<bool> {
    let mut magic = [0; PARCEL_REQUEST_MAGIC.len()];
    stream.read_exact(&mut magic).await?;
    if magic != *PARCEL_REQUEST_MAGIC {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it does not speak TLS"));
    }
    let mut id = ParcelId::default();
    stream.read_exact(&mut id).await?;
    let parcel = parcels.take(&id)?;
    let content = parcel.as_deref().unwrap_or_default();
    let length = u32::try_from(content.len()).map_err(io::Error::other)?;
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(content).await?;
    stream.shutdown().await?;
    Ok(parcel.is_some())
}

/// Requests a parcel from the node at that address. None: the node has no such parcel, or none any more.
///
/// # Errors
/// The node cannot be reached, or sends an invalid reply.
pub async fn fetch_parcel(address: SocketAddr, id: &ParcelId) -> io::Result<Option<Vec<u8>>> {
    let fetched = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(PARCEL_REQUEST_MAGIC).await?;
        stream.write_all(id).await?;
        let length = stream.read_u32().await?;
        if length > PARCEL_MAX {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the reply is not that of a Holdfast node",
            ));
        }
        let mut content = vec![0; length as usize];
        stream.read_exact(&mut content).await?;
        Ok((length > 0).then_some(content))
    };
    timeout(FETCH_TIMEOUT, fetched).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

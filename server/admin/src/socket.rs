//! The admin socket in the node's data directory, for the service and its clients.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::stream;
use holdfast_host::data_directory::DataDirectory;
use tokio::net::UnixListener;

use super::audit::PeerCredentialsService;
use super::pb::admin_server::AdminServer;
use super::service::AdminService;

/// The longest path that fits into the address of a Unix socket.
const SOCKET_PATH_MAX: usize = 107;
/// Maximum bytes of a message: settings of the maximum number of users fit into one.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Path of the admin socket. It always fits into a socket address: for a data directory with a long
/// path it leads through `/proc`.
#[derive(Debug)]
pub struct AdminSocket {
    path: PathBuf,
    /// The data directory that a path through `/proc` refers to. Kept open while the path is used.
    _directory: Option<File>,
}

impl AdminSocket {
    /// The admin socket of a data directory.
    pub fn locate(data_directory: &DataDirectory) -> io::Result<AdminSocket> {
        let path = data_directory.admin_socket();
        if path.as_os_str().len() <= SOCKET_PATH_MAX {
            return Ok(AdminSocket { path, _directory: None });
        }
        let opened = File::open(data_directory.path())?;
        let path =
            Path::new("/proc/self/fd").join(opened.as_raw_fd().to_string()).join("admin.sock");
        Ok(AdminSocket { path, _directory: Some(opened) })
    }

    /// The path to bind or connect to.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Listens on the socket. The caller holds the data directory's lock, so an existing socket
    /// belongs to a dead process.
    fn listen(&self) -> io::Result<UnixListener> {
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        // Until the mode is set, the data directory's mode keeps other users out.
        let listener = UnixListener::bind(&self.path)?;
        fs::set_permissions(&self.path, Permissions::from_mode(0o600))?;
        Ok(listener)
    }
}

/// Why the admin service has stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    Socket(#[from] io::Error),
    #[error(transparent)]
    Transport(#[from] tonic::transport::Error),
}

/// Serves administrators until `stop` resolves.
pub async fn serve(
    data_directory: &DataDirectory,
    service: Arc<AdminService>,
    stop: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let socket = AdminSocket::locate(data_directory)?;
    let listener = socket.listen()?;
    let incoming = stream::unfold(listener, |listener| async move {
        let accepted = listener.accept().await.map(|(stream, _)| stream);
        Some((accepted, listener))
    });
    let service = AdminServer::from_arc(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    tonic::transport::Server::builder()
        .add_service(PeerCredentialsService(service))
        .serve_with_incoming_shutdown(incoming, stop)
        .await?;
    Ok(())
}

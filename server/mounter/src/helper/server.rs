//! The root helper. It acts on the volumes of its own configuration, for root and for the node's user.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_device::{AttachError, DeviceError, DeviceKind, DiskMark, OwnershipAnswer};
use serde::Serialize;
use tokio::io::AsyncReadExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::protocol::{self, Operation, Request};
use super::served_volume::ServedVolume;
use crate::MovingVolume;
use crate::host::{Context, LocalHost};
use crate::volume::Volume;

/// Of the node's user. Root is not counted, so that DRBD's handler always gets through.
const CONNECTIONS_MAX: usize = 512;
const REQUEST_TIME_LIMIT: Duration = Duration::from_secs(30);
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

struct Helper {
    node_user: u32,
    volumes: Vec<Arc<ServedVolume>>,
    connections: Semaphore,
}

/// Runs the helper until `stop_requested`. While the node runs, the helper's start and end change no mount. Emulated
/// devices are left to the node. `on_ready` is called once requests are accepted.
pub async fn serve(
    socket: &Path,
    node_user: u32,
    volumes: Vec<MovingVolume>,
    on_ready: impl FnOnce(),
    stop_requested: impl Future<Output = ()>,
) -> io::Result<()> {
    let directory = socket.parent().ok_or(ErrorKind::InvalidInput)?;
    let _lock = claim_directory(directory).map_err(io::Error::other)?;
    let mut tasks = JoinSet::new();
    let mut served = Vec::new();
    for settings in volumes.into_iter().filter(|volume| volume.device.kind != DeviceKind::Emulated)
    {
        let volume = Volume::open(&LocalHost, settings, directory).map_err(io::Error::other)?;
        served.push(ServedVolume::start(volume, &mut tasks));
    }
    let listener =
        listen(socket, node_user).cannot("listen on", socket).map_err(io::Error::other)?;
    let connections = Semaphore::new(CONNECTIONS_MAX);
    let helper = Arc::new(Helper { node_user, volumes: served, connections });
    on_ready();
    let stopped = async {
        stop_requested.await;
        join_all(helper.volumes.iter().map(|served| served.wind_down())).await
    };
    tokio::pin!(stopped);
    loop {
        tokio::select! {
            _guards = &mut stopped => {
                // No waiting request may begin a change once the guards are dropped.
                tasks.shutdown().await;
                return Ok(());
            }
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => drop(tasks.spawn(helper.clone().serve_connection(stream))),
                Err(error) => {
                    tracing::warn!(%error, "the mount helper cannot accept a connection");
                    sleep(ACCEPT_RETRY_INTERVAL).await;
                }
            },
            Some(ended) = tasks.join_next() => ended?,
        }
    }
}

/// Creates the directory if necessary, and returns the lock that keeps a second helper out.
fn claim_directory(directory: &Path) -> Result<File, DeviceError> {
    let name = directory.display();
    DirBuilder::new().recursive(true).mode(0o755).create(directory).cannot("create", directory)?;
    let metadata = fs::symlink_metadata(directory).cannot("examine", directory)?;
    if metadata.uid() != rustix::process::geteuid().as_raw() || metadata.mode() & 0o022 != 0 {
        return Err(DeviceError(format!(
            "Other users can change {name}. It must be a directory that belongs to root, with mode 755."
        )));
    }
    // The umask may have kept the node out.
    fs::set_permissions(directory, Permissions::from_mode(0o755))
        .cannot("set the mode of", directory)?;
    let path = directory.join("lock");
    let lock = File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(&path)
        .cannot("create", &path)?;
    match lock.try_lock() {
        Err(TryLockError::WouldBlock) => {
            Err(DeviceError(format!("Another mount helper is using {name}. Stop it first.")))
        }
        locked => locked.cannot("lock", &path).map(|()| lock),
    }
}

fn listen(socket: &Path, node_user: u32) -> io::Result<UnixListener> {
    if fs::exists(socket)? {
        fs::remove_file(socket)?;
    }
    let listener = UnixListener::bind(socket)?;
    fs::set_permissions(socket, Permissions::from_mode(0o600))?;
    std::os::unix::fs::chown(socket, Some(node_user), None)?;
    Ok(listener)
}

async fn reply(stream: &mut UnixStream, outcome: impl Future<Output: Serialize>) -> io::Result<()> {
    let outcome = outcome.await;
    protocol::send(stream, &outcome).await
}

/// For requests that change nothing: drops `outcome` when the client hangs up.
async fn reply_unless_closed(
    stream: &mut UnixStream,
    outcome: impl Future<Output: Serialize>,
) -> io::Result<()> {
    let mut byte = [0];
    let outcome = tokio::select! {
        outcome = outcome => outcome,
        closed = stream.read(&mut byte) => return closed.map(drop),
    };
    protocol::send(stream, &outcome).await
}

impl Helper {
    async fn serve_connection(self: Arc<Helper>, mut stream: UnixStream) {
        match self.serve_request(&mut stream).await {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                tracing::debug!("a client of the mount helper has not waited for its reply");
            }
            Err(error) => tracing::warn!(%error, "the mount helper has dropped a connection"),
        }
    }

    async fn serve_request(&self, stream: &mut UnixStream) -> io::Result<()> {
        let user = stream.peer_cred()?.uid();
        let _permit = match user {
            0 => None,
            _ if user == self.node_user => {
                Some(self.connections.try_acquire().map_err(io::Error::other)?)
            }
            _ => {
                return Err(io::Error::other(format!(
                    "user {user} is neither root nor the node's user"
                )));
            }
        };
        match timeout(REQUEST_TIME_LIMIT, protocol::receive(&mut *stream)).await?? {
            Request::Volume { id, operation, mark } => {
                self.operate(stream, id, operation, mark).await
            }
            _ if user != 0 => {
                Err(io::Error::other("only root may act as DRBD's handler or as a scrub"))
            }
            Request::FencePeer { resource } => {
                reply_unless_closed(stream, self.fence_peer(&resource)).await
            }
            Request::TestFencePeer { resource } => {
                protocol::send(stream, &self.volume_of_resource(&resource).map(drop)).await
            }
            Request::CompareSlice { id, epoch, offset } => {
                let compare = move |volume: &Volume| volume.compare_slice(epoch, offset);
                reply(stream, async { self.volume_with_id(id)?.run(compare).await }).await
            }
        }
    }

    async fn operate(
        &self,
        stream: &mut UnixStream,
        id: u64,
        operation: Operation,
        mark: Option<DiskMark>,
    ) -> io::Result<()> {
        let served = match (self.volume_with_id(id), operation) {
            (Ok(served), _) => served,
            (Err(error), Operation::Attach(_)) => {
                return protocol::send(stream, &Err::<(), _>(AttachError::Device(error))).await;
            }
            (Err(error), _) => return protocol::send(stream, &Err::<(), _>(error)).await,
        };
        let volume = &served.volume;
        if matches!(operation, Operation::Heartbeat | Operation::NextQuery) {
            served.note_node(stream.peer_cred()?.pid());
        }
        match operation {
            Operation::Heartbeat => {
                volume.note_heartbeat();
                protocol::send(stream, &Ok::<(), DeviceError>(())).await
            }
            Operation::Inspect => reply_unless_closed(stream, served.inspect()).await,
            Operation::Attach(grant) => {
                reply(stream, served.change(move |it| it.attach(grant))).await
            }
            Operation::Detach(mode) => {
                reply(stream, served.change(move |it| it.detach(mode))).await
            }
            Operation::Reconnect(policy) => {
                reply(stream, served.run(move |volume| volume.reconnect(policy, mark))).await
            }
            Operation::NextQuery => {
                let query = async { Ok::<_, DeviceError>(volume.queries.next().await) };
                reply_unless_closed(stream, query).await
            }
            Operation::Answer(query, answer) => {
                volume.queries.answer(query, answer);
                protocol::send(stream, &Ok::<(), DeviceError>(())).await
            }
            Operation::TestFence => reply(stream, served.run(Volume::test_fence)).await,
        }
    }

    fn volume_with_id(&self, id: u64) -> Result<&Arc<ServedVolume>, DeviceError> {
        self.volumes.iter().find(|served| served.volume.id() == id).ok_or_else(|| {
            DeviceError(format!(
                "The mount helper has no device for volume {id}. After a change of the configuration, run `systemctl \
                 restart holdfast-mount`."
            ))
        })
    }

    fn volume_of_resource(&self, resource: &str) -> Result<&Arc<ServedVolume>, DeviceError> {
        self.volumes.iter().find(|served| served.volume.is_drbd_resource(resource)).ok_or_else(
            || {
                DeviceError(format!(
                    "No volume in the configuration has the DRBD resource {resource}."
                ))
            },
        )
    }

    /// After an error, the handler asks again.
    async fn fence_peer(&self, resource: &str) -> Result<OwnershipAnswer, DeviceError> {
        let served = match self.volume_of_resource(resource) {
            Ok(served) => served,
            Err(error) => {
                tracing::warn!(%error, "refusing DRBD's fence-peer handler");
                return Ok(OwnershipAnswer::Denied);
            }
        };
        let volume = &served.volume;
        let mut answer = OwnershipAnswer::Denied;
        if served.run(Volume::may_ask_to_write_alone).await? {
            // The mount has been abandoned or has got a new epoch, which the next request tells apart.
            let obsolete = |_| DeviceError("The query has become obsolete.".to_owned());
            answer = volume.queries.raise().await.map_err(obsolete)?;
        }
        tracing::info!(volume = volume.id(), ?answer, "DRBD has asked to write without its peer");
        Ok(answer)
    }
}

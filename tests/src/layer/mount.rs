//! A mount of the layer, through which one process of a node uses the storage.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;

use anyhow::anyhow;
use fuser::{Config, Session, SessionACL};
use parking_lot::Mutex;

use super::file_system::{FileSystemState, LayerFileSystem};
use super::passthrough::PassthroughFs;
use super::process_io::ProcessIo;
use super::unsynced::UnsyncedChanges;

/// Threads that carry operations out: more than a node ever has syncs in flight.
const WORKERS: usize = 8;

/// Prefix of the mounts' names in the system's table, before the id of the process that serves them.
const SOURCE: &str = "holdfast-layer-";
/// Options of the mount. `mount` gets the FUSE device as its standard input, `fd=0`.
const OPTIONS: &str =
    "fd=0,rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions,nodev,nosuid";

/// A mount, which is detached when it is dropped. Files that are still open are served until they are closed.
pub struct LayerMount {
    point: PathBuf,
    state: Arc<FileSystemState>,
}

impl LayerMount {
    /// Mounts `directory` at `point` for one process of a node.
    pub fn new(
        directory: &Path,
        point: &Path,
        process_io: Arc<ProcessIo>,
        unsynced: Option<Arc<UnsyncedChanges>>,
    ) -> anyhow::Result<LayerMount> {
        let passthrough = PassthroughFs::new(directory, unsynced)
            .map_err(|errno| anyhow!("{}: {errno}", directory.display()))?;
        let device_error = |error| anyhow!("/dev/fuse: {error}");
        let device =
            File::options().read(true).write(true).open("/dev/fuse").map_err(device_error)?;
        let mut command = Command::new("mount");
        command.args(["--internal-only", "--types", "fuse", "--options", OPTIONS]);
        command.arg(format!("{SOURCE}{}", std::process::id())).arg(point);
        command.stdin(device.try_clone().map_err(device_error)?);
        run(command)?;
        let state = Arc::new(FileSystemState { passthrough, process_io, held: Mutex::default() });
        // From here on, an error unmounts it again.
        let mount = LayerMount { point: point.to_owned(), state: state.clone() };
        let mut config = Config::default();
        config.n_threads = Some(WORKERS);
        let session =
            Session::from_fd(LayerFileSystem(state), device.into(), SessionACL::All, config)
                .map_err(device_error)?;
        // The session ends when the detached mount is not used any more.
        thread::Builder::new().name("layer".to_owned()).spawn(move || {
            if let Err(error) = session.run() {
                eprintln!("the layer has failed: {error}");
            }
        })?;
        Ok(mount)
    }

    pub fn process_io(&self) -> &Arc<ProcessIo> {
        &self.state.process_io
    }

    /// Releases the locks of a process that was cut off.
    pub fn unlock(&self) {
        self.state.passthrough.unlock_all();
    }

    /// Holds all operations that change the storage from now on, as a slow path would.
    pub fn hold(&self) {
        self.state.held.lock().get_or_insert_default();
    }

    /// Number of operations that are held.
    pub fn held(&self) -> usize {
        self.state.held.lock().as_ref().map_or(0, Vec::len)
    }

    /// Lets the held operations continue in their order. Returns their number.
    pub fn release(&self) -> anyhow::Result<usize> {
        let held = self.state.held.lock().take().unwrap_or_default();
        let count = held.len();
        let complete_all = move || held.into_iter().for_each(|complete| complete());
        thread::Builder::new().name("layer-held".to_owned()).spawn(complete_all)?;
        Ok(count)
    }
}

impl Drop for LayerMount {
    fn drop(&mut self) {
        // A process that waits for a held operation would wait for ever.
        if let Err(error) = self.release() {
            eprintln!("cannot release the held operations: {error}");
        }
        if let Err(error) = unmount(&self.point) {
            eprintln!("{error}");
        }
    }
}

/// Unmounts `point`, even if files in it are open.
fn unmount(point: &Path) -> anyhow::Result<()> {
    let mut umount = Command::new("umount");
    umount.arg("--lazy").arg(point).stdin(Stdio::null());
    run(umount)
}

fn run(mut command: Command) -> anyhow::Result<()> {
    let output = command.output().map_err(|error| anyhow!("{command:?}: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(anyhow!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}

/// Unmounts what killed processes left behind. Returns the mount points.
pub fn remove_leftovers(is_alive: impl Fn(u32) -> bool) -> anyhow::Result<Vec<PathBuf>> {
    let mut removed = Vec::new();
    let mounts = std::fs::read_to_string("/proc/self/mounts");
    for line in mounts.map_err(|error| anyhow!("/proc/self/mounts: {error}"))?.lines() {
        let mut words = line.split(' ');
        let (Some(source), Some(point)) = (words.next(), words.next()) else { continue };
        let pid = source.strip_prefix(SOURCE).and_then(|pid| pid.parse().ok());
        if pid.is_some_and(|pid| !is_alive(pid)) {
            unmount(Path::new(point))?;
            removed.push(PathBuf::from(point));
        }
    }
    Ok(removed)
}

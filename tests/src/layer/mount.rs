//! A mount of the layer, through which one process of a node uses the storage.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::anyhow;
use parking_lot::Mutex;
use rustix::io::Errno;

use super::passthrough::PassthroughFs;
use super::process_io::ProcessIo;
use super::unsynced::UnsyncedChanges;
use super::wire::{self, Answer, REQUEST_MAX, Request, op};

/// Threads that carry operations out: more than a node ever has syncs under way.
const WORKERS: usize = 8;
/// Interval for checks whether a lock is free.
const LOCK_POLL: Duration = Duration::from_micros(500);
/// Prefix of the mounts' names in the system's table, before the id of the process that serves them.
const SOURCE: &str = "holdfast-layer-";
/// Options of the mount. `mount` gets the FUSE device as its standard input, `fd=0`.
const OPTIONS: &str =
    "fd=0,rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions,nodev,nosuid";

/// A mount. When dropped, it is removed from its place. Files that are still open are served until they are
/// closed.
pub struct LayerMount {
    point: PathBuf,
    served: Arc<Served>,
}

struct Served {
    device: File,
    passing: PassthroughFs,
    life: Arc<ProcessIo>,
    /// Operations that are held. None if operations pass.
    held: Mutex<Option<Vec<Request>>>,
}

impl LayerMount {
    /// Mounts `directory` at `point` for one life.
    pub fn new(
        directory: &Path,
        point: &Path,
        life: Arc<ProcessIo>,
        unsynced: Option<Arc<UnsyncedChanges>>,
    ) -> anyhow::Result<LayerMount> {
        let at = |errno: Errno| anyhow!("{}: {errno}", directory.display());
        let passing = PassthroughFs::new(directory, unsynced).map_err(at)?;
        let device = File::options().read(true).write(true).open("/dev/fuse");
        let device = device.map_err(|error| anyhow!("/dev/fuse: {error}"))?;
        let given = device.try_clone().map_err(|error| anyhow!("/dev/fuse: {error}"))?;
        let mut mount = Command::new("mount");
        mount.args(["--internal-only", "--types", "fuse", "--options", OPTIONS]);
        mount.arg(format!("{SOURCE}{}", std::process::id())).arg(point).stdin(given);
        run(mount)?;
        let served = Arc::new(Served { device, passing, life, held: Mutex::default() });
        let made = LayerMount { point: point.to_owned(), served };
        for _ in 0..WORKERS {
            let served = made.served.clone();
            let started = thread::Builder::new().name("layer".to_owned());
            started.spawn(move || served.work())?;
        }
        Ok(made)
    }

    pub fn process_io(&self) -> &Arc<ProcessIo> {
        &self.served.life
    }

    /// Releases the locks of a life that was cut off.
    pub fn unlock(&self) {
        self.served.passing.unlock_all();
    }

    /// Holds all operations that change the storage from now on, as a slow path would.
    pub fn hold(&self) {
        self.served.held.lock().get_or_insert_default();
    }

    /// Number of operations that are held.
    pub fn held(&self) -> usize {
        self.served.held.lock().as_ref().map_or(0, Vec::len)
    }

    /// Lets the held operations continue in their order. Returns their number.
    pub fn release(&self) -> anyhow::Result<usize> {
        let held = self.served.held.lock().take().unwrap_or_default();
        let count = held.len();
        let served = self.served.clone();
        let going_on = thread::Builder::new().name("layer-held".to_owned());
        let going_on = going_on.spawn(move || {
            for request in held {
                served.carry_out(&request);
            }
        });
        going_on?;
        Ok(count)
    }
}

impl Drop for LayerMount {
    fn drop(&mut self) {
        // A process that waits for a held operation would wait for ever.
        if let Err(error) = self.release() {
            eprintln!("what the layer holds is lost: {error}");
        }
        if let Err(why) = unmount(&self.point) {
            eprintln!("{why}");
        }
    }
}

impl Served {
    /// Serves the kernel until the mount is not used any more.
    fn work(self: Arc<Self>) {
        let mut buffer = vec![0; REQUEST_MAX];
        loop {
            let length = match (&self.device).read(&mut buffer) {
                Ok(length) => length,
                Err(error) => match Errno::from_io_error(&error) {
                    // The request was cancelled before it was read.
                    Some(Errno::NOENT | Errno::INTR | Errno::AGAIN) => continue,
                    Some(Errno::NODEV) => return,
                    _ => return eprintln!("the layer ends: {error}"),
                },
            };
            match Request::read(&buffer[..length]) {
                Some(request) => self.take(request),
                None => eprintln!("the layer was sent {length} bytes, which is no request"),
            }
        }
    }

    fn take(self: &Arc<Self>, request: Request) {
        if request.opcode == op::SETLKW {
            return self.lock(request);
        }
        if wire::changes(request.opcode)
            && let Some(held) = &mut *self.held.lock()
        {
            return held.push(request);
        }
        self.carry_out(&request);
    }

    /// Takes a lock as soon as it is free. While a request waits, other requests and a cut can proceed.
    fn lock(self: &Arc<Self>, request: Request) {
        let mut result = self.perform(&request);
        if !matches!(result, Err(Errno::AGAIN)) {
            return self.answer(&request, &result);
        }
        let served = self.clone();
        let waiting = thread::Builder::new().name("layer-lock".to_owned());
        let waiting = waiting.spawn(move || {
            while matches!(result, Err(Errno::AGAIN)) {
                pause();
                result = served.perform(&request);
            }
            served.answer(&request, &result);
        });
        if let Err(error) = waiting {
            eprintln!("a lock is never given: {error}");
        }
    }

    /// Carries a request out on the storage, unless the life was cut off.
    fn perform(&self, request: &Request) -> Result<Answer, Errno> {
        self.life.admit(request.opcode, || self.passing.perform(request))
    }

    fn carry_out(&self, request: &Request) {
        let result = match request.opcode {
            // These requests do not use the storage.
            op::INIT
            | op::DESTROY
            | op::FORGET
            | op::BATCH_FORGET
            | op::INTERRUPT
            | op::RELEASE
            | op::RELEASEDIR => match self.passing.give_up(request) {
                Some(result) => result,
                None => return,
            },
            _ => self.perform(request),
        };
        self.answer(request, &result);
    }

    fn answer(&self, request: &Request, result: &Result<Answer, Errno>) {
        let sent = (&self.device).write_all(&request.answer(result));
        match sent.as_ref().err().and_then(Errno::from_io_error) {
            // The process that sent the request was killed, or the mount is not used any more.
            None | Some(Errno::NOENT | Errno::NODEV) => {}
            Some(errno) => {
                let operation = wire::name(request.opcode);
                eprintln!("the layer's answer to {operation} is not taken: {errno}");
            }
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the layer has threads, and no runtime")]
fn pause() {
    thread::sleep(LOCK_POLL);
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

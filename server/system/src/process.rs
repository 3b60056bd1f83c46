//! A process, held by a file descriptor that can never refer to another process.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::event::{PollFd, PollFlags, poll};
pub use rustix::process::Signal;
use rustix::process::{Pid, PidfdFlags, pidfd_open, pidfd_send_signal};
use tokio::sync::watch;

/// The kernel's id of this boot.
pub fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Id of the operating system's installation, if it has one. It distinguishes hosts, and survives reboots.
pub fn machine_id() -> Option<String> {
    let id = fs::read_to_string("/etc/machine-id").ok()?;
    let id = id.trim();
    (!id.is_empty()).then(|| id.to_owned())
}

/// When a process started, in the kernel's ticks since boot. Together with the process id, this
/// identifies a process of this boot.
pub fn process_start_time(pid: u32) -> io::Result<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The second field is the program's name in parentheses, which may contain anything. The start
    // time is the 22nd field, the 20th after the name.
    stat.rsplit_once(')')
        .and_then(|(_, rest)| rest.split_ascii_whitespace().nth(19))
        .and_then(|field| field.parse().ok())
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "no start time in stat"))
}

/// True if a process has got SIGKILL or its main thread has ended, but it has not been reaped. False if that cannot be read.
pub fn is_exiting(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| {
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let pending_signals = field("ShdPnd:").and_then(|mask| u64::from_str_radix(mask, 16).ok());
        pending_signals.is_some_and(|mask| mask & 1 << (libc::SIGKILL - 1) != 0)
            || field("State:").is_some_and(|state| state.starts_with('Z'))
    })
}

/// A certain process. Its id may be used again, but its file descriptor always refers to this process.
#[derive(Debug)]
pub struct ProcessHandle {
    fd: Arc<OwnedFd>,
    /// Becomes true when the process is gone. Closed if the process cannot be watched any more.
    has_exited: watch::Receiver<bool>,
}

impl ProcessHandle {
    /// Opens the process with this id that started at `start`. `None` if it is gone.
    pub fn open(pid: u32, start: u64) -> io::Result<Option<ProcessHandle>> {
        let fd = match pidfd_open(as_pid(pid)?, PidfdFlags::empty()) {
            Ok(fd) => fd,
            Err(rustix::io::Errno::SRCH) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        // The start time is read after the descriptor was opened. If it matches, the id cannot have
        // been used again before.
        match process_start_time(pid) {
            Ok(found) if found == start => ProcessHandle::watch(fd).map(Some),
            Ok(_) => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens a child of this process that was not reaped yet, so that no other process can have its id.
    pub fn of_child(pid: u32) -> io::Result<ProcessHandle> {
        ProcessHandle::watch(pidfd_open(as_pid(pid)?, PidfdFlags::empty())?)
    }

    /// Starts a thread that waits for the end of the process.
    fn watch(fd: OwnedFd) -> io::Result<ProcessHandle> {
        let fd = Arc::new(fd);
        let (exit_sender, has_exited) = watch::channel(false);
        let watched = Arc::clone(&fd);
        let wait = move || match wait_for_exit(&watched) {
            Ok(()) => drop(exit_sender.send_replace(true)),
            Err(error) => tracing::error!(%error, "cannot watch a process any longer"),
        };
        std::thread::Builder::new().name("process-watch".to_owned()).spawn(wait)?;
        Ok(ProcessHandle { fd, has_exited })
    }

    /// Returns when the last thread of the process has ended.
    pub async fn exited(&self) -> io::Result<()> {
        let mut gone = self.has_exited.clone();
        match gone.wait_for(|gone| *gone).await {
            Ok(_) => Ok(()),
            Err(_) => Err(io::Error::other("cannot watch the process any longer")),
        }
    }

    /// True if the process was found to have ended.
    pub fn has_exited(&self) -> bool {
        *self.has_exited.borrow()
    }

    /// Sends SIGKILL. Succeeds if the process is gone already.
    pub fn kill(&self) -> io::Result<()> {
        self.send_signal(Signal::KILL)
    }

    /// Sends a signal. Succeeds if the process is gone already.
    pub fn send_signal(&self, signal: Signal) -> io::Result<()> {
        match pidfd_send_signal(&self.fd, signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// A pidfd becomes readable when every thread of its process has ended.
fn wait_for_exit(fd: &OwnedFd) -> io::Result<()> {
    loop {
        match poll(&mut [PollFd::new(fd, PollFlags::IN)], None) {
            Ok(0) | Err(rustix::io::Errno::INTR) => {}
            Ok(_) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

fn as_pid(pid: u32) -> io::Result<Pid> {
    i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("{pid} is not a process id"))
    })
}

//! A process of this host. Signals go through a pidfd and never reach another process that got the same id
//! later.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use anyhow::{anyhow, bail};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::time::{Instant, sleep};

/// Interval for checks of a process's state.
const POLL_INTERVAL: Duration = Duration::from_micros(500);

/// A process of this host.
#[derive(Debug)]
pub struct ProcessHandle {
    pub pid: u32,
    fd: OwnedFd,
}

impl ProcessHandle {
    pub fn resident_bytes(&self) -> anyhow::Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid))?;
        let resident = status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1);
        Ok(resident.unwrap_or_default().parse::<u64>()? * 1024)
    }

    /// Opens the process that has this id now.
    pub fn open(pid: u32) -> io::Result<ProcessHandle> {
        let number = i32::try_from(pid).ok().and_then(Pid::from_raw);
        let number = number.ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
        Ok(ProcessHandle { pid, fd: pidfd_open(number, PidfdFlags::empty())? })
    }

    /// Sends a signal. Does nothing if the process has ended. An error names the process.
    pub fn send_signal(&self, signal: Signal) -> io::Result<()> {
        match pidfd_send_signal(&self.fd, signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => {
                Err(io::Error::new(error.kind(), format!("process {}: {error}", self.pid)))
            }
        }
    }

    /// True once the process has ended, even if its parent has not waited for it yet.
    pub fn has_exited(&self) -> io::Result<bool> {
        let mut fds = [PollFd::new(&self.fd, PollFlags::IN)];
        Ok(poll(&mut fds, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }))? > 0)
    }

    /// Waits until the process has ended.
    pub async fn wait_for_exit(&self, limit: Duration) -> anyhow::Result<()> {
        self.poll_until(limit, "does not end", ProcessHandle::has_exited).await
    }

    /// Waits until every thread has stopped after SIGSTOP. Before that, a node may still release something in
    /// order. A thread that waits for the storage in the kernel counts as stopped, because it stops before it
    /// returns to the program.
    pub async fn wait_until_stopped(&self, limit: Duration) -> anyhow::Result<()> {
        self.poll_until(limit, "does not stop", |process| {
            Ok(process.has_exited()? || every_thread_is_stopped(process.pid)?)
        })
        .await
    }

    async fn poll_until(
        &self,
        limit: Duration,
        failure: &str,
        condition: impl Fn(&ProcessHandle) -> io::Result<bool>,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + limit;
        loop {
            if condition(self).map_err(|error| anyhow!("process {}: {error}", self.pid))? {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("process {} {failure}", self.pid);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// True if the process runs this program. It then removes its own clusters, mounts and networks.
pub fn is_runner(pid: u32) -> bool {
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    // The second name is that of the unit tests' program.
    name.starts_with("holdfast-tests") || name.starts_with("holdfast_tests")
}

fn every_thread_is_stopped(pid: u32) -> io::Result<bool> {
    for task in fs::read_dir(format!("/proc/{pid}/task"))? {
        let stat = match fs::read_to_string(task?.path().join("stat")) {
            Ok(stat) => stat,
            // The thread has ended meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        // The state follows the name, which is in parentheses and may contain any character.
        let state = stat.rsplit(')').next().and_then(|rest| rest.split_whitespace().next());
        if !matches!(state, Some("T" | "D")) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[tokio::test]
    async fn stopped_and_ended_processes_are_detected() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let process = ProcessHandle::open(child.id()).unwrap();
        assert!(!process.has_exited().unwrap());
        process.send_signal(Signal::STOP).unwrap();
        process.wait_until_stopped(Duration::from_secs(5)).await.unwrap();
        process.send_signal(Signal::KILL).unwrap();
        process.wait_for_exit(Duration::from_secs(5)).await.unwrap();
        child.wait().unwrap();
        // The process has ended: the signal reaches no other one, and there is no error.
        process.send_signal(Signal::KILL).unwrap();
    }
}

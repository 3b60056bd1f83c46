//! All processes that a command has started, and how they are ended.
//!
//! A process belongs to the command if it is in the command's process group, if it has inherited
//! the command's tag in its environment, or if its parent belongs to the command. The tag finds
//! daemons, which leave the group with `setsid` and outlive their parents.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_system::process::{ProcessHandle, Signal};
use rustix::process::{Pid, kill_process_group};
use tokio::time::{sleep, timeout};

/// The environment variable whose value identifies one run of a command.
const TAG_VARIABLE: &str = "HOLDFAST_CHAOS_RUN";
/// How long processes may take to end after a signal.
const SIGNAL_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Number of commands that this process has started.
static RUN_COUNT: AtomicU64 = AtomicU64::new(0);

/// A process. The start time distinguishes it from a later one with the same id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ProcessIdentity {
    pid: u32,
    /// In the kernel's ticks since boot.
    start: u64,
}

/// The fields of `/proc/PID/stat` that relate a process to others.
struct ProcessStat {
    identity: ProcessIdentity,
    parent: u32,
    group: u32,
    is_running: bool,
    /// False if the process is known to have an empty environment, or is a thread of the kernel.
    may_have_environment: bool,
}

impl ProcessStat {
    /// None if the process is gone.
    fn read(pid: u32) -> Option<ProcessStat> {
        let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The fields follow the name, which is in parentheses and may contain anything.
        let (_, rest) = stat.rsplit_once(')')?;
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        // By its number in proc_pid_stat(5), where the name is field 2.
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        let has_memory = field(23)? != 0;
        // `execve` sets the start of the code after it has copied the environment.
        let is_in_exec = field(26)? == 0;
        Some(ProcessStat {
            identity: ProcessIdentity { pid, start: field(22)? },
            parent: u32::try_from(field(4)?).ok()?,
            group: u32::try_from(field(5)?).ok()?,
            is_running: !matches!(*fields.first()?, "Z" | "X"),
            may_have_environment: has_memory && (is_in_exec || field(50) != field(51)),
        })
    }
}

/// The processes of a command. They are killed when this is dropped.
pub struct ProcessTree {
    /// The process that was started. As long as nobody has waited for it, its id names the group.
    pub root: Child,
    /// Start time of the root. No older process can belong to the command.
    root_start: u64,
    /// The entry in the environment of the command: name, `=` and value.
    tag: String,
    /// The processes that were found last. They stay members when their parents end.
    known_members: BTreeSet<ProcessIdentity>,
    /// The last search met a process in the middle of `execve`, whose environment reads as empty.
    is_search_incomplete: bool,
    is_terminated: bool,
}

impl ProcessTree {
    /// Starts a command in a process group of its own. Ctrl-C then reaches this program alone,
    /// which ends the command and the cluster.
    pub fn spawn(command: &mut Command) -> io::Result<ProcessTree> {
        let run = format!("{}-{}", std::process::id(), RUN_COUNT.fetch_add(1, Ordering::Relaxed));
        let root = command.env(TAG_VARIABLE, &run).process_group(0).spawn()?;
        let root_start = ProcessStat::read(root.id()).map_or(0, |stat| stat.identity.start);
        let tag = format!("{TAG_VARIABLE}={run}");
        Ok(ProcessTree {
            root,
            root_start,
            tag,
            known_members: BTreeSet::new(),
            is_search_incomplete: false,
            is_terminated: false,
        })
    }

    /// The processes of the command that run.
    pub fn members(&mut self) -> &BTreeSet<ProcessIdentity> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let mut candidates: Vec<ProcessStat> = entries
            .filter_map(|entry| ProcessStat::read(entry.file_name().to_str()?.parse().ok()?))
            .filter(|stat| stat.is_running && stat.identity.start >= self.root_start)
            .collect();
        self.is_search_incomplete = false;
        let is_member = |stat: &mut ProcessStat| {
            stat.group == self.root.id()
                || self.known_members.contains(&stat.identity)
                || self.has_tag(stat.identity.pid)
        };
        let mut unvisited: Vec<ProcessStat> = candidates.extract_if(.., is_member).collect();
        self.known_members.clear();
        while let Some(member) = unvisited.pop() {
            self.known_members.insert(member.identity);
            unvisited.extend(candidates.extract_if(.., |stat| stat.parent == member.identity.pid));
        }
        &self.known_members
    }

    /// False also for processes of other users, whose environment cannot be read.
    fn has_tag(&mut self, pid: u32) -> bool {
        let Ok(environment) = fs::read(format!("/proc/{pid}/environ")) else { return false };
        self.is_search_incomplete |= environment.is_empty()
            && ProcessStat::read(pid).is_some_and(|stat| stat.may_have_environment);
        environment.split(|byte| *byte == 0).any(|entry| entry == self.tag.as_bytes())
    }

    /// Sends a signal to every process of the command, once. Returns false if none can be left.
    fn signal_all(&mut self, signal: Signal) -> bool {
        // Found before any of them ends, so that children can still be traced to their parents.
        let members = self.members().clone();
        let is_in_group = |pid| ProcessStat::read(pid).is_some_and(|it| it.group == self.root.id());
        for ProcessIdentity { pid, start } in members.iter().filter(|it| !is_in_group(it.pid)) {
            let sent = ProcessHandle::open(*pid, *start)
                .and_then(|process| process.map_or(Ok(()), |process| process.send_signal(signal)));
            if let Err(error) = sent {
                tracing::warn!(pid, %error, "cannot end a process that the command has started");
            }
        }
        if let Some(group) = i32::try_from(self.root.id()).ok().and_then(Pid::from_raw) {
            // This fails if the group has no process any more.
            let _ = kill_process_group(group, signal);
        }
        !members.is_empty() || self.is_search_incomplete
    }

    /// Ends all processes by SIGTERM, and those that remain by SIGKILL. `root` is the process that
    /// was started.
    pub async fn terminate(&mut self, root: &ProcessHandle) {
        self.signal_all(Signal::TERM);
        let terminated = async {
            while !self.members().is_empty() || self.is_search_incomplete {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(SIGNAL_TIMEOUT, terminated).await.is_err() {
            // Repeated, because a process may fork between the search and the signal.
            let killed = async {
                while self.signal_all(Signal::KILL) {
                    sleep(POLL_INTERVAL).await;
                }
            };
            // A process that hangs in the kernel is not waited for any longer.
            let _ = timeout(SIGNAL_TIMEOUT, killed).await;
        }
        let _ = timeout(SIGNAL_TIMEOUT, root.exited()).await;
        self.is_terminated = true;
    }
}

impl Drop for ProcessTree {
    fn drop(&mut self) {
        if !self.is_terminated {
            self.signal_all(Signal::KILL);
            let _ = self.root.wait();
        }
    }
}

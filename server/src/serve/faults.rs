//! Faults that a node injects into its own process.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_host::fence::{FenceEvidence, FenceHistory, FenceRecord};
use holdfast_node::faults::{FencedNode, NodeFault, NodeFaultInjector};
use holdfast_system::process::{ProcessHandle, Signal, process_start_time};
use holdfast_terminal::{CommandResult, block_on};
use rustix::process::{getpid, kill_process};
use tokio::time::{sleep, timeout};

/// Delay before a fault, in which the node replies to the request.
const FAULT_DELAY: Duration = Duration::from_millis(100);

/// Injects faults into this process.
pub struct ProcessFaultInjector {
    pub fence_log: Arc<FenceHistory>,
}

impl NodeFaultInjector for ProcessFaultInjector {
    /// Injects a fault after [`FAULT_DELAY`].
    fn inject(&self, fault: NodeFault) -> std::io::Result<()> {
        let end: fn() -> rustix::io::Result<()> = match fault {
            NodeFault::Crash => || holdfast_host::own_process::kill(),
            NodeFault::Restart => || kill_process(getpid(), Signal::TERM),
            NodeFault::Freeze(duration) => {
                return freeze(duration);
            }
        };
        tracing::warn!(?fault, "an administrator injects a fault, for a test");
        tokio::spawn(async move {
            sleep(FAULT_DELAY).await;
            if let Err(error) = end() {
                tracing::error!(%error, "the fault did not begin");
            }
        });
        Ok(())
    }

    fn fenced_nodes(&self) -> Vec<FencedNode> {
        let fenced = |record: &FenceRecord| {
            let proven_at = match &record.evidence {
                FenceEvidence::Process(end) => end.lock_released_at?,
                FenceEvidence::Command(proof) => proof.ended_at,
                FenceEvidence::Watchdog { reset_by } => *reset_by,
                FenceEvidence::HostRebooted => return None,
            };
            Some(FencedNode {
                node: record.incarnation.node,
                requested_at: record.requested_at,
                proven_at,
            })
        };
        self.fence_log.records().iter().filter_map(fenced).collect()
    }
}

/// Spawns a child that stops and later continues this process: a stopped process cannot continue
/// itself.
fn freeze(duration: Duration) -> std::io::Result<()> {
    let pid = std::process::id();
    tracing::warn!(
        lasts = ?duration,
        "an administrator freezes this process, for a test"
    );
    let mut child = Command::new("/proc/self/exe")
        .args(["freeze-process".to_owned(), pid.to_string(), process_start_time(pid)?.to_string()])
        .arg(duration.as_millis().to_string())
        .stdin(Stdio::null())
        .spawn()?;
    std::thread::Builder::new().name("thaw".to_owned()).spawn(move || match child.wait() {
        Ok(status) if status.success() => tracing::warn!("this process continues"),
        ended => tracing::error!(?ended, "cannot freeze this process"),
    })?;
    Ok(())
}

/// The process to freeze.
#[derive(Args)]
pub struct FreezeArguments {
    pid: u32,
    /// Start time in the kernel's ticks since boot
    start: u64,
    /// Milliseconds until the process is continued
    lasts: u64,
}

/// Sends SIGSTOP to a process, and SIGCONT after the given time.
pub fn freeze_process(arguments: &FreezeArguments) -> CommandResult {
    let Some(process) = ProcessHandle::open(arguments.pid, arguments.start)? else { return Ok(()) };
    block_on(async {
        sleep(FAULT_DELAY).await;
        process.send_signal(Signal::STOP)?;
        // The other nodes may kill it meanwhile.
        let _ = timeout(Duration::from_millis(arguments.lasts), process.exited()).await;
        Ok(process.send_signal(Signal::CONT)?)
    })
}

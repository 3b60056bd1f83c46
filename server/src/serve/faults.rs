//! Faults that the process of a node lets happen to itself.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_cli::{CommandResult, block_on};
use holdfast_host::fence::{FenceLog, FenceMeans, FenceRecord, Process, Signal, process_start};
use holdfast_node::faults::{FaultPort, FencedNode, NodeFault};
use rustix::process::{getpid, kill_process};
use tokio::time::{sleep, timeout};

/// Time until a fault begins. The node answers the request before.
const ANSWER_TIME: Duration = Duration::from_millis(100);

/// This process, to which faults may happen.
pub struct OwnProcess {
    pub fencings: Arc<FenceLog>,
}

impl FaultPort for OwnProcess {
    /// Begins a fault after [`ANSWER_TIME`].
    fn begin(&self, fault: NodeFault) -> Result<(), String> {
        let signal = match fault {
            NodeFault::Crash => Signal::KILL,
            NodeFault::Restart => Signal::TERM,
            NodeFault::Freeze(lasts) => return freeze(lasts).map_err(|error| error.to_string()),
        };
        tracing::warn!(?fault, "an administrator tests how clients survive this");
        tokio::spawn(async move {
            sleep(ANSWER_TIME).await;
            if let Err(error) = kill_process(getpid(), signal) {
                tracing::error!(%error, "the fault did not begin");
            }
        });
        Ok(())
    }

    fn fenced(&self) -> Vec<FencedNode> {
        let fenced = |record: &FenceRecord| {
            let proven = match &record.means {
                FenceMeans::Process(end) => end.lock_dropped?,
                FenceMeans::Command(proof) => proof.ended,
                FenceMeans::Watchdog { ended } => *ended,
                FenceMeans::HostRebooted => return None,
            };
            Some(FencedNode { node: record.life.node, asked: record.asked, proven })
        };
        self.fencings.records().iter().filter_map(fenced).collect()
    }
}

/// Has a child stop this process and continue it: a process that stands still cannot continue itself.
fn freeze(lasts: Duration) -> std::io::Result<()> {
    let pid = std::process::id();
    tracing::warn!(
        ?lasts,
        "an administrator tests how clients survive that this process stands still"
    );
    let mut child = Command::new("/proc/self/exe")
        .args(["freeze-process".to_owned(), pid.to_string(), process_start(pid)?.to_string()])
        .arg(lasts.as_millis().to_string())
        .stdin(Stdio::null())
        .spawn()?;
    std::thread::Builder::new().name("thaw".to_owned()).spawn(move || match child.wait() {
        Ok(status) if status.success() => tracing::warn!("this process goes on"),
        ended => tracing::error!(?ended, "this process was not frozen as it should be"),
    })?;
    Ok(())
}

/// The process to freeze.
#[derive(Args)]
pub struct FreezeArguments {
    pid: u32,
    /// Start time in the kernel's ticks since boot
    start: u64,
    /// Milliseconds until the process goes on
    lasts: u64,
}

/// Stops a process, and lets it go on after some time.
pub fn freeze_process(arguments: &FreezeArguments) -> CommandResult {
    let Some(process) = Process::open(arguments.pid, arguments.start)? else { return Ok(()) };
    block_on(async {
        sleep(ANSWER_TIME).await;
        process.send(Signal::STOP)?;
        // The other nodes may kill it meanwhile.
        let _ = timeout(Duration::from_millis(arguments.lasts), process.exited()).await;
        Ok(process.send(Signal::CONT)?)
    })
}

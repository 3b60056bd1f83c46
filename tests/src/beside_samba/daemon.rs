//! Programs of Samba that run for one comparison.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{anyhow, ensure};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use crate::cluster::ProcessHandle;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A process that is ended when this is dropped.
pub struct SambaDaemon {
    program: String,
    child: Child,
}

impl SambaDaemon {
    pub fn spawn(command: &mut Command) -> anyhow::Result<SambaDaemon> {
        let program = command.get_program().to_string_lossy().into_owned();
        // Samba ends its processes by a signal to their group.
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let child = command.spawn().map_err(|error| anyhow!("{program}: {error}"))?;
        Ok(SambaDaemon { program, child })
    }

    pub async fn wait_until(&mut self, is_ready: impl Fn() -> bool) -> anyhow::Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !is_ready() {
            ensure!(self.child.try_wait()?.is_none(), "{} has exited", self.program);
            ensure!(
                Instant::now() < deadline,
                "{} is not ready after {START_TIMEOUT:?}",
                self.program
            );
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl Drop for SambaDaemon {
    fn drop(&mut self) {
        let signalled = ProcessHandle::open(self.child.id())
            .and_then(|daemon| daemon.send_signal(Signal::TERM));
        let ended = match signalled {
            Ok(()) => self.child.wait().map(drop),
            Err(_) => self.child.kill(),
        };
        if let Err(error) = ended {
            eprintln!("{} cannot be ended: {error}", self.program);
        }
    }
}

//! `holdfast dev` as a child process.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::leftovers::PID_FILE;
use super::process::ProcessHandle;

/// Time limit for a cluster to serve, even if the machine is busy with builds.
pub const START_TIMEOUT: Duration = Duration::from_secs(90);
/// Time limit for a cluster to end.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A process of `holdfast dev`. When dropped, it is killed with its nodes.
pub struct DevProcess {
    child: Child,
    ready_file: PathBuf,
    output_file: PathBuf,
}

impl DevProcess {
    /// Starts `holdfast dev`. `argv` is the whole command line, and must name `ready` in `root` as the ready file.
    pub fn start(argv: &[String], root: &Path) -> anyhow::Result<DevProcess> {
        let ready_file = root.join("ready");
        let output_file = root.join("screen");
        let output = File::options().create(true).append(true).open(&output_file);
        let output = output.map_err(|error| anyhow!("{}: {error}", output_file.display()))?;
        let errors = output.try_clone()?;
        if ready_file.exists() {
            fs::remove_file(&ready_file)
                .map_err(|error| anyhow!("{}: {error}", ready_file.display()))?;
        }
        let (program, arguments) = argv.split_first().context("no program")?;
        let child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            // Ctrl-C must reach only the runner, which then ends the cluster in order.
            .process_group(0)
            .spawn()
            .map_err(|error| anyhow!("{program}: {error}"))?;
        let dev = DevProcess { child, ready_file, output_file };
        // Lets a later run find the process if this one is killed.
        let pid_file = root.join(PID_FILE);
        fs::write(&pid_file, dev.child.id().to_string())
            .map_err(|error| anyhow!("{}: {error}", pid_file.display()))?;
        Ok(dev)
    }

    /// Waits until every node serves.
    pub async fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.ready_file.exists() {
            let ended = self.child.try_wait()?;
            if ended.is_some() || Instant::now() > deadline {
                let output = fs::read_to_string(&self.output_file).unwrap_or_default();
                bail!("`holdfast dev` did not become ready:\n{output}");
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Ends the cluster in order.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        self.process()?.send_signal(Signal::INT)?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline {
            if self.child.try_wait()?.is_some() {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(anyhow!("`holdfast dev` does not end"))
    }

    /// The process of `holdfast dev`, not those of its nodes.
    pub fn process(&self) -> anyhow::Result<ProcessHandle> {
        ProcessHandle::open(self.child.id()).map_err(|error| anyhow!("`holdfast dev`: {error}"))
    }
}

impl Drop for DevProcess {
    fn drop(&mut self) {
        // Its nodes end with it, by their parent-death signal.
        if !matches!(self.child.try_wait(), Ok(Some(_))) {
            let ended = self.child.kill().and_then(|()| self.child.wait());
            if let Err(error) = ended {
                eprintln!("`holdfast dev` cannot be ended: {error}");
            }
        }
    }
}

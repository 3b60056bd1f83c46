//! `holdfast dev` as a child process.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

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
    /// Starts `holdfast dev`. `argv` is the whole command line and must name `ready_file` below `root` as the ready
    /// file.
    pub fn start(argv: &[String], root: &Path) -> Result<DevProcess, String> {
        let ready_file = root.join("ready");
        let output_file = root.join("screen");
        let output = File::options().create(true).append(true).open(&output_file);
        let output = output.map_err(|error| format!("{}: {error}", output_file.display()))?;
        let errors = output.try_clone().map_err(|error| error.to_string())?;
        if ready_file.exists() {
            fs::remove_file(&ready_file)
                .map_err(|error| format!("{}: {error}", ready_file.display()))?;
        }
        let (program, arguments) = argv.split_first().ok_or("no program")?;
        let child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            // Ctrl-C must reach only the runner, which then ends the cluster in order.
            .process_group(0)
            .spawn()
            .map_err(|error| format!("{program}: {error}"))?;
        let dev = DevProcess { child, ready_file, output_file };
        // Lets a later run find the process if this one is killed.
        let pid_file = root.join(PID_FILE);
        fs::write(&pid_file, dev.child.id().to_string())
            .map_err(|error| format!("{}: {error}", pid_file.display()))?;
        Ok(dev)
    }

    /// Waits until every node serves.
    pub async fn wait_until_ready(&mut self) -> Result<(), String> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.ready_file.exists() {
            let ended = self.child.try_wait().map_err(|error| error.to_string())?;
            if ended.is_some() || Instant::now() > deadline {
                let output = fs::read_to_string(&self.output_file).unwrap_or_default();
                return Err(format!("`holdfast dev` did not become ready:\n{output}"));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Ends the cluster in order.
    pub async fn stop(mut self) -> Result<(), String> {
        let signalled = self.process().and_then(|dev| {
            dev.send_signal(Signal::INT).map_err(|error| format!("`holdfast dev`: {error}"))
        });
        signalled?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline {
            if self.child.try_wait().map_err(|error| error.to_string())?.is_some() {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err("`holdfast dev` does not end".to_owned())
    }

    /// The process of `holdfast dev`, not those of its nodes.
    pub fn process(&self) -> Result<ProcessHandle, String> {
        ProcessHandle::open(self.child.id()).map_err(|error| format!("`holdfast dev`: {error}"))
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

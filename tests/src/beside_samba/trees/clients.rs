//! The clients that work on a tree, and the checks of their work. None of them retries a request.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use tokio::time::Instant;

use super::kernel_client;
use super::shape::{FILE_SUFFIX, TreeDirectory};
use super::windows_copy::WindowsCopyClient;
use crate::client::TestAccount;
use crate::random::SeededRandom;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TreeClient {
    Smbclient,
    Rclone,
    Kernel,
    WindowsCopy,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TreeStep {
    CopyIn,
    Walk,
    Read,
    Delete,
}

impl TreeStep {
    /// In an order that leaves nothing behind.
    pub const ALL: [TreeStep; 4] =
        [TreeStep::CopyIn, TreeStep::Walk, TreeStep::Read, TreeStep::Delete];

    pub fn title(self) -> &'static str {
        match self {
            TreeStep::CopyIn => "copy in",
            TreeStep::Walk => "walk",
            TreeStep::Read => "read",
            TreeStep::Delete => "delete",
        }
    }
}

/// A share at one server or node.
#[derive(Clone)]
pub struct ShareEndpoint {
    pub address: SocketAddr,
    pub account: TestAccount,
    /// The share's directory on this machine.
    pub directory: PathBuf,
}

/// One client's work on its own copy of a tree.
#[derive(Clone)]
pub struct TreeJob {
    pub client: TreeClient,
    pub share: ShareEndpoint,
    /// The name of the copy in the share.
    pub name: String,
    pub tree: Arc<TreeDirectory>,
    /// A local directory with the tree.
    pub source: PathBuf,
    /// A local directory that smbclient creates when it reads the tree.
    pub download: PathBuf,
    /// The result of [`obscure_for_rclone`]. Empty for other clients.
    pub rclone_password: String,
}

impl TreeJob {
    /// Returns the time that the client took.
    pub async fn run(self, step: TreeStep, random: SeededRandom) -> anyhow::Result<Duration> {
        let started_at = Instant::now();
        let command = match self.client {
            TreeClient::Smbclient => self.smbclient(step)?,
            TreeClient::Rclone => self.rclone(step),
            TreeClient::Kernel => kernel_client::command(&self, step),
            TreeClient::WindowsCopy => {
                let mut client = WindowsCopyClient::log_on(&self.share, random).await?;
                client.work_on(step, None, &self.name, &self.tree).await?;
                client.log_off().await?;
                return Ok(started_at.elapsed());
            }
        };
        let output = tokio::task::spawn_blocking(|| output_of(command)).await??;
        // smbclient continues after a failure, and may exit with 0.
        let failure = output.lines().find(|line| line.contains("NT_STATUS_"));
        ensure!(failure.is_none(), "{}", failure.unwrap_or_default());
        if step == TreeStep::Walk {
            let listed = output.matches(FILE_SUFFIX).count();
            ensure!(listed == self.tree.file_count(), "the walk lists {listed} files");
        }
        match self.client {
            TreeClient::Kernel => kernel_client::reported_time(&output),
            _ => Ok(started_at.elapsed()),
        }
    }

    /// Checks what a step has left on disk. That is not part of its time.
    pub fn check(&self, step: TreeStep) -> anyhow::Result<()> {
        let copy = self.share.directory.join(&self.name);
        match step {
            TreeStep::CopyIn => self.tree.check_copy(&copy)?,
            TreeStep::Read if self.client == TreeClient::Smbclient => {
                self.tree.check_copy(&self.download)?;
                fs::remove_dir_all(&self.download)?;
            }
            TreeStep::Delete => ensure!(!copy.exists(), "{} is not deleted", copy.display()),
            TreeStep::Walk | TreeStep::Read => {}
        }
        Ok(())
    }

    fn smbclient(&self, step: TreeStep) -> anyhow::Result<Command> {
        let name = &self.name;
        let mut command = Command::new("smbclient");
        let script = match step {
            TreeStep::CopyIn => {
                command.current_dir(&self.source);
                format!("mkdir {name}; cd {name}; recurse; prompt; mput *")
            }
            TreeStep::Walk => format!("cd {name}; recurse; ls"),
            TreeStep::Read => {
                fs::create_dir(&self.download)?;
                command.current_dir(&self.download);
                format!("cd {name}; recurse; prompt; mget *")
            }
            TreeStep::Delete => format!("deltree {name}"),
        };
        let ShareEndpoint { address, account, .. } = &self.share;
        command
            .arg(format!("//{}/{}", address.ip(), account.share))
            .args(["--configfile", "/dev/null", "--port", &address.port().to_string()])
            .args(["--user", &account.user, "--command", &script])
            .env("PASSWD", &account.password);
        Ok(command)
    }

    fn rclone(&self, step: TreeStep) -> Command {
        let ShareEndpoint { address, account, .. } = &self.share;
        let remote = format!(
            ":smb,host={},port={},user={}:{}/{}",
            address.ip(),
            address.port(),
            account.user,
            account.share,
            self.name
        );
        let mut command = Command::new("rclone");
        match step {
            TreeStep::CopyIn => command.args(["copy", "--transfers=8"]).arg(&self.source),
            TreeStep::Walk => command.args(["lsf", "--recursive"]),
            TreeStep::Read => command.args(["check", "--download"]).arg(&self.source),
            TreeStep::Delete => command.arg("purge"),
        };
        command
            .args([&remote, "--config=/dev/null", "--retries=1", "--low-level-retries=1"])
            .env("RCLONE_SMB_PASS", &self.rclone_password);
        command
    }
}

/// The form in which rclone takes a password.
pub fn obscure_for_rclone(password: &str) -> anyhow::Result<String> {
    let mut command = Command::new("rclone");
    command.args(["obscure", password]);
    Ok(output_of(command)?.trim().to_owned())
}

/// Standard output and standard error of a program that succeeds.
fn output_of(mut command: Command) -> anyhow::Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output();
    let output =
        output.map_err(|error| anyhow!("{program}: {error}; install the package \"{program}\""))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{program}: {}", text.lines().last().unwrap_or_default());
    Ok(text)
}

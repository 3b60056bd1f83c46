//! Sends commands to Ceph's metadata servers from a child process.
//!
//! A command to a server that dies never returns, and libcephfs cannot cancel it. A thread would be lost each time; a
//! process can be killed. The child is this program with the subcommand `mds-client`. It reads one request from each line
//! of its standard input, and answers each with one line. Both are JSON.

use std::io::{self, BufRead, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use holdfast_cephfs::{CephClientSettings, CephError, MetadataClient};
use holdfast_system::program::supervised::ProcessGroup;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::Mutex;

/// Unlike the path of the program, this still names the same version after an update.
const OWN_PROGRAM: &str = "/proc/self/exe";
/// The longest reply, in bytes. The description of one session has a few thousand.
const REPLY_MAX: u64 = 16 << 20;

#[derive(Serialize, Deserialize)]
struct MdsRequest {
    config: PathBuf,
    user: String,
    keyring: PathBuf,
    timeout: Duration,
    mds_gid: u64,
    command: String,
}

#[derive(Serialize, Deserialize)]
enum MdsReply {
    Output(String),
    MissingLibrary(String),
    Failed { errno: i32, detail: String },
}

/// Keeps one child, which stays connected between commands.
pub(super) struct MdsProcess {
    settings: CephClientSettings,
    program: fn() -> Command,
    /// Locked during a command. Its caller owns the child meanwhile, so that a cancelled command kills the child.
    idle_child: Mutex<Option<MdsChild>>,
}

struct MdsChild {
    socket: BufReader<UnixStream>,
    _process: ProcessGroup,
}

impl MdsProcess {
    /// Starts the child with the first command.
    pub fn new(settings: CephClientSettings) -> MdsProcess {
        let program = || {
            let mut command = Command::new(OWN_PROGRAM);
            command.arg0("holdfast").arg("mds-client");
            command
        };
        MdsProcess { settings, program, idle_child: Mutex::default() }
    }

    /// Returns Ceph's answer, or the reason why the child gave none. Dropping the future ends the command.
    pub async fn command(
        &self,
        mds_gid: u64,
        command: String,
    ) -> io::Result<Result<String, CephError>> {
        let CephClientSettings { config, user, keyring, timeout } = self.settings.clone();
        let request = MdsRequest { config, user, keyring, timeout, mds_gid, command };
        let request = serde_json::to_string(&request)? + "\n";
        let mut idle_child = self.idle_child.lock().await;
        let mut answered = None;
        if let Some(child) = idle_child.take() {
            // The child may have been killed while it was idle. Commands only read, so they can be repeated.
            let exchange = child.exchange(&request).await;
            answered = exchange.inspect_err(|error| tracing::info!(%error, "restarting the client of Ceph's metadata servers")).ok();
        }
        let (child, reply) = match answered {
            Some(answered) => answered,
            None => MdsChild::spawn((self.program)())?.exchange(&request).await?,
        };
        // After an error the next command connects anew, because a client keeps the capabilities that its user had.
        Ok(match reply {
            MdsReply::Output(output) => {
                *idle_child = Some(child);
                Ok(output)
            }
            MdsReply::MissingLibrary(message) => Err(CephError::Library(message)),
            MdsReply::Failed { errno, detail } => Err(CephError::Call { errno, detail }),
        })
    }
}

impl MdsChild {
    fn spawn(mut command: Command) -> io::Result<MdsChild> {
        let (own_end, child_end) = std::os::unix::net::UnixStream::pair()?;
        own_end.set_nonblocking(true)?;
        let socket = BufReader::new(UnixStream::from_std(own_end)?);
        let child_end = OwnedFd::from(child_end);
        command.stdin(child_end.try_clone()?).stdout(child_end).stderr(Stdio::null());
        Ok(MdsChild { socket, _process: ProcessGroup::new(command.process_group(0).spawn()?)? })
    }

    async fn exchange(mut self, request: &str) -> io::Result<(MdsChild, MdsReply)> {
        self.socket.write_all(request.as_bytes()).await?;
        let mut line = String::new();
        if (&mut self.socket).take(REPLY_MAX).read_line(&mut line).await? == 0 {
            return Err(io::Error::other("it has ended without a reply"));
        }
        Ok((self, serde_json::from_str(&line)?))
    }
}

/// The main function of the child. Returns when the parent has ended, even if a command hangs.
///
/// # Errors
/// A request cannot be read.
pub fn run_mds_client() -> io::Result<()> {
    // The kernel has named the process after the link `exe`.
    rustix::thread::set_name(c"holdfast-mds")?;
    let (sender, requests) = std::sync::mpsc::channel();
    let answer_all = move || {
        let mut client = None;
        for request in requests {
            let reply = match execute(&mut client, request) {
                Ok(output) => MdsReply::Output(output),
                Err(CephError::Library(message)) => MdsReply::MissingLibrary(message),
                Err(CephError::Call { errno, detail }) => MdsReply::Failed { errno, detail },
            };
            writeln!(io::stdout(), "{}", serde_json::to_string(&reply)?)?;
        }
        // The process is exiting. A shutdown of the client would race with the destructors of the library.
        std::mem::forget(client);
        io::Result::Ok(())
    };
    std::thread::Builder::new().spawn(answer_all)?;
    for line in io::stdin().lock().lines() {
        let request: MdsRequest = serde_json::from_str(&line?)?;
        sender.send(request).map_err(|_| io::Error::other("a reply could not be written"))?;
    }
    Ok(())
}

fn execute(client: &mut Option<MetadataClient>, request: MdsRequest) -> Result<String, CephError> {
    let MdsRequest { config, user, keyring, timeout, mds_gid, command } = request;
    let client = match client {
        Some(client) => client,
        None => client.insert(MetadataClient::connect(&CephClientSettings {
            config,
            user,
            keyring,
            timeout,
        })?),
    };
    client.mds_command(mds_gid, &command)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tokio::time::{sleep, timeout};

    use super::*;

    /// Answers with its process id, except to the commands "hang" and "exit".
    const CHILD: &str = r#"while read -r request; do
        case $request in *hang*) exec sleep 60 ;; *exit*) exit ;; esac
        echo "{\"Output\":\"$$\"}"
    done"#;

    fn shell_child() -> MdsProcess {
        let settings = CephClientSettings {
            config: PathBuf::new(),
            user: String::new(),
            keyring: PathBuf::new(),
            timeout: Duration::ZERO,
        };
        let program = || {
            let mut command = Command::new("/bin/sh");
            command.args(["-c", CHILD]);
            command
        };
        MdsProcess { program, ..MdsProcess::new(settings) }
    }

    async fn child_id(process: &MdsProcess) -> String {
        process.command(1, "status".to_owned()).await.unwrap().unwrap()
    }

    async fn await_exit(id: &str) {
        let exited = async {
            while Path::new("/proc").join(id).exists() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(50), exited).await.expect("the child is left");
    }

    #[tokio::test]
    async fn commands_that_never_return_leave_nothing_behind() {
        let process = shell_child();
        for _ in 0..10 {
            let id = child_id(&process).await;
            assert_eq!(child_id(&process).await, id, "the connection is kept");
            let hanging = process.command(1, "hang".to_owned());
            assert!(timeout(Duration::from_millis(10), hanging).await.is_err());
            await_exit(&id).await;
        }
    }

    #[tokio::test]
    async fn a_child_that_has_ended_is_replaced_once() {
        let process = shell_child();
        let id = child_id(&process).await;
        let pid = rustix::process::Pid::from_raw(id.parse().unwrap()).unwrap();
        rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
        assert_ne!(child_id(&process).await, id);
        assert!(process.command(1, "exit".to_owned()).await.is_err());
    }
}

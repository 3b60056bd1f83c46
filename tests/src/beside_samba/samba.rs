//! A Samba server of its own, for one run.

use std::fs;
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use rustix::process::Signal;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::client::TestAccount;
use crate::cluster::ProcessHandle;

/// Time limit for Samba to accept connections, and to end.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running `smbd`. When dropped, it is ended.
pub struct SambaServer {
    child: Child,
    pub port: u16,
}

impl SambaServer {
    /// The only user. Samba needs an account of the host for each of its users.
    pub fn account() -> TestAccount {
        TestAccount {
            user: "root".to_owned(),
            password: "a password".to_owned(),
            ..TestAccount::standard()
        }
    }

    /// Starts Samba. Everything that it writes is in `directory`. On the second of its `shares`, it confirms only what
    /// is on the disk.
    pub async fn start(directory: &Path, shares: [&str; 2]) -> anyhow::Result<SambaServer> {
        let with_path = |error: std::io::Error| anyhow!("{}: {error}", directory.display());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(with_path)?;
        let port = listener.local_addr().map_err(with_path)?.port();
        drop(listener);
        for share in shares {
            fs::create_dir_all(directory.join(share)).map_err(with_path)?;
        }
        let file = directory.join("smb.conf");
        fs::write(&file, settings(directory, port, shares)).map_err(with_path)?;
        add_user(&file)?;
        let child = Command::new("smbd")
            .args(["--foreground", "--no-process-group", "--configfile"])
            .arg(&file)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // Samba ends its processes by a signal to their group.
            .process_group(0)
            .spawn()
            .map_err(|error| missing("smbd", &error))?;
        let mut samba = SambaServer { child, port };
        samba.wait_until_ready().await?;
        Ok(samba)
    }

    async fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        while TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).await.is_err() {
            let ended = self.child.try_wait()?;
            if ended.is_some() || Instant::now() > deadline {
                bail!("smbd does not accept connections");
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl Drop for SambaServer {
    fn drop(&mut self) {
        let signalled =
            ProcessHandle::open(self.child.id()).and_then(|smbd| smbd.send_signal(Signal::TERM));
        let ended = match signalled {
            Ok(()) => self.child.wait().map(drop),
            Err(_) => self.child.kill(),
        };
        if let Err(error) = ended {
            eprintln!("smbd cannot be ended: {error}");
        }
    }
}

fn settings(directory: &Path, port: u16, [ordinary, stable]: [&str; 2]) -> String {
    let home = directory.display();
    // Samba grants durable handles only without POSIX locks.
    let share = |name: &str, syncs: &str| {
        format!(
            "[{name}]\npath = {home}/{name}\nread only = no\nposix locking = no\n\
             strict sync = yes\nsync always = {syncs}\n"
        )
    };
    let shares = share(ordinary, "no") + &share(stable, "yes");
    let directories =
        ["private dir", "state directory", "cache directory", "lock directory", "pid directory"]
            .map(|name| format!("{name} = {home}\n"))
            .concat();
    format!(
        "[global]\nserver role = standalone server\npassdb backend = tdbsam\n{directories}\
         ncalrpc dir = {home}/ncalrpc\nlog file = {home}/log\nsmb ports = {port}\n\
         interfaces = lo\nbind interfaces only = yes\ndisable netbios = yes\nload printers = no\n\
         disable spoolss = yes\nprintcap name = /dev/null\n{shares}"
    )
}

fn missing(program: &str, error: &std::io::Error) -> anyhow::Error {
    anyhow!("{program}: {error}; install the package \"samba\"")
}

fn add_user(settings: &Path) -> anyhow::Result<()> {
    let TestAccount { user, password, .. } = SambaServer::account();
    let mut child = Command::new("smbpasswd")
        .arg("-c")
        .arg(settings)
        .args(["-a", "-s", &user])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .map_err(|error| missing("smbpasswd", &error))?;
    let mut input = child.stdin.take().context("smbpasswd has no input")?;
    let sent = writeln!(input, "{password}\n{password}");
    drop(input);
    let status = child.wait().map_err(|error| anyhow!("smbpasswd: {error}"))?;
    sent.map_err(|error| anyhow!("smbpasswd: {error}"))?;
    match status.success() {
        true => Ok(()),
        false => Err(anyhow!("smbpasswd cannot add a user; run this as root")),
    }
}

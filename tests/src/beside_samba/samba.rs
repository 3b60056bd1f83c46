//! A Samba server of its own, for one run.

use std::fs;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, anyhow};

use super::daemon::SambaDaemon;
use crate::client::TestAccount;

/// A running `smbd`. When dropped, it is ended.
pub struct SambaServer {
    _smbd: SambaDaemon,
    pub address: SocketAddr,
    /// Has a directory for each share.
    pub storage: PathBuf,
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

    /// Starts Samba with further `global` settings. It keeps its own files in `home`, and its shares in `storage`.
    pub async fn start(home: &Path, storage: &Path, global: &str) -> anyhow::Result<SambaServer> {
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let mut text = global_settings(home, address.port()) + global;
        for share in SambaShare::ALL {
            let path = storage.join(share.name());
            fs::create_dir_all(&path)?;
            text +=
                &format!("[{}]\npath = {}\n{}\n", share.name(), path.display(), share.settings());
        }
        let file = home.join("smb.conf");
        fs::create_dir_all(home)?;
        fs::write(&file, text)?;
        add_user(&file)?;
        let mut smbd = SambaDaemon::spawn(
            Command::new("smbd")
                .args(["--foreground", "--no-process-group", "--configfile"])
                .arg(&file),
        )?;
        smbd.wait_until(|| TcpStream::connect(address).is_ok()).await?;
        Ok(SambaServer { _smbd: smbd, address, storage: storage.to_owned() })
    }
}

/// The shares of each server.
#[derive(Clone, Copy, Debug)]
pub enum SambaShare {
    /// Nothing is synced.
    Ordinary,
    /// Writes are synced.
    Synced,
    /// Samba's nearest to a continuously available share of Holdfast: synced writes, and its module for syncs of names.
    Stable,
    /// Handles can be persistent.
    Persistent,
}

impl SambaShare {
    const ALL: [SambaShare; 4] =
        [SambaShare::Ordinary, SambaShare::Synced, SambaShare::Stable, SambaShare::Persistent];

    pub fn name(self) -> String {
        format!("{self:?}")
    }

    fn settings(self) -> &'static str {
        match self {
            SambaShare::Ordinary => "",
            SambaShare::Synced => "sync always = yes",
            SambaShare::Stable => "sync always = yes\nstrict sync = yes\nvfs objects = syncops",
            SambaShare::Persistent => "continuous availability = yes",
        }
    }
}

/// The major and minor version of the installed Samba.
pub fn version() -> anyhow::Result<[u32; 2]> {
    let output =
        Command::new("smbd").arg("--version").output().map_err(|error| missing("smbd", &error))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let numbers: Vec<u32> = text.split([' ', '.']).filter_map(|word| word.parse().ok()).collect();
    numbers.first_chunk().copied().with_context(|| format!("smbd has the unknown version {text:?}"))
}

/// Samba grants durable handles only without POSIX locks. Older versions ignore the settings for persistent handles.
fn global_settings(home: &Path, port: u16) -> String {
    let home = home.display();
    let directories =
        ["private dir", "state directory", "cache directory", "lock directory", "pid directory"]
            .map(|name| format!("{name} = {home}\n"))
            .concat();
    format!(
        "[global]\nserver role = standalone server\npassdb backend = tdbsam\n{directories}\
         ncalrpc dir = {home}/ncalrpc\nlog file = {home}/log\nsmb ports = {port}\n\
         interfaces = lo\nbind interfaces only = yes\ndisable netbios = yes\nload printers = no\n\
         disable spoolss = yes\nprintcap name = /dev/null\nread only = no\nposix locking = no\n\
         persistent handles = yes\n"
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
        .stderr(Stdio::null())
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

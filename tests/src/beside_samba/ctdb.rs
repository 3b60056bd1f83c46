//! Three Samba servers that CTDB joins to a cluster, on loopback addresses.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::daemon::SambaDaemon;
use super::samba::SambaServer;

const NODES: u32 = 3;
/// The faster mode of persistent handles: they are not synced, and survive only while a node stays up.
const SAMBA_SETTINGS: &str = "clustering = yes\npersistent handles durability = partial_outage\n";
const DATABASES: [&str; 3] = ["volatile", "persistent", "state"];

/// The servers are dropped before the daemons that they depend on.
pub struct CtdbCluster {
    pub servers: Vec<SambaServer>,
    _daemons: Vec<SambaDaemon>,
}

impl CtdbCluster {
    /// Everything that the cluster writes is in `directory`. None if CTDB is not installed.
    pub async fn start(directory: &Path) -> anyhow::Result<Option<CtdbCluster>> {
        if Command::new("ctdb").arg("version").output().is_err() {
            return Ok(None);
        }
        let home_of = |node: u32| directory.join(node.to_string());
        let mut daemons = Vec::new();
        for node in 1..=NODES {
            configure(&home_of(node), node)?;
            daemons
                .push(SambaDaemon::spawn(command("ctdbd", &home_of(node)).arg("--interactive"))?);
        }
        let mut servers = Vec::new();
        for (node, daemon) in (1..).zip(&mut daemons) {
            let home = home_of(node);
            let status = || command("ctdb", &home).args(["nodestatus", "all"]).output();
            daemon.wait_until(|| status().is_ok_and(|output| output.status.success())).await?;
            let settings =
                format!("{SAMBA_SETTINGS}ctdbd socket = {}/run/ctdbd.socket\n", home.display());
            servers.push(SambaServer::start(&home.join("samba"), directory, &settings).await?);
        }
        Ok(Some(CtdbCluster { servers, _daemons: daemons }))
    }
}

/// CTDB's port is fixed, so the addresses depend on this process.
fn address_of(node: u32) -> String {
    format!("127.43.{}.{node}", std::process::id() % 256)
}

/// In its test mode, CTDB keeps all files below `home`.
fn command(program: &str, home: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .env("CTDB_TEST_MODE", "yes")
        .env("CTDB_BASE", home)
        .env("CTDB_TEST_HELPER_BINDIR", "/usr/libexec/ctdb");
    command
}

fn configure(home: &Path, node: u32) -> std::io::Result<()> {
    for directory in DATABASES.into_iter().chain(["run", "var", "events/legacy"]) {
        fs::create_dir_all(home.join(directory))?;
    }
    fs::write(
        home.join("nodes"),
        String::from_iter((1..=NODES).map(|node| address_of(node) + "\n")),
    )?;
    let base = home.display();
    let databases =
        DATABASES.map(|kind| format!("{kind} database directory = {base}/{kind}\n")).concat();
    let settings = format!(
        "[logging]\nlocation = file:{base}/log\n[cluster]\nnode address = {}\n[database]\n{databases}",
        address_of(node)
    );
    fs::write(home.join("ctdb.conf"), settings)
}

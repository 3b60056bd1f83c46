//! The SMB client of the Linux kernel, in user-mode Linux.
//!
//! Each step boots a kernel of its own. Like the other clients, it therefore begins with nothing in its caches.

use std::process::Command;
use std::time::Duration;

use anyhow::Context;

use super::clients::{ShareEndpoint, TreeJob, TreeStep};

const LAUNCHER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/linux_client/linux_client.py");
const WORK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/linux_client/tree_work.py");
/// The largest tree has to fit into a tmpfs, which gets half of the memory. The host only provides what is used.
const MEMORY: &str = "--memory=6G";
const TIMEOUT: &str = "--timeout=3600";

/// Fails with the name of the missing package if this host cannot run the kernel.
pub fn command(job: &TreeJob, step: TreeStep) -> Command {
    let ShareEndpoint { address, account, .. } = &job.share;
    // A soft mount reports a failed request instead of repeating it without end.
    let options = format!(
        "port={},vers=3.1.1,soft,username={},password={}",
        address.port(),
        account.user,
        account.password
    );
    let mut command = Command::new("python3");
    command
        .args([LAUNCHER, MEMORY, TIMEOUT, "python3", WORK])
        .args([format!("//{}/{}", address.ip(), account.share), options])
        .arg(&job.source)
        .args([&job.name, step.title()]);
    command
}

/// The time of the work alone, from the output of [`command`].
pub fn reported_time(output: &str) -> anyhow::Result<Duration> {
    let last_line = output.lines().last().unwrap_or_default();
    let seconds =
        last_line.parse().with_context(|| format!("{WORK} ends with {last_line:?}, not a time"))?;
    Ok(Duration::try_from_secs_f64(seconds)?)
}

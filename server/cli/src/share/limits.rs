//! Waits until the quotas follow a change of size limits, and prints the result.

use holdfast_admin::{AdminClient, pb};
use holdfast_maintenance::quota::pass::{self, Caller};
use holdfast_maintenance::volume_job::{served_epoch, spawn_job};
use holdfast_system::input::printable;
use holdfast_terminal::CommandResult;
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::progress_poller::ProgressPoller;

/// How long a command waits for a service that reports no progress.
const SILENCE_SECONDS_MAX: u64 = 30;

/// `share` is None for all shares. The change has succeeded, so this only warns.
pub async fn report(client: &mut AdminClient, node: &NodeSelector, share: Option<&str>) {
    match settle(client, node, share).await {
        Ok(reply) => {
            for name in reply.enforced.iter().filter(|_| share.is_some()) {
                println!("The size limit of share \"{}\" is enforced.", printable(name));
            }
            reply.warnings.iter().for_each(|warning| eprintln!("warning: {}", printable(warning)));
        }
        Err(error) => eprintln!(
            "warning: {error}. `holdfast status` warns of each size limit that is NOT enforced"
        ),
    }
}

async fn settle(
    client: &mut AdminClient,
    node: &NodeSelector,
    share: Option<&str>,
) -> anyhow::Result<pb::AwaitLimitsReply> {
    let reply = wait(client, share).await?;
    if reply.volumes_without_service.is_empty() || !rustix::process::geteuid().is_root() {
        return Ok(reply);
    }
    stand_in_for_service(client, node, &reply.volumes_without_service).await?;
    wait(client, share).await
}

async fn wait(
    client: &mut AdminClient,
    share: Option<&str>,
) -> anyhow::Result<pb::AwaitLimitsReply> {
    let mut progress = ProgressPoller::without_limit();
    let mut silence = ProgressPoller::start(SILENCE_SECONDS_MAX);
    loop {
        let reply = client.await_limits(share.map(str::to_owned).into_iter().collect()).await?;
        if !reply.is_pending {
            return Ok(reply);
        }
        if reply.progress.is_empty() {
            anyhow::ensure!(
                !silence.has_timed_out(),
                "the maintenance service has not set the quotas yet"
            );
            progress.report("waiting for the maintenance service to set the quotas");
        } else {
            silence = ProgressPoller::start(SILENCE_SECONDS_MAX);
            progress.report(&printable(&reply.progress));
        }
    }
}

/// Where this host cannot, the node's warning names the host that can.
async fn stand_in_for_service(
    client: &mut AdminClient,
    node: &NodeSelector,
    volumes: &[u64],
) -> CommandResult {
    let Ok(config) = node.config() else { return Ok(()) };
    let status = client.status().await?;
    for &volume in
        volumes.iter().filter(|volume| served_epoch(&config, &status, **volume).is_some())
    {
        let config = config.clone();
        spawn_job(move || pass::run(&config, volume, Caller::Command))?.await??;
    }
    Ok(())
}

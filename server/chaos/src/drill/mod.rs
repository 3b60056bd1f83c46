//! `holdfast drill`: fences a node of a running cluster while a client writes through it.

mod fence_probe;
mod planned_stop;
mod port_probe;
mod route;
mod setbacks;
mod target;

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use holdfast_admin::{AdminClient, health, pb};
use holdfast_bench::persistent_writer::{PersistentWriter, WriterLosses};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_proto::types::NodeId;
use holdfast_terminal::argument_values::{parse_node_id, parse_seconds};
use holdfast_terminal::block_on;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::fence_wait::{OnUnknownOutcome, fence_and_wait};
use holdfast_terminal::node_selector::NodeSelector;
use tokio::time::{Instant, sleep, timeout};

use self::fence_probe::FenceTest;
use self::port_probe::PortTest;
use self::route::ClientRoute;
use self::setbacks::Baseline;
use crate::local_cluster::stop_signals::StopSignals;
use crate::running_cluster::{ClusterUse, RunningCluster};
use crate::test_cluster::TestCluster;
use crate::timeline::RoundTimeline;

/// How long the cluster may take to create the share, and to open the file.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the client writes before the node is fenced.
const WARM_UP: Duration = Duration::from_secs(1);
/// The pause between two writes or reconnects, and so the resolution of the blackout.
const CLIENT_PAUSE: Duration = Duration::from_millis(10);
const RETURN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const EXIT_NOT_RUN: u8 = 2;

pub const LONG_ABOUT: &str = "Test a failover of this cluster with its real fence.\n\n\
    A client opens a file with a persistent handle, locks a range, and writes through another node than this host's. \
    That node is then fenced, as by `holdfast node fence`: its host may be turned off. The client reclaims its handle \
    on a remaining node, and reads back all that it has written. The command reports the blackout and any loss.\n\n\
    On shared storage, the node ignores its fence and keeps writing to a file, as one that hangs would. The drill fails \
    unless the fence stops those writes. The client uses a floating address if there is one, and other nodes test whether \
    this host accepts clients.\n\n\
    With a moving volume, run the command on a standby. It then fences the volume's owner.\n\n\
    With --planned, the node is drained and resumed instead. The client writes through a floating address of that \
    node, and the drill fails unless its connection moves to another node unbroken.\n\n\
    The command first lists the clients that it will disturb, and asks. It uses a share, a user and a directory of its \
    own, and removes them afterwards.\n\n\
    The blackout of a real failure differs, because the cluster first has to notice it.";

pub const AFTER_HELP: &str = "Exit status:\n  \
    0  nothing was lost\n  \
    1  the fence, the failover or the handover did not work, something was lost, or the drill's share could not be removed\n  \
    2  no node was fenced or drained";

#[derive(Args)]
pub struct DrillArguments {
    /// Number of the node to fence [default: the other node with the fewest sessions, and not the leader if possible]
    #[arg(value_name = "NODE", value_parser = parse_node_id)]
    number: Option<u64>,
    /// Test a planned stop instead of a failure: drain the node, and check that a client's connection moves
    #[arg(long)]
    planned: bool,
    /// Do not ask. This confirms that the node may be fenced, and its clients disconnected
    #[arg(long)]
    yes: bool,
    /// Seconds to wait for the failover, and then for the return of the node
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = parse_seconds)]
    wait: u64,
    #[command(flatten)]
    node: NodeSelector,
}

/// A drill that was confirmed.
struct Drill {
    cluster: RunningCluster,
    admin: AdminClient,
    /// For what runs while `admin` is in use.
    observer: AdminClient,
    target: pb::Node,
    baseline: Baseline,
    route: ClientRoute,
    time_limit: Duration,
}

/// What runs before the fence, and is checked after it.
struct Probes {
    writer: PersistentWriter,
    fence: Option<FenceTest>,
    ports: Option<PortTest>,
}

/// Runs the command, and returns an exit status of [`AFTER_HELP`].
pub fn run(arguments: &DrillArguments) -> ExitCode {
    let drill = async {
        let drill = Drill::confirm(arguments).await?;
        if arguments.planned { drill.run_planned().await } else { drill.run().await }
    };
    block_on(drill).unwrap_or_else(|error| {
        eprintln!("holdfast: {error}");
        ExitCode::from(EXIT_NOT_RUN)
    })
}

impl Drill {
    /// Chooses the node, and asks the administrator. Changes nothing.
    async fn confirm(arguments: &DrillArguments) -> anyhow::Result<Drill> {
        let mut admin = arguments.node.connect().await?;
        let status = admin.status().await?;
        let drilled = target::moving_volume(&status, arguments.number);
        let (moving_volume, owner) = drilled.map(|it| (it.volume, it.owner)).unzip();
        let holder = arguments.planned.then(|| target::address_holder(&status)).flatten();
        let target = target::choose(&status, arguments.number.or(owner).or(holder))?.clone();
        let timeline = Arc::new(RoundTimeline::new());
        let directory = arguments.node.data_directory()?;
        let cluster =
            RunningCluster::find(directory, &timeline, ClusterUse::Drill { moving_volume }).await?;
        cluster.ensure_reachable(owner.map(NodeId)).await?;
        let addresses = cluster.injector().nodes.addresses();
        let route = ClientRoute::choose(&status, addresses, target.id, moving_volume);
        let route = route.context("the node has stopped serving clients meanwhile")?;
        let node = target.id;
        if !arguments.planned {
            print!("{}", target::describe_disturbance(&status, &target, &admin.sessions().await?));
            confirm(&format!("Fence node {node}?"), arguments.yes)?;
        } else if route.floating == Some(route.entry) {
            println!(
                "The drill drains node {node}, as `holdfast node drain` does, and resumes it."
            );
            confirm(&format!("Drain node {node}?"), arguments.yes)?;
        } else {
            bail!(
                "only connections to a floating address move, and node {node} has none. Run the drill on another \
                 host than the holder's: `holdfast address list` shows it"
            );
        }
        Ok(Drill {
            cluster,
            admin,
            observer: arguments.node.connect().await?,
            baseline: Baseline { status, target: target.id, moving_volume },
            target,
            route,
            time_limit: Duration::from_secs(arguments.wait),
        })
    }

    /// Fails only if no fence was requested.
    async fn run(mut self) -> anyhow::Result<ExitCode> {
        let mut signals = StopSignals::listen()?;
        let started = timeout(PREPARATION_TIMEOUT, self.start_probes());
        let started = unless_stopped(&mut signals, async {
            started
                .await
                .map_err(|_| anyhow!("the cluster does not respond: see `holdfast status`"))?
        });
        let mut probes = match started.await {
            Ok(probes) => probes,
            Err(error) => return Err(self.give_up(error, &mut signals).await),
        };
        let verdict = unless_stopped(&mut signals, self.run_and_explain(&mut probes)).await;
        let has_passed = print_verdict(verdict);
        drop(probes.writer);
        if let Some(test) = probes.fence
            && let Err(error) = unless_stopped(&mut signals, test.stop()).await
        {
            eprintln!("holdfast: {error:#}");
        }
        let cleaned = self.cluster.clean_up_without_healing(&mut signals).await;
        if let Err(error) = &cleaned {
            eprintln!("holdfast: {error}");
        }
        if has_passed {
            self.report_return(&mut signals).await;
        }
        Ok(if has_passed && cleaned.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// Cleans up after a preparation that has failed with `error`.
    async fn give_up(&mut self, error: anyhow::Error, signals: &mut StopSignals) -> anyhow::Error {
        match self.cluster.clean_up_without_healing(signals).await {
            Ok(()) => error,
            Err(cleanup_error) => anyhow!("{error}\n{cleanup_error}"),
        }
    }

    /// Returns the directory of the drill's share. A moving volume has none on this host.
    async fn prepare_share(&mut self) -> anyhow::Result<Option<PathBuf>> {
        self.cluster.prepare().await?;
        Ok(match self.baseline.moving_volume {
            Some(_) => self.cluster.share().share_volume_root().await.map(|()| None)?,
            None => Some(self.cluster.share().reset().await?),
        })
    }

    async fn start_probes(&mut self) -> anyhow::Result<Probes> {
        let directory = self.prepare_share().await?;
        let status = &self.baseline.status;
        let mut addresses = vec![self.route.entry, self.route.target_address];
        addresses.dedup();
        let ports = PortTest::prepare(&mut self.admin, status, self.target.id, &addresses).await?;
        if ports.is_none() {
            println!(
                "Not tested: the firewall of this host, because no third node can connect to the target as a client"
            );
        }
        let fence = self.start_fence_test(directory.as_deref()).await?;
        Ok(Probes { writer: self.start_writer().await?, fence, ports })
    }

    /// `directory` is that of the share on this host. None, with a message, if the fence cannot be tested.
    async fn start_fence_test(
        &mut self,
        directory: Option<&Path>,
    ) -> anyhow::Result<Option<FenceTest>> {
        let node = self.target.id;
        let reason = match directory {
            None => "a write of its former owner could destroy a moving volume".to_owned(),
            Some(_) if self.cluster.share().is_timed() => {
                "the volume is fenced by time alone".to_owned()
            }
            Some(directory) => {
                let share = &self.cluster.injector().login.share;
                let duration = self.time_limit.saturating_add(2 * PREPARATION_TIMEOUT);
                let test = FenceTest::start(&mut self.admin, node, share, directory, duration);
                return test.await.map(Some);
            }
        };
        println!("Not tested: whether the fence stops a node that keeps writing, because {reason}");
        Ok(None)
    }

    async fn start_writer(&self) -> anyhow::Result<PersistentWriter> {
        let login = &self.cluster.injector().login;
        let password = login.password.as_deref().unwrap_or_default();
        let mut writer =
            PersistentWriter::open(self.route.entry, &login.share, &login.user, password).await?;
        println!("Writing to a persistent handle through node {}", self.target.id);
        let started_at = Instant::now();
        while started_at.elapsed() < WARM_UP {
            writer.write_block().await?;
            sleep(CLIENT_PAUSE).await;
        }
        Ok(writer)
    }

    /// Returns the summary of a drill that has passed. A failure has the cause that the status shows.
    async fn run_and_explain(&mut self, probes: &mut Probes) -> anyhow::Result<String> {
        let Drill { admin, observer, target, baseline, route, time_limit, .. } = self;
        let result = tokio::select! {
            biased;
            result = fail_over_and_check(admin, target, route, probes, *time_limit) => result,
            setback = baseline.wait_for_setback(observer) => bail!(setback),
        };
        match (result, baseline.look_for_setback(observer).await) {
            (Ok(summary), None) => Ok(summary),
            (Ok(_), Some(setback)) => bail!(setback),
            (Err(error), Some(setback)) => bail!("{error}\nAlso, {setback}"),
            (Err(error), None) => match observer.status().await {
                Ok(status) => {
                    let verdict = health::assess(&status, HostClock.wall());
                    bail!("{error}\n`holdfast status` says: {}", verdict.headline)
                }
                Err(_) => Err(error),
            },
        }
    }

    /// Returns what the target does now.
    async fn wait_for_return(&mut self) -> anyhow::Result<&'static str> {
        let Some(volume) = self.baseline.moving_volume else {
            let injector = self.cluster.injector();
            injector.nodes.wait_until_all_serve(&injector.login).await?;
            return Ok("serves clients");
        };
        let stands_by = |it: &pb::MovingVolume| {
            it.volume == volume && it.standbys().any(|node| node == self.target.id)
        };
        while !self.admin.status().await?.moving_volumes.iter().any(stands_by) {
            sleep(RETURN_POLL_INTERVAL).await;
        }
        Ok("is a standby")
    }

    async fn report_return(&mut self, signals: &mut StopSignals) {
        let node = self.target.id;
        println!("Waiting for node {node} to return (Ctrl-C skips this)");
        let started_at = Instant::now();
        let returned = timeout(self.time_limit, self.wait_for_return());
        match unless_stopped(signals, async { returned.await? }).await {
            Ok(activity) => {
                let seconds = started_at.elapsed().as_secs_f64();
                println!("Node {node} {activity} again after {seconds:.1} s");
            }
            Err(_) => println!(
                "Node {node} has not returned yet. If the fence has turned its host off, or cut it off from the storage, \
                 undo that. `holdfast status` shows when it is back"
            ),
        }
    }
}

/// True if the drill has passed.
fn print_verdict(verdict: anyhow::Result<String>) -> bool {
    match &verdict {
        Ok(summary) => println!("PASSED: {summary}"),
        Err(error) => println!("FAILED: {error}"),
    }
    verdict.is_ok()
}

async fn unless_stopped<T>(
    signals: &mut StopSignals,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::select! {
        biased;
        () = signals.received() => Err(anyhow!("interrupted")),
        result = work => result,
    }
}

/// Returns the summary of a drill that has passed.
async fn fail_over_and_check(
    admin: &mut AdminClient,
    target: &pb::Node,
    route: &ClientRoute,
    probes: &mut Probes,
    time_limit: Duration,
) -> anyhow::Result<String> {
    let Probes { writer, fence: fence_test, ports } = probes;
    let deadline = Instant::now() + time_limit;
    {
        let mut fencing = pin!(fence(admin, target, time_limit));
        // A host that is turned off closes no connection. The client leaves it as a witness would ask it to.
        tokio::select! {
            biased;
            fenced = &mut fencing => fenced?,
            _ = write_until_failure(writer) => fencing.await?,
        }
    }
    let fence_test = async {
        match fence_test {
            Some(test) => test.ensure_stopped().await,
            None => Ok(()),
        }
    };
    let moving = route.move_client(writer, admin, deadline);
    let ((), successor) = tokio::try_join!(biased; fence_test, moving)?;
    println!("The client continues through node {successor}");
    if let Some(address) = route.floating {
        println!("The client has reconnected at the floating address {}", address.ip());
    }
    let losses = writer.check_and_close().await?;
    let summary = judge(losses, writer.acknowledged_blocks(), writer.longest_pause())?;
    let status = admin.status().await?;
    if let Some(ports) = ports.as_ref().filter(|_| status.serving || successor == status.node) {
        for address in route.addresses_of(&status, status.node) {
            ports.ensure_open(admin, status.node, address).await?;
        }
    }
    Ok(summary)
}

async fn fence(
    admin: &mut AdminClient,
    target: &pb::Node,
    time_limit: Duration,
) -> anyhow::Result<()> {
    let request = pb::FenceNodeRequest {
        node: target.id,
        incarnation: target.incarnation,
        ..Default::default()
    };
    println!(
        "{}",
        fence_and_wait(admin, request, time_limit, OnUnknownOutcome::Retry, |_| ()).await?
    );
    Ok(())
}

async fn write_until_failure(writer: &mut PersistentWriter) -> anyhow::Result<!> {
    loop {
        writer.write_block().await?;
        sleep(CLIENT_PAUSE).await;
    }
}

fn judge(losses: WriterLosses, writes: u64, blackout: Duration) -> anyhow::Result<String> {
    if losses.blocks > 0 {
        bail!(
            "{} of {writes} acknowledged writes are lost. Do not use this cluster until `holdfast doctor` and the \
             fence have been checked",
            losses.blocks
        );
    }
    if losses.is_lock_lost {
        bail!("the client's byte-range lock is lost");
    }
    Ok(format!(
        "the blackout was {:.2} s. The handle, its lock and all {writes} acknowledged writes have survived.",
        blackout.as_secs_f64()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_loss_fails_the_drill() {
        let verdict = |blocks, is_lock_lost| {
            judge(WriterLosses { blocks, is_lock_lost }, 90, Duration::from_millis(310))
        };
        assert!(verdict(0, false).unwrap().starts_with("the blackout was 0.31 s."));
        assert!(verdict(2, false).unwrap_err().to_string().starts_with("2 of 90 acknowledged"));
        assert!(verdict(0, true).unwrap_err().to_string().contains("lock is lost"));
    }
}

//! `holdfast drill --planned`: drains a node while a client that never reconnects writes through its floating address.

use std::cell::Cell;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use holdfast_admin::{AdminClient, pb};
use holdfast_bench::persistent_writer::PersistentWriter;
use holdfast_system::input::printable;
use tokio::time::{sleep, timeout};

use super::{CLIENT_PAUSE, Drill, PREPARATION_TIMEOUT, judge, print_verdict, unless_stopped};
use crate::local_cluster::stop_signals::StopSignals;

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Drill {
    /// Fails only if no drain was requested.
    pub(super) async fn run_planned(mut self) -> anyhow::Result<ExitCode> {
        let mut signals = StopSignals::listen()?;
        let started = timeout(PREPARATION_TIMEOUT, async {
            self.prepare_share().await?;
            self.start_writer().await
        });
        let mut writer = match unless_stopped(&mut signals, async { started.await? }).await {
            Ok(writer) => writer,
            Err(error) => return Err(self.give_up(error, &mut signals).await),
        };
        let node = self.target.id;
        let checked = timeout(self.time_limit, drain_and_check(&mut self.admin, node, &mut writer));
        let verdict = unless_stopped(&mut signals, async {
            checked.await.map_err(|_| {
                anyhow!("the drain or the client has stalled: see `holdfast status`")
            })?
        });
        let has_passed = print_verdict(verdict.await);
        drop(writer);
        let resumed = self.observer.resume_node(node).await;
        let resumed =
            resumed.with_context(|| format!("run `holdfast node resume {node}`")).map(drop);
        let cleaned = self.cluster.clean_up_without_healing(&mut signals).await;
        let errors = Vec::from_iter([resumed, cleaned].into_iter().filter_map(Result::err));
        errors.iter().for_each(|error| eprintln!("holdfast: {error:#}"));
        Ok(if has_passed && errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// Returns the summary of a drill that has passed.
async fn drain_and_check(
    admin: &mut AdminClient,
    node: u64,
    writer: &mut PersistentWriter,
) -> anyhow::Result<String> {
    let is_drained = Cell::new(false);
    let draining = async {
        let reasons = drain(admin, node).await;
        is_drained.set(true);
        reasons
    };
    let writing = async {
        // The last write is one that the drained node cannot have served.
        loop {
            let is_last = is_drained.get();
            writer.write_block().await?;
            if is_last {
                return anyhow::Ok(());
            }
            sleep(CLIENT_PAUSE).await;
        }
    };
    let (reasons, written) = tokio::join!(biased; draining, writing);
    let reasons = reasons?;
    if let Err(error) = written {
        bail!(
            "the client has lost its connection ({error}). See smb.handover, and the log of node {node}{}",
            String::from_iter(reasons.iter().map(|reason| format!("\n  {}", printable(reason))))
        );
    }
    println!("The client continues on the same connection");
    judge(writer.check_and_close().await?, writer.acknowledged_blocks(), writer.longest_pause())
}

/// Returns the clients whose connections have not moved, each with its reason.
async fn drain(admin: &mut AdminClient, node: u64) -> anyhow::Result<Vec<String>> {
    let mut request = pb::DrainNodeRequest { node, force: false, has_begun: false };
    loop {
        let reply = admin.drain_node(request).await?;
        if reply.drained {
            println!("Node {node} is drained");
            return Ok(reply.unmoved_clients);
        }
        request.has_begun |= reply.has_begun;
        sleep(DRAIN_POLL_INTERVAL).await;
    }
}

//! Runs a scrub on the owner of a moving volume, by its schedule or for `holdfast volume scrub`, and records the result.

use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use holdfast_admin::pb;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::NodeConfig;
use holdfast_mounter::MovingVolume;
use holdfast_mounter::scrub::{self, ScrubOutcome};
use holdfast_system::input::printable;
use holdfast_terminal::{CommandResult, block_on};

use crate::local_node::{MaintenanceArguments, read_status};
use crate::mount_helper::moving_volumes;
use crate::state_directory::StateDirectory;
use crate::volume_job::served_epoch;

pub const LONG_ABOUT: &str = "Check every block of a moving volume with btrfs.\n\n\
    Run this as root on the owner. It checks the checksums of the owner's copy while clients go on working. If they are \
    right, it compares the two copies of DRBD, and overwrites what differs on the standby. The maintenance service does \
    the same every 30 days, and `holdfast status` shows the latest result. See docs/scrubs.md.\n\n\
    The exit status is 1 if the owner's copy is damaged, or if the scrub was not completed.";

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// After a scrub that has left no result, such as on a volume that keeps moving.
const RETRY_INTERVAL: Duration = Duration::from_secs(60 * 60);

pub fn run_command(volume: u64, arguments: &MaintenanceArguments) -> CommandResult {
    let config = arguments.config.load()?;
    arguments.state.create()?;
    let announce = |step: &str| println!("Volume {volume}: {step}");
    let result = scrub_and_record(&config, &arguments.state, volume, announce)?;
    let summary = printable(&result.summary());
    if result.damaged_blocks > 0 || !result.failure.is_empty() {
        bail!("{summary}\n`holdfast status` has the remedy");
    }
    println!("{summary}");
    Ok(())
}

fn scrub_and_record(
    config: &NodeConfig,
    state: &StateDirectory,
    id: u64,
    announce: impl Fn(&str),
) -> anyhow::Result<pb::Scrub> {
    let read_epoch =
        || block_on(async { Ok(served_epoch(config, &read_status(config).await?, id)) });
    let volume = moving_volumes(config).into_iter().find(|volume| volume.id == id);
    let volume = volume.with_context(|| format!("this host has no device of a volume {id}"))?;
    let epoch = read_epoch()?.with_context(|| {
        format!("this host does not serve volume {id}: run this on the owner, which `holdfast volume list` shows")
    })?;
    if !scrub::has_checksums(&volume)? {
        bail!("volume {id} is not on btrfs, so no checksum says which of its blocks are right");
    }
    let _lock = state.lock_for_scrub()?;
    let outcome = scrub::scrub(&volume, announce);
    // Reads fail on a device that was taken away, which says nothing about its blocks.
    if read_epoch().ok().flatten() != Some(epoch) {
        bail!("the scrub has no result, because this host has not kept volume {id}");
    }
    let finished_micros = HostClock.wall().as_micros() as u64;
    let mut result =
        pb::Scrub { volume: id, node: config.id.0, finished_micros, ..Default::default() };
    match outcome {
        Ok(ScrubOutcome::Intact) => {}
        Ok(ScrubOutcome::Damaged(blocks)) => result.damaged_blocks = blocks,
        Ok(ScrubOutcome::NotCompared(reason)) => reason.clone_into(&mut result.not_compared),
        Ok(ScrubOutcome::Compared(bytes)) => result.repaired_bytes = Some(bytes),
        Err(error) => result.failure = error.0,
    }
    state.record_scrub(&result)?;
    Ok(result)
}

#[derive(Default)]
pub(super) struct ScrubScheduler {
    running: Option<JoinHandle<anyhow::Result<pb::Scrub>>>,
    /// On the boot clock.
    retry_at: Duration,
}

impl ScrubScheduler {
    /// Adopts the results of other hosts, so that a new owner continues the schedule, and starts a scrub that is due.
    pub fn poll(
        &mut self,
        config: &NodeConfig,
        state: &StateDirectory,
        status: &pb::StatusReply,
    ) -> CommandResult {
        status.latest_scrubs().try_for_each(|scrub| state.record_scrub(scrub))?;
        if let Some(finished) = self.running.take_if(|thread| thread.is_finished()) {
            let result = finished.join().unwrap_or_else(|_| Err(anyhow!("a scrub has panicked")));
            let result =
                result.inspect_err(|_| self.retry_at = HostClock.boot() + RETRY_INTERVAL)?;
            tracing::info!("scrub of {}", printable(&result.summary()));
        }
        if self.running.is_some() || HostClock.boot() < self.retry_at {
            return Ok(());
        }
        let mut owned = moving_volumes(config);
        owned.retain(|volume| served_epoch(config, status, volume.id).is_some());
        for volume in owned {
            if is_due(config, state, &volume)? {
                let config = config.clone();
                let state = state.clone();
                let id = volume.id;
                let announce = move |step: &str| tracing::info!("scrub of volume {id}: {step}");
                let work = move || scrub_and_record(&config, &state, id, announce);
                self.running = Some(thread::Builder::new().name("scrub".to_owned()).spawn(work)?);
                break;
            }
        }
        Ok(())
    }
}

fn is_due(
    config: &NodeConfig,
    state: &StateDirectory,
    volume: &MovingVolume,
) -> anyhow::Result<bool> {
    let interval = DAY * config.maintenance.scrub_days as u32;
    let due_at = match state.scrubs().into_iter().find(|scrub| scrub.volume == volume.id) {
        None => state.first_start()? + interval,
        Some(latest) if latest.failure.is_empty() => {
            Duration::from_micros(latest.finished_micros) + interval
        }
        Some(failed) => Duration::from_micros(failed.finished_micros) + DAY,
    };
    Ok(!interval.is_zero() && HostClock.wall() >= due_at && scrub::has_checksums(volume)?)
}

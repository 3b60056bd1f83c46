//! `holdfast maintenance job`: the process in which the service runs one job, and which says truly how that has ended.
//!
//! Standard input is a file with the assignment, to which the outcome is appended.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;

use anyhow::ensure;
use holdfast_admin::pb;
use holdfast_admin::pb::job::State;
use holdfast_terminal::CommandResult;
use prost::Message;
use rustix::process::{Signal, set_parent_process_death_signal};

use super::change::Change;
use super::dispatch;
use crate::local_node::MaintenanceArguments;
use crate::restore::LockedVolume;
use crate::volume_job::run_until_terminated;

const INTERRUPTED: &str =
    "the job was interrupted, such as by a failover, and no file was changed. Repeat it";

pub fn run_for_service(arguments: MaintenanceArguments) -> CommandResult {
    // Without the service, nothing would end this process with the node's lease.
    set_parent_process_death_signal(Some(Signal::TERM))?;
    run_until_terminated(move || {
        let mut channel = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        let mut encoded = Vec::new();
        channel.read_to_end(&mut encoded)?;
        let assignment = pb::JobAssignment::decode(&encoded[..])?;
        let outcome = run(&arguments, &assignment).unwrap_or_else(|error| {
            // An inquiry that cannot look at the volume knows nothing about the earlier run.
            outcome(if assignment.is_inquiry { State::Running } else { State::Failed }, &error)
        });
        Ok(channel.write_all(&outcome.encode_length_delimited_to_vec())?)
    })
}

/// An error means that this run has changed nothing.
fn run(
    arguments: &MaintenanceArguments,
    assignment: &pb::JobAssignment,
) -> anyhow::Result<pb::JobOutcome> {
    let host = arguments.load()?;
    let request = assignment.request.clone().unwrap_or_default();
    ensure!(request.has_valid_id(), "the job has no valid id");
    let Some(change) = dispatch::change_of(&host, &request).filter(|_| !request.dry_run) else {
        let result = Some(pb::JobResult { kind: dispatch::run(&host, &request)? });
        return Ok(pb::JobOutcome { result, ..outcome(State::Done, "") });
    };
    let volume = LockedVolume::wait_for(&host.config, request.volume)?;
    match assignment.is_inquiry {
        true => inquire(&*change, &volume, &request.id),
        false => carry_out(&*change, &volume, &request.id),
    }
}

fn carry_out(
    change: &dyn Change,
    volume: &LockedVolume,
    job_id: &str,
) -> anyhow::Result<pb::JobOutcome> {
    ensure!(!volume.is_cancelled(job_id)?, INTERRUPTED);
    let was_so_before = change.has_happened(volume)?;
    let Err(error) = change.carry_out(volume) else { return Ok(outcome(State::Done, "")) };
    // A change can fail after the moment that decides it.
    let state = match change.has_happened(volume) {
        Ok(true) if !was_so_before => State::Done,
        Ok(_) => State::Failed,
        Err(_) => State::Running,
    };
    Ok(outcome(state, &error))
}

/// The lock shows that no earlier run is still at work, on any host.
fn inquire(
    change: &dyn Change,
    volume: &LockedVolume,
    job_id: &str,
) -> anyhow::Result<pb::JobOutcome> {
    if let Err(error) = volume.tidy() {
        eprintln!("warning: {error}");
    }
    if change.has_happened(volume)? {
        println!("The job was interrupted, but its change is complete.");
        return Ok(outcome(State::Done, ""));
    }
    volume.cancel(job_id)?;
    Ok(outcome(State::Failed, INTERRUPTED))
}

fn outcome(state: State, failure: impl ToString) -> pb::JobOutcome {
    pb::JobOutcome { state: state.into(), failure: failure.to_string(), result: None }
}

//! Carries out the plan of `holdfast apply`: all changes or none, although they need not fit into one log entry.

use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_cluster::encoding::command_size;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::ports::RandomSource;
use holdfast_cluster::state::limits;
use holdfast_host::random::HostRandom;
use tonic::Status;

use crate::refusals::{refusal_status, submit_error_status};

/// Half of the largest log entry. A larger command is a part of its own.
const PART_BYTES: usize = 128 << 10;

/// The log entries of a transaction.
pub fn split(commands: &[ClusterCommand], next_rid: u32) -> Result<Vec<Command>, Status> {
    let mut groups: Vec<(usize, Vec<ClusterCommand>)> = Vec::new();
    for command in commands.iter().cloned() {
        let size = command_size(&command.clone().into());
        match groups.last_mut() {
            Some((bytes, group)) if *bytes + size <= PART_BYTES => {
                *bytes += size;
                group.push(command);
            }
            _ => groups.push((size, vec![command])),
        }
    }
    let parts = u32::try_from(groups.len()).unwrap_or(u32::MAX);
    if commands.len() > limits::SETTINGS_CHANGES || parts > limits::SETTINGS_PARTS {
        return Err(Status::invalid_argument(format!(
            "one run makes at most {} changes, of {} MiB together: first apply a file with a part of them",
            limits::SETTINGS_CHANGES,
            (PART_BYTES * limits::SETTINGS_PARTS as usize) >> 20
        )));
    }
    let transaction = HostRandom.next_u64();
    Ok((0..)
        .zip(groups)
        .map(|(part, (_, commands))| {
            Command::Cluster(ClusterCommand::ChangeSettings {
                transaction,
                part,
                parts,
                commands,
                next_rid,
            })
        })
        .collect())
}

pub async fn submit(cluster: &dyn Cluster, parts: Vec<Command>) -> Result<(), Status> {
    for part in parts {
        if let Outcome::Refused(refusal) =
            cluster.submit(part).await.map_err(submit_error_status)?
        {
            return Err(match refusal {
                CommandRefusal::InUse => Status::failed_precondition(
                    "nothing was changed: a share that is to be deleted is in use; `holdfast file list` shows by whom",
                ),
                CommandRefusal::Exists
                | CommandRefusal::NotFound
                | CommandRefusal::ChangedMeanwhile => concurrent_change(),
                other => refusal_status(other, "nothing was changed"),
            });
        }
    }
    Ok(())
}

pub fn concurrent_change() -> Status {
    Status::aborted(
        "nothing was changed: somebody else has changed settings since the comparison. Repeat the command",
    )
}

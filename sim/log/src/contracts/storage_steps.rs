//! Intents and duties: who carries them out, and what their ends mean for opens, directory leases and watches.

use anyhow::{Context, Result, ensure};
use holdfast_cluster::change::DirectoryChange;
use holdfast_cluster::command::{
    ClusterCommand, Command, FileLocation, NodeIncarnation, VolumeTroubleKind,
};
use holdfast_cluster::effect::Effect;
use holdfast_cluster::outcome::CommandRefusal::StaleOpen;
use holdfast_cluster::outcome::{DutyKind, Outcome};
use holdfast_cluster::state::{ClusterState, DutyRecord, LeaseId, NodeStatus, WaitTarget};
use holdfast_proto::types::{AccessMask, CreateAction, FileKey};

use super::breaks::final_state;
use super::delegations::lies_beneath;
use super::names::opens_by_name;
use super::{LogTransition, Obstacles, creates, lease_of, leases_of, opens_of};
use crate::since;
use crate::tree::is_same_name;

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    let owner = match step.command() {
        Command::GrantCreate { intent, .. }
        | Command::FailCreate { intent, .. }
        | Command::EndCreate { intent, .. } => {
            step.before.intent(*intent).map(|intent| intent.owner)
        }
        Command::EndDuty { duty, .. } => step.before.duty(*duty).map(|record| record.owner),
        _ => return,
    };
    obstacles.add_if(owner != Some(step.submitter()), StaleOpen);
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    check_owners(step)?;
    check_deletions(step)?;
    match step.successful_command() {
        Some(Command::EndDuty { duty, done }) => {
            check_duty_end(step, step.before.duty(*duty).context("no duty")?, *done)
        }
        Some(command) => check_listing_change(step, command),
        None => Ok(()),
    }
}

/// The node that is most likely to finish a step: one that responds and reaches its storage.
fn best_successor(state: &ClusterState) -> Option<NodeIncarnation> {
    let active =
        state.nodes().filter(|(node, record)| state.is_active(record.node_incarnation(*node)));
    let best = active.min_by_key(|(_, record)| {
        (
            record.status != NodeStatus::Live,
            record
                .volume_troubles
                .iter()
                .any(|trouble| trouble.kind != VolumeTroubleKind::Withheld),
        )
    });
    best.map(|(node, record)| record.node_incarnation(node))
}

/// Each owner learns of its step by an outcome or an effect.
fn check_owners(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    let is_join = matches!(step.command(), Command::Cluster(ClusterCommand::JoinNode { .. }));
    for (id, intent) in after.intents() {
        if let Some(earlier) = before.intent(id).filter(|earlier| earlier.owner != intent.owner) {
            ensure!(
                after.is_fenced_on(earlier.owner, intent.volume()),
                "two nodes carry out {id:?}"
            );
            ensure!(is_join || Some(intent.owner) == best_successor(after));
            let is_announced = step
                .result
                .effects
                .contains(&Effect::ResolveIntent { to: intent.owner.node, intent: id });
            ensure!(intent.orphaned && is_announced, "the new owner of {id:?} does not know of it");
        }
    }
    for record in after.duties().filter(|record| after.is_active(record.owner)) {
        let earlier_owner = before.duty(record.duty.id).map(|earlier| earlier.owner);
        if earlier_owner == Some(record.owner) {
            continue;
        }
        ensure!(
            earlier_owner.is_none_or(|owner| after.is_fenced_on(owner, record.file().volume)),
            "two nodes carry out {record:?}"
        );
        // A wait can end in the entry in which it begins.
        let resolved = step.result.effects.iter().filter_map(|effect| match effect {
            Effect::WaitResolved { outcome, .. } => Some(outcome),
            _ => None,
        });
        let is_in_outcome = resolved.chain([step.outcome()]).any(|outcome| match outcome {
            Outcome::DutyStarted { duty } | Outcome::Closed { duty: Some(duty) } => {
                *duty == record.duty
            }
            Outcome::OpensEnded { duties, .. } => duties.contains(&record.duty),
            _ => false,
        });
        let effect = Effect::RunDuty { to: record.owner.node, duty: record.duty.clone() };
        ensure!(
            is_in_outcome || step.result.effects.contains(&effect),
            "nobody carries out {record:?}"
        );
    }
    if let Outcome::DutyStarted { duty } | Outcome::Closed { duty: Some(duty) } = step.outcome() {
        let session =
            step.named_open().and_then(|(_, open)| open.bound_to()).map(|(_, session)| session);
        let expected = session.filter(|_| step.has_version(since::DUTY_SESSIONS));
        ensure!(after.duty(duty.id).map(|record| record.session) == Some(expected));
    }
    Ok(())
}

/// A name is removed when nothing uses it any more, and not before.
fn check_deletions(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    for record in after.duties().filter(|record| before.duty(record.duty.id).is_none()) {
        let DutyKind::Delete { file, location, .. } = &record.duty.kind else { continue };
        let mut in_use = (after.opens().map(|(_, open)| &open.location))
            .chain(after.intents().map(|(_, intent)| &intent.location))
            .chain(
                after
                    .duties()
                    .filter(|other| other.duty.id < record.duty.id)
                    .flat_map(DutyRecord::locations),
            );
        let is_own_stream = |stream: &FileLocation| {
            stream.is_stream()
                && stream.parent == *file
                && is_same_name(&stream.parent_location(), location)
        };
        let is_used = opens_by_name(after, *file, location).next().is_some()
            || in_use.any(is_own_stream)
            || after.moving_directory_above(location).is_some()
            || step.is_isolated()
                && after.intents().any(|(_, intent)| intent.target == Some(*file));
        ensure!(!is_used, "{} is removed while it is in use", location.path);
    }
    for (key, file) in after.files() {
        let is_waiting = after.deletion_in_progress(key).is_some();
        ensure!(!is_waiting || file.delete_pending(), "{key} is deleted without a request");
        let is_unused = file.open_count() == 0 && after.streams_in_use(key).next().is_none();
        ensure!(
            !(file.delete_pending() && is_unused) || is_waiting,
            "the deletion of {key} is forgotten"
        );
        let has_steps = after.intents().next().is_some()
            || after.duties().next().is_some()
            || after.waits().any(|(_, wait)| matches!(wait.target, WaitTarget::Lookup(_)));
        ensure!(!is_waiting || has_steps, "the deletion of {key} waits for nothing");
    }
    Ok(())
}

fn check_duty_end(step: &LogTransition<'_>, record: &DutyRecord, done: bool) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    let (change, listings) = match record.duty.kind.clone() {
        DutyKind::CheckEmpty { file, location } => {
            let was_pending = before.is_delete_pending_at(file, &location);
            ensure!(
                after.is_delete_pending_at(file, &location) == (done || was_pending)
                    || before.waits().next().is_some()
            );
            return Ok(());
        }
        DutyKind::Restore { step: restore } => {
            let listing = cached_listings(after, restore.location.listing_directory());
            ensure!(!step.is_isolated() || listing.is_empty(), "{listing:?} outlast a restore");
            return Ok(());
        }
        DutyKind::Delete { location, directory, .. } => {
            (DirectoryChange::Removed { location: location.clone(), directory }, vec![location])
        }
        DutyKind::Rename { to, link: true, .. } => {
            (DirectoryChange::Added { location: to.clone(), directory: false }, vec![to])
        }
        DutyKind::Rename { from, to, directory, replace, .. } => (
            DirectoryChange::Renamed {
                from: from.clone(),
                to: to.clone(),
                directory,
                replaced: replace.is_some(),
            },
            vec![from, to],
        ),
    };
    ensure!(step.result.changes.contains(&change) == done);
    for location in listings.iter().filter(|_| step.is_isolated()) {
        // The client that has made the change may keep its lease.
        ensure!(cached_listings(after, location.listing_directory()).len() <= usize::from(done));
    }
    let DutyKind::Rename { file, from, to, replace, hidden_location, link, .. } = &record.duty.kind
    else {
        return Ok(());
    };
    for (key, open) in before.opens() {
        let Some(now) = after.open(open.id) else { continue };
        let path = &open.location.path;
        let is_by = |name| opens_by_name(before, key, name).any(|other| other.id == open.id);
        let expected = match hidden_location {
            _ if !done => path.clone(),
            Some(hidden) if Some(key) == *replace && is_by(to) => {
                ensure!(
                    after.is_delete_pending_at(key, hidden) && after.displayed_path(now) == path
                );
                hidden.path.clone()
            }
            _ if *link => path.clone(),
            _ if key == *file && is_by(from) => to.path.clone(),
            // Only a path that is up to date begins with that of its directory.
            _ if lies_beneath(&open.location, *file) => match path.strip_prefix(&from.path) {
                Some(rest) => format!("{}{rest}", to.path),
                None => continue,
            },
            _ => path.clone(),
        };
        ensure!(
            now.location.path == expected,
            "{} is at {}, not at {expected}",
            open.id,
            now.location.path
        );
    }
    Ok(())
}

fn cached_listings(state: &ClusterState, dir: FileKey) -> Vec<LeaseId> {
    leases_of(state, dir)
        .filter(|(_, lease)| !final_state(lease).is_empty())
        .map(|(id, _)| id)
        .collect()
}

/// A change of a listing ends all leases of the directory, but for that of a client that knows of it.
fn check_listing_change(step: &LogTransition<'_>, command: &Command) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    let changes = &step.result.changes;
    let (dir, exempt) = match (command, step.named_open()) {
        (Command::BreakDirectoryLeases { dir }, _) => (*dir, None),
        (Command::FailCreate { intent, untouched }, _) => {
            ensure!(
                changes.iter().any(|change| matches!(change, DirectoryChange::Unknown { .. }))
                    != *untouched
            );
            (before.intent(*intent).context("no intent")?.location.listing_directory(), None)
        }
        (Command::GrantCreate { intent, .. } | Command::EndCreate { intent, .. }, _) => {
            let intent = before.intent(*intent).context("no intent")?;
            let is_reported = match command {
                Command::GrantCreate { action: CreateAction::Overwritten, .. } => {
                    matches!(changes.first(), Some(DirectoryChange::Modified { .. }))
                }
                _ => changes.contains(&DirectoryChange::Added {
                    location: intent.location.clone(),
                    directory: intent.directory,
                }),
            };
            ensure!(is_reported, "watches miss a create");
            let has_client = before
                .session(intent.terms.session)
                .is_some_and(|session| before.is_active(session.incarnation));
            (
                intent.location.listing_directory(),
                creates::parent_lease(&intent.terms).filter(|_| has_client),
            )
        }
        (Command::BreakListing { .. } | Command::CloseOpen { .. }, Some((file, open))) => {
            let key = lease_of(before, open).and_then(|lease| lease.parent_key);
            let mut own = key.map(|key| LeaseId { client_guid: open.client_guid, key: key.into() });
            if let Command::CloseOpen { abandoned, unchanged, changed, .. } = command {
                let is_reported = changes.contains(&DirectoryChange::Modified {
                    location: open.location.clone(),
                    filter: *changed,
                });
                ensure!(
                    is_reported
                        == (!unchanged && *step.outcome() == Outcome::Closed { duty: None })
                );
                let is_directory = before.file(file).is_some_and(|file| file.is_directory());
                if is_directory
                    || !open.access.contains(AccessMask::WRITE_DATA)
                    || *unchanged && !abandoned
                {
                    return Ok(());
                }
                own = own.filter(|_| !abandoned);
            }
            (open.location.listing_directory(), own)
        }
        _ => return Ok(()),
    };
    let is_undisturbed =
        step.is_isolated() && opens_of(before, dir).count() == opens_of(after, dir).count();
    let mut expected = cached_listings(before, dir);
    expected.retain(|id| Some(*id) == exempt);
    ensure!(
        !is_undisturbed || cached_listings(after, dir) == expected,
        "others than {expected:?} cache {dir}"
    );
    Ok(())
}

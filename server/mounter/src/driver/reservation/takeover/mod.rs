//! Takes the reservation for an epoch, so that of two hosts that try at once, the higher epoch ends up with it.
//!
//! A host may freeze between any two commands. Each command therefore names the exact key that was read before it: if a
//! newer owner has come meanwhile, that key is gone, and the disk refuses the command.

use holdfast_device::{DeviceError, VolumeGrant};

use super::disk::{CommandError, Disk, DiskState, Reservation, ReservationType};
use super::key::{Key, Registrant};
use crate::driver::Claim;

/// Enough for the leftover keys of several hosts, and a rival that interferes.
const STEPS_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Reserve,
    Preempt(Key),
    Verify,
}

/// The keys whose hosts can write, or will as soon as this host has reserved the disk.
fn keys_with_access(disk: &dyn Disk, state: &DiskState) -> Vec<Key> {
    let holder = state.reservation.map(|reservation| reservation.key);
    // Under a reservation for all registrants, a mere registration lets another host write.
    let is_shared = disk.reservation_type() == ReservationType::RegistrantsOnly;
    holder.into_iter().chain(state.keys.iter().copied().filter(|_| is_shared)).collect()
}

/// Why other software keeps Holdfast from using the disk.
pub fn other_software(disk: &dyn Disk, state: &DiskState) -> Option<String> {
    let mut keys = keys_with_access(disk, state).into_iter();
    let Key(key) = keys.find(|key| key.registrant(None) == Registrant::OtherSoftware)?;
    Some(format!(
        "Other software has reserved the disk or registered with it (key {key:#x}). Make sure that no other host uses \
         the disk, then run `{}`.",
        disk.clear_command()
    ))
}

/// A grant without a tag cannot tell another cluster's key from a later one of its own cluster.
fn may_preempt(grant: VolumeGrant, key: Key) -> bool {
    match key.registrant(grant.cluster) {
        Registrant::OwnCluster { epoch } => epoch <= grant.epoch,
        Registrant::OtherCluster => grant.is_forced && grant.cluster.is_some(),
        Registrant::OtherSoftware => false,
    }
}

/// A key of another cluster that keeps the grant from the disk.
pub fn other_cluster(disk: &dyn Disk, state: &DiskState, grant: VolumeGrant) -> Option<Key> {
    keys_with_access(disk, state).into_iter().find(|key| {
        key.registrant(grant.cluster) == Registrant::OtherCluster && !may_preempt(grant, *key)
    })
}

/// Fails if this grant must leave the disk alone.
fn check_entitled(
    disk: &dyn Disk,
    state: &DiskState,
    grant: VolumeGrant,
) -> Result<(), DeviceError> {
    if let Some(problem) = other_software(disk, state) {
        return Err(DeviceError(problem));
    }
    for key in state.keys.iter().copied().chain(state.reservation.map(|held| held.key)) {
        if let Registrant::OwnCluster { epoch } = key.registrant(grant.cluster)
            && epoch > grant.epoch
        {
            return Err(DeviceError(format!(
                "The disk has a key of epoch {epoch}, so the grant of epoch {} is obsolete. If the key was left by a \
                 cluster that no longer exists, run `{}`.",
                grant.epoch,
                disk.clear_command()
            )));
        }
    }
    match other_cluster(disk, state, grant) {
        Some(Key(key)) => Err(DeviceError(format!(
            "The disk belongs to another Holdfast cluster (key {key:#x}). Check the path of the device. Only a forced \
             grant takes such a disk, and fences that cluster: see `holdfast volume force --help`."
        ))),
        None => Ok(()),
    }
}

fn next_step(state: &DiskState, wanted: Reservation, grant: VolumeGrant) -> Step {
    match state.reservation {
        None => Step::Reserve,
        Some(held) if held != wanted => Step::Preempt(held.key),
        Some(_) => {
            let is_leftover = |key: &&Key| **key != wanted.key && may_preempt(grant, **key);
            state.keys.iter().find(is_leftover).map_or(Step::Verify, |key| Step::Preempt(*key))
        }
    }
}

fn failure(action: &str, error: &CommandError) -> DeviceError {
    DeviceError(format!("Cannot {action}: {error}. Check this host's connection to the storage."))
}

/// The caller has made sure that no file system of this host has the disk: the registration could give it access again.
pub fn take(disk: &dyn Disk, grant: VolumeGrant) -> Result<(), DeviceError> {
    let key = Key::of(grant.into())?;
    let read = || disk.read_state().map_err(|error| failure("read the reservation", &error));
    check_entitled(disk, &read()?, grant)?;
    // A registration that reports a failure may still have taken effect.
    let registered = disk.register(key).map_err(|error| failure("register with the disk", &error));
    let outcome = registered.and_then(|()| converge(disk, key, grant));
    if outcome.is_err()
        && let Err(error) = withdraw(disk, key)
    {
        tracing::warn!(%error, "cannot remove the key of a failed attach; the next owner will");
    }
    outcome
}

/// Gives the reservation of a mounted disk the key of the next grant. Unlike a registration, the exchange of keys fails
/// for a host that has been preempted, so a fenced mount stays fenced.
pub fn renew(disk: &dyn Disk, earlier: Claim, claim: Claim) -> Result<(), DeviceError> {
    let old = Key::of(earlier)?;
    let new = Key::of(claim)?;
    let grant = VolumeGrant { epoch: claim.epoch, is_forced: false, cluster: claim.cluster };
    let read = || disk.read_state().map_err(|error| failure("read the reservation", &error));
    let wanted = Reservation { key: new, kind: disk.reservation_type() };
    check_entitled(disk, &read()?, grant)?;
    match disk.replace_key(old, new) {
        Ok(()) if read()?.reservation == Some(wanted) => Ok(()),
        Ok(()) | Err(CommandError::Conflict) => {
            Err(DeviceError("This host's mount has lost the reservation of the disk.".to_owned()))
        }
        Err(error) => Err(failure("change the key of the reservation", &error)),
    }
}

fn converge(disk: &dyn Disk, key: Key, grant: VolumeGrant) -> Result<(), DeviceError> {
    let wanted = Reservation { key, kind: disk.reservation_type() };
    for _ in 0..STEPS_MAX {
        let state = disk.read_state().map_err(|error| failure("read the reservation", &error))?;
        check_entitled(disk, &state, grant)?;
        // Preempting its own key moves the reservation to this path, and drops the registrations of the other paths.
        let retake = || disk.preempt(key, key).and_then(|()| disk.register(key));
        let outcome = match next_step(&state, wanted, grant) {
            Step::Reserve => disk.reserve(key),
            Step::Preempt(victim) if victim == key => retake(),
            Step::Preempt(victim) => disk.preempt(key, victim),
            Step::Verify => match disk.probe_write() {
                Ok(()) | Err(CommandError::Unsupported) => return Ok(()),
                // An earlier attempt with this epoch has reserved through a session that no longer exists.
                Err(CommandError::Conflict) => retake(),
                Err(error) => Err(error),
            },
        };
        match outcome {
            // After a conflict, the next reading shows what another host has done.
            Ok(()) | Err(CommandError::Conflict) => {}
            Err(error) => return Err(failure("take the reservation", &error)),
        }
    }
    Err(DeviceError(
        "The disk keeps refusing the reservation. Check that no other software manages its reservations, and that each \
         host has an initiator name of its own."
            .to_owned(),
    ))
}

/// A key that holds the reservation stays: without it, an older mount could write again.
fn withdraw(disk: &dyn Disk, key: Key) -> Result<(), CommandError> {
    let state = disk.read_state()?;
    if !state.keys.contains(&key) || state.reservation.is_some_and(|held| held.key == key) {
        return Ok(());
    }
    disk.unregister(key)
}

#[cfg(test)]
mod tests;

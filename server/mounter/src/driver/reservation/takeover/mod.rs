//! Takes the reservation for an epoch, so that of two hosts that try at once, the higher epoch ends up with it.
//!
//! A host may freeze between any two commands. Each command therefore names the exact key that was read before it: if a
//! newer owner has come meanwhile, that key is gone, and the disk refuses the command.

use holdfast_device::DeviceError;

use super::disk::{CommandError, Disk, DiskState, Key, Reservation, ReservationType};

/// Enough for the leftover keys of several hosts, and a rival that interferes.
const STEPS_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Reserve,
    Preempt(Key),
    Verify,
}

/// Why other software keeps Holdfast from using the disk.
pub fn foreign_key(disk: &dyn Disk, state: &DiskState) -> Option<String> {
    let holder = state.reservation.map(|reservation| reservation.key);
    // Under a reservation for all registrants, a mere registration lets another host write.
    let is_shared = disk.reservation_type() == ReservationType::RegistrantsOnly;
    let registrants = state.keys.iter().copied().filter(|_| is_shared);
    let Key(key) = holder.into_iter().chain(registrants).find(|key| key.epoch().is_none())?;
    Some(format!(
        "Other software has reserved the disk or registered with it (key {key:#x}). Make sure that no other host uses \
         the disk, then run `{}`.",
        disk.clear_command()
    ))
}

/// Fails if this epoch must leave the disk alone.
fn check_entitled(disk: &dyn Disk, state: &DiskState, key: Key) -> Result<(), DeviceError> {
    if let Some(problem) = foreign_key(disk, state) {
        return Err(DeviceError(problem));
    }
    let keys = state.keys.iter().copied().chain(state.reservation.map(|held| held.key));
    match (keys.filter_map(Key::epoch).max(), key.epoch()) {
        (Some(newest), Some(epoch)) if newest > epoch => Err(DeviceError(format!(
            "The disk has a key of epoch {newest}, so the grant of epoch {epoch} is obsolete. If the key was left by a \
             cluster that no longer exists, run `{}`.",
            disk.clear_command()
        ))),
        _ => Ok(()),
    }
}

fn next_step(state: &DiskState, wanted: Reservation) -> Step {
    match state.reservation {
        None => Step::Reserve,
        Some(held) if held != wanted => Step::Preempt(held.key),
        Some(_) => {
            let is_older = |key: &&Key| key.epoch().is_some() && **key != wanted.key;
            state.keys.iter().find(is_older).map_or(Step::Verify, |key| Step::Preempt(*key))
        }
    }
}

fn failure(action: &str, error: &CommandError) -> DeviceError {
    DeviceError(format!("Cannot {action}: {error}. Check this host's connection to the storage."))
}

/// The caller has made sure that no file system of this host has the disk: the registration could give it access again.
pub fn take(disk: &dyn Disk, key: Key) -> Result<(), DeviceError> {
    let read = || disk.read_state().map_err(|error| failure("read the reservation", &error));
    check_entitled(disk, &read()?, key)?;
    // A registration that reports a failure may still have taken effect.
    let registered = disk.register(key).map_err(|error| failure("register with the disk", &error));
    let outcome = registered.and_then(|()| converge(disk, key));
    if outcome.is_err()
        && let Err(error) = withdraw(disk, key)
    {
        tracing::warn!(%error, "cannot remove the key of a failed attach; the next owner will");
    }
    outcome
}

/// Gives the reservation of a mounted disk the key of the next grant. Unlike a registration, the exchange of keys fails
/// for a host that has been preempted, so a fenced mount stays fenced.
pub fn renew(disk: &dyn Disk, old: Key, new: Key) -> Result<(), DeviceError> {
    let read = || disk.read_state().map_err(|error| failure("read the reservation", &error));
    let wanted = Reservation { key: new, kind: disk.reservation_type() };
    check_entitled(disk, &read()?, new)?;
    match disk.replace_key(old, new) {
        Ok(()) if read()?.reservation == Some(wanted) => Ok(()),
        Ok(()) | Err(CommandError::Conflict) => {
            Err(DeviceError("This host's mount has lost the reservation of the disk.".to_owned()))
        }
        Err(error) => Err(failure("change the key of the reservation", &error)),
    }
}

fn converge(disk: &dyn Disk, key: Key) -> Result<(), DeviceError> {
    let wanted = Reservation { key, kind: disk.reservation_type() };
    for _ in 0..STEPS_MAX {
        let state = disk.read_state().map_err(|error| failure("read the reservation", &error))?;
        check_entitled(disk, &state, key)?;
        // Preempting its own key moves the reservation to this path, and drops the registrations of the other paths.
        let retake = || disk.preempt(key, key).and_then(|()| disk.register(key));
        let outcome = match next_step(&state, wanted) {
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

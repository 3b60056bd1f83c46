//! Persistent reservations, in the terms that SCSI and NVMe share.

use holdfast_device::DeviceError;

use super::key::Key;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReservationType {
    /// Only the holder writes. In SCSI, that is a single path.
    WriteExclusive,
    /// Every registered path writes.
    RegistrantsOnly,
    /// A type that Holdfast never asks for.
    Other,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reservation {
    pub key: Key,
    pub kind: ReservationType,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskState {
    pub keys: Vec<Key>,
    pub reservation: Option<Reservation>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CommandError {
    #[error("reservation conflict")]
    Conflict,
    /// The disk does not know the command, or one of its parameters.
    #[error("the disk does not support the command")]
    Unsupported,
    #[error("{0}")]
    Failed(String),
}

impl From<DeviceError> for CommandError {
    fn from(error: DeviceError) -> CommandError {
        CommandError::Failed(error.0.trim_end_matches('.').to_owned())
    }
}

/// A disk as this host reaches it, through all of its paths.
pub trait Disk {
    /// The strictest type that lets all paths of this host write.
    fn reservation_type(&self) -> ReservationType;

    fn read_state(&self) -> Result<DiskState, CommandError>;

    /// Replaces any key that this host has. The key survives a power loss if the disk supports that.
    fn register(&self, key: Key) -> Result<(), CommandError>;

    /// Changes this host's key, and with it that of the reservation if the host holds it. Fails with a conflict unless
    /// the host is registered with one of the two keys.
    fn replace_key(&self, old: Key, new: Key) -> Result<(), CommandError>;

    fn unregister(&self, key: Key) -> Result<(), CommandError>;

    fn reserve(&self, key: Key) -> Result<(), CommandError>;

    /// Removes the registrations of `victim`, and takes the reservation if that key holds it. Fails with a conflict if
    /// `victim` is not registered.
    fn preempt(&self, key: Key, victim: Key) -> Result<(), CommandError>;

    /// Sends a command that counts as a write but changes no data. Fails with a conflict if any path is refused.
    fn probe_write(&self) -> Result<(), CommandError>;

    /// Fails with a conflict if a path of this host lacks the access that the key of the reservation suggests. Unlike
    /// `probe_write`, it is cheap enough for each inspection, but some disks do not reveal such a path to it.
    fn check_paths(&self) -> Result<(), CommandError> {
        Ok(())
    }

    /// True if the disk says that its present keys survive a loss of its power.
    fn is_persistent(&self) -> Result<bool, CommandError>;

    /// The command with which an administrator removes all keys.
    fn clear_command(&self) -> String;
}

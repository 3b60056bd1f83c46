//! The terms of commands about snapshots of volumes, and about the shadow copy sets that use them.

use holdfast_proto::types::{FileTime, Guid, ShareId, VolumeId};

use crate::state::limits;

/// A volume has at most one snapshot for each second, because clients name previous versions by that.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SnapshotId {
    pub volume: VolumeId,
    pub time: FileTime,
}

/// One snapshot in each interval. A volume may have schedules with different intervals.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SnapshotSchedule {
    pub volume: VolumeId,
    pub interval_seconds: u64,
    /// How many of its newest snapshots are retained.
    pub keep: u32,
}

/// Why a snapshot is taken, which decides how long it is kept.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SnapshotOrigin {
    Manual,
    Schedule { interval_seconds: u64 },
    ShadowCopy { set: Guid },
}

/// A node records that it begins to create or delete a snapshot, calls the storage, and records the result.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum SnapshotStep {
    BeginCreation {
        origin: SnapshotOrigin,
        /// The path on the volume at which the copy of its root will be.
        root: String,
    },
    /// Refused if a shadow copy needs the snapshot.
    BeginDeletion,
    /// A deletion that is refused unless the snapshot is obsolete.
    BeginCleanup,
    MarkReady,
    /// The call has failed, and may have left a part of the snapshot.
    MarkObsolete,
    /// The storage has nothing of the snapshot.
    Forget,
    /// Precedes `MarkReady` if the snapshot is incomplete.
    RecordOmissions {
        omissions: SnapshotOmissions,
    },
    /// Changes a snapshot that is ready. `None` leaves a value as it is.
    Annotate {
        note: Option<String>,
        kept: Option<bool>,
    },
}

impl SnapshotStep {
    /// False if a text or list of the step exceeds its limit, or a note is not one printable line.
    pub fn is_valid(&self) -> bool {
        match self {
            SnapshotStep::RecordOmissions { omissions: SnapshotOmissions { first, count } } => {
                let mut texts =
                    first.iter().flat_map(|omission| [&omission.path, &omission.reason]);
                first.len() <= limits::SNAPSHOT_OMISSIONS.min(*count as usize)
                    && texts.all(|text| text.len() <= limits::SNAPSHOT_TEXT_BYTES)
            }
            SnapshotStep::Annotate { note: Some(note), .. } => {
                note.len() <= limits::SNAPSHOT_TEXT_BYTES && !note.contains(char::is_control)
            }
            _ => true,
        }
    }
}

/// The subvolumes that a snapshot lacks.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct SnapshotOmissions {
    pub first: Vec<SnapshotOmission>,
    /// Includes those beyond `first`.
    pub count: u32,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SnapshotOmission {
    /// From the volume's root.
    pub path: String,
    /// Cause and remedy.
    pub reason: String,
}

/// What a method of [MS-FSRVP] 3.1.4 changes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ShadowCopyStep {
    SetContext {
        client: String,
        /// Set only since version 23.
        client_guid: Option<Guid>,
        writable: bool,
    },
    Start {
        client: String,
        /// Set only since version 23.
        client_guid: Option<Guid>,
    },
    Add {
        copy: Guid,
        share: ShareId,
        unc_name: String,
        created: FileTime,
    },
    Prepare,
    /// `snapshots` has one for each volume of the set.
    Commit {
        snapshots: Vec<SnapshotId>,
    },
    Expose,
    ExtendTimer,
    CompleteRecovery,
    DeleteCopy {
        copy: Guid,
    },
    Abort,
    /// An abort that is refused if the set's timer was restarted after this log entry.
    Expire {
        timer_index: u64,
    },
}

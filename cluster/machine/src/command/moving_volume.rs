//! What hosts and administrators record about a [moving volume](crate::state::MovingVolume).

use holdfast_proto::types::NodeId;

/// One step of [`super::ClusterCommand::ChangeVolume`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum VolumeStep {
    /// Replaces the submitter's last report, in any epoch. The first report makes the volume a moving one.
    ReportDevice { report: DeviceReport },
    /// The owner has attached the volume, and serves it from now on. Since version 24, each mount begins a generation.
    Serve { generation: Option<GenerationChange> },
    /// The owner is about to unmount the volume. Refused while it has opens, delegations or storage steps there.
    StopServing,
    /// The owner gives its grant back. With `failure`, it cannot mount the file system, and is not granted it again.
    Release { failure: Option<String> },
    /// Succeeds only for the owner. The other copies of a replicated volume are outdated as soon as the owner serves.
    ConfirmOwner,
    /// The owner has lost its own copy, and works on its peer's.
    RecordOwnerBehind,
    /// A host has seen that both copies are equal, in any epoch. `revision` is the
    /// [`copy_revision`](crate::state::MovingVolume::copy_revision) from before it looked.
    RecordInSync { revision: u64 },
    /// An administrator moves the volume, or has it tried again after a failure.
    Move { to: NodeId },
    /// An administrator gives a volume without an owner to a node whose copy may lack acknowledged writes. All opens on
    /// the volume are closed.
    Force { node: NodeId },
    /// An administrator makes the volume an ordinary one again. Refused while a running node has its device.
    Forget,
    /// The server has written a new generation, because a copy has fallen behind or the volume had none.
    AdvanceGeneration { generation: GenerationChange },
    /// The owner gives its grant back, because its copy of a replicated volume lacks the log's generation.
    RejectCopy { reason: String },
    /// The log may have lost entries, so its generation and the status of each copy count no more. Ends the grant.
    DistrustCopies,
    /// The server has made `mark` stable, and also a later one.
    RecordProgress { mark: ProgressMark },
    /// A host without the grant has found its disk below the mark that its copy once had, in any epoch.
    RecordRestoredCopy,
    /// The device has noted that all blocks of the submitter's rejected copy are to be overwritten, in any epoch.
    RecordInvalidatedCopy,
}

/// A point in the history of a volume's data. A snapshot from before it has smaller numbers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ProgressMark {
    /// The counter in a file of the volume, which a mount compares.
    pub counter: u64,
    /// Where the disk below a replicated device has a number of at least `disk_value`.
    pub disk_offset: Option<u64>,
    pub disk_value: u64,
}

/// A new [`generation`](crate::state::MovingVolume::generation), which is stable on the owner's copy.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct GenerationChange {
    /// The generation that the owner has read in the log.
    pub previous: Option<u64>,
    /// `None` if the volume has no space for a generation.
    pub next: Option<u64>,
    /// The [`copy_revision`](crate::state::MovingVolume::copy_revision) from before the owner wrote to the volume.
    pub copy_revision: u64,
}

/// What a node knows about its device of a volume.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct DeviceReport {
    /// Each host has a copy of its own.
    pub is_replicated: bool,
    /// Why the node cannot attach the device, for administrators.
    pub obstacle: Option<String>,
    /// The device itself calls this host's copy outdated.
    pub is_behind: bool,
    /// The node is drained or shuts down.
    pub is_draining: bool,
    /// The device has compared this copy with the peer's over their present connection, and it is not the older one.
    pub is_confirmed_by_peer: bool,
    /// The node attaches or detaches the volume, and makes no progress.
    pub is_stuck: bool,
    /// The account of the node's process, which owns the files that it creates.
    pub user_id: Option<u32>,
    /// The size of a shared device as this host sees it.
    pub size_bytes: Option<u64>,
}

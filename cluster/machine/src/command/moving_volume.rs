//! What hosts and administrators record about a [moving volume](crate::state::MovingVolume).

use holdfast_proto::types::NodeId;

/// One step of [`super::Command::ChangeVolume`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum VolumeStep {
    /// Replaces the submitter's last report, in any epoch. The first report makes the volume a moving one.
    ReportDevice { report: DeviceReport },
    /// The owner has attached the volume, and serves it from now on.
    Serve,
    /// The owner is about to unmount the volume. Refused while it has opens, delegations or storage steps there.
    StopServing,
    /// The owner gives its grant back. With `failure`, the file system cannot be mounted, and no host gets the volume.
    Release { failure: Option<String> },
    /// Succeeds only for the owner. Of a replicated volume, only its copy is current from now on.
    ConfirmOwner,
    /// The owner has lost its own copy, and works on its peer's.
    RecordOwnerBehind,
    /// The host with the only current copy has seen that its peer has caught up, in any epoch. `revision` is the
    /// [`copy_revision`](crate::state::MovingVolume::copy_revision) from before it looked.
    RecordInSync { revision: u64 },
    /// An administrator moves the volume, or has it tried again after a failure.
    Move { to: NodeId },
    /// An administrator gives a volume without an owner to a node whose copy may lack acknowledged writes. All opens on
    /// the volume are closed.
    Force { node: NodeId },
    /// An administrator makes the volume an ordinary one again. Refused while a running node has its device.
    Forget,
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
}

//! The commands on nodes, settings, volumes and addresses.

use core::fmt::Debug;
use core::net::IpAddr;

use holdfast_proto::types::{Guid, NodeId, Privileges, Sid, VolumeId};

use super::{
    ClusterTimers, CoherenceResult, Command, ConsoleToken, Credentials, DomainSettings, FenceProof,
    MachineAccountUpdate, NodeIdentity, NodeIncarnation, ShadowCopyStep, ShareEntry, ShareSettings,
    SnapshotId, SnapshotSchedule, SnapshotStep, UserSettings, VolumeStep, VolumeTrouble,
};

/// A command that refers to no file, open or session. It never waits, and is never decided under a delegation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ClusterCommand {
    // The cluster and its nodes.
    /// Sets the identity of the cluster. Refused if the cluster has another one.
    BootstrapCluster {
        cluster_id: Guid,
        server_guid: Guid,
        name: String,
        timers: ClusterTimers,
    },
    /// Activates a version of the state machine: from now on its entries are allowed. Submitted by the leader once all
    /// members support the version.
    ActivateVersion {
        version: u32,
    },
    /// Starts a new incarnation of a node. `proof` shows that the previous one, if any, can no longer access the
    /// storage.
    JoinNode {
        node: NodeId,
        identity: NodeIdentity,
        proof: FenceProof,
    },
    /// Ends an incarnation gracefully: the node has sealed its gate and drained its I/O.
    LeaveNode {
        incarnation: NodeIncarnation,
    },
    /// Removes a node from the cluster. Its id is never used again. Submitted by an administrator once the node's
    /// incarnation has ended, or by the drained node itself as its end.
    RemoveNode {
        node: NodeId,
    },
    /// Suspects a node that does not respond. `fencer` must obtain a fence proof. Nothing is taken over yet.
    SuspectNode {
        incarnation: NodeIncarnation,
        fencer: NodeId,
    },
    /// Records that `fencer` is about to fence an incarnation (`in_progress`), or has failed to. Meanwhile the
    /// incarnation gets no node lease: its process may keep running, and would respond from memory.
    RecordFencing {
        incarnation: NodeIncarnation,
        fencer: NodeId,
        in_progress: bool,
    },
    /// Ends the suspicion of a node that responds again. Refused while a fencer is at work.
    ClearSuspicion {
        incarnation: NodeIncarnation,
    },
    /// Ends an incarnation by a fence proof: other nodes may take over what it owned. With `volumes`, the proof covers
    /// only these, and the incarnation stays partially fenced until its other volumes have proofs, too.
    FenceNode {
        incarnation: NodeIncarnation,
        proof: FenceProof,
        volumes: Vec<VolumeId>,
    },

    // Settings and snapshots.
    /// Creates a share or changes it.
    PutShare {
        settings: ShareSettings,
        replace: bool,
    },
    RemoveShare {
        name: String,
    },
    /// Carries out a `PutShare`, `ImportShare` or `ChangeShareAccess`, unless what it overwrites differs from the `settings` and
    /// `entries` that its author has read.
    IfShareUnchanged {
        settings: ShareSettings,
        entries: Vec<ShareEntry>,
        command: Box<ClusterCommand>,
    },
    /// Gives a share that is not in use another name and another id. It keeps everything else.
    RenameShare {
        name: String,
        new_name: String,
    },
    /// One part of a transaction on users, groups, shares, addresses and cluster settings. The last part carries out all of its
    /// commands, or none. The first part of another transaction aborts it.
    ChangeSettings {
        transaction: u64,
        /// Counted from 0.
        part: u32,
        parts: u32,
        commands: Vec<ClusterCommand>,
        /// The relative identifier that the first new account must get: `commands` may contain the SIDs of new accounts.
        next_rid: u32,
    },
    AddConsoleToken {
        token: ConsoleToken,
    },
    RemoveConsoleToken {
        name: String,
    },
    /// Takes `revoked` from a user or group, and then gives it `granted`.
    ChangePrivileges {
        sid: Sid,
        granted: Privileges,
        revoked: Privileges,
    },
    /// Replaces the password of an enabled user, if it still has the NT hash of `old`.
    ChangePassword {
        user: String,
        old: Credentials,
        new: Credentials,
    },
    /// Adds a schedule, or replaces that of the same volume and interval. With `keep` = 0, removes it.
    SetSnapshotSchedule {
        schedule: SnapshotSchedule,
    },
    ChangeSnapshot {
        snapshot: SnapshotId,
        /// A random number that the beginning and the end of one call to the storage share.
        attempt: u64,
        step: SnapshotStep,
    },
    /// A node has seen this date, in days since 1970. Recycle bins expire by the number of such dates.
    CountDay {
        day: u32,
    },
    ChangeShadowCopySet {
        set: Guid,
        step: ShadowCopyStep,
    },
    /// Creates a user or changes it.
    PutUser {
        settings: UserSettings,
        replace: bool,
    },
    RemoveUser {
        name: String,
    },
    /// Changes who may use a share.
    ChangeShareAccess {
        share: String,
        /// New entries. Each replaces the entry of the same SID.
        entries: Vec<ShareEntry>,
        /// SIDs whose entries are removed.
        removed: Vec<Sid>,
        /// Removes all entries, so that every user may use the share. Without it, the last entry stays.
        allow_everyone: bool,
    },
    /// Sets which events the nodes write to their audit logs: those on one share, or those of the whole cluster.
    SetAudit {
        share: Option<String>,
        /// The kinds as a bit mask, which only the nodes interpret.
        kinds: u32,
    },
    /// Creates many users, or none if one of them cannot be created. With `replace`, users that exist get the password
    /// and keep everything else.
    ImportUsers {
        users: Vec<UserSettings>,
        replace: bool,
    },
    /// Creates a group of users.
    PutGroup {
        name: String,
    },
    RemoveGroup {
        name: String,
    },
    /// Adds users to a group, and removes users from it.
    ChangeMembers {
        group: String,
        added: Vec<String>,
        removed: Vec<String>,
    },
    /// Creates a share or changes it, together with who may use it and what is audited. There is no moment at which
    /// every user may use it.
    ImportShare {
        settings: ShareSettings,
        /// Replace all entries.
        entries: Vec<ShareEntry>,
        /// As in [`ClusterCommand::SetAudit`].
        audit: u32,
        replace: bool,
    },
    /// Creates a group that keeps its SID from another cluster, or gives the group this SID. Access control lists name
    /// it.
    ImportGroup {
        name: String,
        sid: Sid,
    },
    /// Sets whether every new session must be encrypted, whatever its shares require (EncryptData, [MS-SMB2] 3.3.1.5).
    SetEncryption {
        required: bool,
        /// Accepts clients that cannot encrypt although the cluster or a share requires encryption: the contrary of
        /// RejectUnencryptedAccess.
        accept_unencrypted: bool,
        /// Chooses [`crate::state::EncryptionRule::MarkedShares`], unless `required` is set.
        marked_shares_only: bool,
    },

    // Volumes.
    /// Records the result of an examination of a volume by several nodes. `unfit`: why the volume cannot hold shares
    /// that are continuously available; none if it can.
    JudgeVolume {
        volume: VolumeId,
        unfit: Option<String>,
    },
    /// Records that the submitting node has a volume, or the result of its coherence test. A result is refused unless
    /// the partner may serve the volume.
    RecordCoherence {
        volume: VolumeId,
        result: Option<CoherenceResult>,
    },
    /// Records the GUID in a volume's id file. A node serves the volume only if it finds that GUID there. A different
    /// GUID is refused unless `replace` is set.
    RecordVolumeGuid {
        volume: VolumeId,
        guid: Guid,
        replace: bool,
    },
    /// Records all volumes that the submitting node cannot serve, in place of its last report.
    ReportVolumes {
        troubles: Vec<VolumeTrouble>,
    },
    /// Changes the ownership of a moving volume, or what is known about its devices.
    ChangeVolume {
        volume: VolumeId,
        epoch: u64,
        step: VolumeStep,
    },

    // The domain.
    /// Sets the domain in which the cluster is a member; none: the cluster is in no domain.
    SetDomain {
        settings: Option<DomainSettings>,
    },
    /// Records the identity of the domain, or a step of a change of the cluster's password there.
    UpdateMachineAccount {
        update: MachineAccountUpdate,
    },

    // Floating addresses.
    /// Adds a floating address, which the cluster assigns to an eligible node.
    AddAddress {
        address: IpAddr,
        /// The moving volume that the address follows.
        volume: Option<VolumeId>,
    },
    /// Removes a floating address, once its holder has released it.
    RemoveAddress {
        address: IpAddr,
    },
    /// Moves a floating address to the node that an administrator names.
    MoveAddress {
        address: IpAddr,
        to: NodeId,
    },
    /// Spreads the floating addresses evenly, also those through which clients are connected. Submitted for an
    /// administrator.
    SpreadAddresses,
    /// Records whether a node is eligible to hold floating addresses: it serves clients and has an interface for them.
    SetAddressEligibility {
        incarnation: NodeIncarnation,
        eligible: bool,
    },
    /// Reports that the holder has removed an address from its interface, as it was required to.
    ReleaseAddress {
        incarnation: NodeIncarnation,
        address: IpAddr,
    },
    /// Reports that the holder has reset the connections that clients had to an earlier holder.
    ConnectionsReset {
        incarnation: NodeIncarnation,
        address: IpAddr,
    },

    // Logons.
    /// Adds a Kerberos authenticator to the replay cache, or refuses it as [`crate::state::ReplayCache::record`] does.
    RecordAuthenticator {
        /// The client's time in the authenticator, in seconds since 1970.
        time: u64,
        digest: [u8; 16],
        /// The wall clock of the submitting node, in seconds since 1970.
        now: u64,
    },
}

impl From<ClusterCommand> for Command {
    fn from(command: ClusterCommand) -> Command {
        Command::Cluster(command)
    }
}

impl Command {
    /// A view whose `Debug` form begins with the command's own name, also for a [`ClusterCommand`]. The simulator chooses
    /// faults by that name.
    pub fn as_named(&self) -> &(dyn Debug + Sync) {
        match self {
            Command::Cluster(command) => command,
            command => command,
        }
    }
}

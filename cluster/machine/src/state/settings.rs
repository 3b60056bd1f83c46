//! The cluster's identity, its shares, its users and their groups.
//!
//! Names of shares, users and groups are compared without case, by the same table as names of files.

use std::sync::Arc;

use holdfast_proto::types::{Guid, Privileges, ShareId, Sid, VolumeId};

use crate::command::{
    ClusterCommand, ClusterTimers, ConsoleToken, DomainSettings, MachineAccount, ShareEntry,
    ShareSettings, UserSettings,
};
#[cfg(doc)]
use crate::state::ClusterState;
use crate::state::{CoherenceRecord, SnapshotCatalog};

/// The identity of the cluster, and settings that concern all of it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ClusterInfo {
    pub cluster_id: Guid,
    pub server_guid: Guid,
    pub name: String,
    pub timers: ClusterTimers,
    /// Every new session must be encrypted.
    pub encrypt_data: bool,
    /// Clients that cannot encrypt are accepted although the cluster or a share requires encryption.
    pub accept_unencrypted: bool,
    /// An administrator has chosen [`EncryptionRule::MarkedShares`].
    pub encrypt_marked_shares_only: bool,
    /// Volumes that failed an examination and have not passed one since, by id.
    pub unfit_volumes: Vec<UnfitVolume>,
    /// The active version of the state machine; 0: the first ([`ClusterState::version`]).
    pub(crate) version: u32,
    /// The GUIDs of the volume id files, ordered by [`VolumeId`].
    pub(crate) volume_marks: Vec<VolumeGuidRecord>,
    /// The domain in which the cluster is a member.
    pub domain: Option<DomainSettings>,
    pub(crate) machine_account: MachineAccount,
    /// Events of the whole cluster that the nodes write to their audit logs, as a bit mask.
    pub audit: u32,
    /// Log index of the last change of who may use a share, and of what is audited there.
    pub access_changed: u64,
    /// Which nodes have which volumes, ordered by volume and node.
    pub(crate) coherence_records: Vec<CoherenceRecord>,
    /// Volumes that were served before the coherence test was enforced.
    pub(crate) exempt_volumes: Vec<VolumeId>,
    pub privileges: Vec<PrivilegeGrant>,
    pub(crate) snapshots: Arc<SnapshotCatalog>,
    pub console_tokens: Vec<ConsoleToken>,
    /// The parts of an unfinished transaction. After an interruption they stay until the next transaction begins.
    pub(crate) staged_settings: Option<StagedSettings>,
    /// The dates that nodes have seen, in days since 1970, and in the order of the log.
    pub(crate) counted_days: imbl::Vector<u32>,
}

impl ClusterInfo {
    /// How many dates were counted after `day`. None if that was not counted.
    pub fn days_counted_after(&self, day: u32) -> Option<usize> {
        self.counted_days.iter().rev().position(|counted| *counted == day)
    }
}

/// Which new sessions are encrypted. A share with `encrypt` requires encryption under each rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EncryptionRule {
    /// All sessions. A client without a cipher is refused.
    Required,
    /// The sessions of all clients that have a cipher. The default.
    Desired,
    /// No session as a whole.
    MarkedShares,
}

impl EncryptionRule {
    /// The value of `holdfast cluster set --encryption`.
    pub fn name(self) -> &'static str {
        match self {
            EncryptionRule::Required => "required",
            EncryptionRule::Desired => "desired",
            EncryptionRule::MarkedShares => "marked-shares",
        }
    }
}

/// The parts of a [`ClusterCommand::ChangeSettings`] that wait for the last one. They have no effect yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct StagedSettings {
    pub transaction: u64,
    pub parts: u32,
    pub commands: imbl::Vector<ClusterCommand>,
}

/// The privileges of a user or group. Never empty.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct PrivilegeGrant {
    pub sid: Sid,
    pub privileges: Privileges,
}

/// The GUID in a volume's id file.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct VolumeGuidRecord {
    pub volume: VolumeId,
    pub guid: Guid,
}

/// A volume on which nothing can be continuously available.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct UnfitVolume {
    pub volume: VolumeId,
    /// The reason, for administrators.
    pub reason: String,
}

/// A share. If it is removed and created again under the same name, it gets another id.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ShareRecord {
    pub id: ShareId,
    pub settings: ShareSettings,
    /// Who may use the share, denials first. Without an entry: every user.
    pub access: Vec<ShareEntry>,
    /// Events on the share that the nodes write to their audit logs, as a bit mask.
    pub audit: u32,
}

/// A user. `rid` is the relative identifier that its SID ends with; never reused.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct UserRecord {
    pub rid: u32,
    pub settings: UserSettings,
    /// Relative identifiers of the cluster's groups that the user is in, in ascending order.
    pub member_of: Vec<u32>,
}

/// A group of the cluster's users. Users and groups share their names and relative identifiers.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct GroupRecord {
    pub rid: u32,
    pub name: String,
    /// A SID from another cluster, which members have besides the one of this cluster.
    pub sid: Option<Sid>,
}

/// The first relative identifier of a user.
pub const FIRST_RID: u32 = 1_000;

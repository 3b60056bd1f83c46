//! Versions of the state machine: how a cluster is updated one node after the other.
//!
//! Each node reports the newest version that it supports. Commands of a newer version are refused until every member
//! supports it. The leader then activates the version by a log entry, permanently. After that, a node without support
//! for it cannot join. Therefore no node receives an entry that it cannot read.

use crate::command::Command;
use crate::command::{LeaseInstance, SharePolicy, ShareSettings};
use crate::planted::{self, PlantedBug};

/// The version with which every cluster begins.
pub const FIRST: u32 = 1;
/// The newest version that this program supports.
///
/// - 2: users with SIDs and groups of their own.
/// - 3: administrators close opens whose clients are disconnected.
/// - 4: shares that accept unsigned requests, or whose symbolic links the server follows. Volume id files. Names that
///   are deleted, moved and replaced one by one, also while the file is open. 180 s to write back what is cached
///   through persistent opens, whose CREATE can be replayed after an acknowledgement.
/// - 5: delegations of directory trees.
/// - 6: membership in a domain, and sessions of its users. Who may use a share, groups of users, shares that hide what
///   a user may not read or record durable opens before they respond, and audit logs. Shares and groups that are
///   imported with everything that belongs to them. Kerberos keys of users.
/// - 7: opens that their clients find again by an old name, however often the file was renamed.
/// - 8: renames of directories that wait for deletions beneath them.
/// - 9: a replay cache for Kerberos. Shares with modes for new files and a rule for directory leases. Directory leases
///   that changes on the host break. Renames of directories that move their client's own opens. Delegations of single
///   directories.
/// - 10: the health of each node's storage. Creates that fail without a notification of watching clients. Opens with
///   DELETE access that wait for the create of a stream, and that conflict with its overwrite. Overwrites of a file
///   that wait for the creates of its streams. Delegations that exclude renames in progress. Share policies,
///   atomic changes of settings, and console tokens.
/// - 11: further share policies.
/// - 12: elections without a timeout. Application instances that count by name. Share modes of resilient opens whose
///   lease is revoked.
/// - 13: privileges, changes of passwords, snapshots of volumes, shadow copy sets. Shares with scale-out, DFS links or a
///   limit for Time Machine.
/// - 14: ends of nodes in steps, takeovers by client, staged creates, shared delegations.
/// - 15: duties that name the session of their request.
/// - 16: refusal of creates and renames whose path lookup is out of date. Changes of permissions that break cached
///   handles. Removals of floating addresses that wait until a fenced host has lost them.
/// - 17: breaks of a lost node's clients that last until their opens end. Deletions of a name that break no lease of a
///   stream that is open by another name.
/// - 18: commands that name the instance of their lease. Refusal of a directory's deletion if a create has begun in it since it
///   was found empty. Disconnected durable opens that keep their share modes against their own lease.
/// - 19: replays of a CREATE that has requested a lease and got none.
/// - 20: renames and links to the open's own name that wait for a change of that name.
/// - 21: timeouts of disconnected opens that restart in constant time. Renames that respect the delete-on-close of an open
///   that they close.
/// - 22: changes of a pending deletion that wait for the rename of their file. Renames of directories that wait for all
///   storage steps beneath them.
pub const NEWEST: u32 = RELEASE_0_4;

/// The version of release 0.4.0.
pub const RELEASE_0_4: u32 = 23;

/// The version since which a deletion or rename concerns one name of a file instead of the file.
pub(crate) const PER_NAME_DELETION: u32 = 4;
/// The version since which directories can be delegated.
pub const DELEGATION: u32 = 5;
/// The version since which the cluster can be a member of a domain.
pub const DOMAIN: u32 = 6;
/// The version since which an open of a renamed file is reclaimed by any name.
pub(crate) const RECLAIMED_BY_OLD_NAME: u32 = 7;
/// The version since which the rename of a directory waits for deletions beneath it, instead of being refused.
pub const RENAME_AWAITS_DELETIONS: u32 = 8;
/// The version since which shares have modes for new files and a rule for directory leases, and changes on the host
/// break these leases.
pub const HOST_ACCESS: u32 = 9;
/// The version since which all nodes share one replay cache for Kerberos.
pub const REPLAY_CACHE: u32 = 9;
/// The version since which the rename of a directory can move the client's own opens beneath it.
pub const RENAME_MOVES_OWN_OPENS: u32 = 9;
/// The version since which a delegation covers the files of one directory, and not the tree beneath it.
pub const DELEGATION_BY_DIRECTORY: u32 = 9;
/// The version since which every replica keeps the storage clients and the watchdog of a node.
pub const FENCE_DETAILS: u32 = 10;
/// The version since which several hosts serve a volume only after a coherence test.
pub const COHERENCE: u32 = 10;
/// The version since which nodes report the volumes that they cannot serve.
pub const VOLUME_HEALTH: u32 = 10;
/// The version since which the log records that a failed create has changed nothing.
pub const UNTOUCHED_CREATES: u32 = 10;
/// The version since which an open with DELETE access waits for a stream that is being created and does not share it.
pub(crate) const DELETION_AWAITS_STREAM_INTENTS: u32 = 10;
/// The version since which overwriting a stream counts as writing against opens of its file with DELETE access.
pub(crate) const STREAM_OVERWRITE_IS_WRITE: u32 = 10;
/// The version since which overwriting a file waits for its streams that are being created or overwritten.
pub(crate) const OVERWRITE_AWAITS_STREAM_INTENTS: u32 = 10;
/// The version since which a rename that waits or runs cannot bring opens of other nodes into a delegated directory.
pub(crate) const DELEGATION_EXCLUDES_INCOMING_OPENS: u32 = 10;
/// The version since which an open is not durable any more once its lease is withdrawn.
pub(crate) const WITHDRAWAL_ENDS_DURABILITY: u32 = 10;

/// The version since which shares have policies, settings change atomically, and the console has tokens.
pub const ADMINISTRATION: u32 = 10;

/// The version since which the open of a stream waits for a rename that replaces its file.
pub(crate) const STREAM_AWAITS_REPLACEMENT: u32 = 10;

/// The version since which the rename of a directory waits for a create beneath it whose session has ended.
pub(crate) const RENAME_AWAITS_ABANDONED_CREATES: u32 = 10;

/// The version since which leaders confirm their quorum for each node lease, so that followers need not wait before they vote.
pub const EARLY_ELECTIONS: u32 = 12;

/// The version since which an application closes only the opens that it has by the same name.
pub(crate) const APP_INSTANCE_BY_NAME: u32 = 12;
/// The version since which renames and deletions respect the share mode of a resilient open whose lease they revoke.
pub(crate) const RECHECK_AFTER_REVOCATION: u32 = 12;

/// The version since which the cluster has privileges, snapshots, DFS links and the other services of a Windows server.
pub const WINDOWS_SERVICES: u32 = 13;

/// The version since which the sessions of a lost node end in steps, and one entry moves many opens of a client.
pub const TAKEOVER_BY_CLIENT: u32 = 14;

/// The version since which one entry reserves a name and grants its open, and commands carry the ends of storage steps.
pub const STAGED_CREATES: u32 = 14;

/// The version since which nodes claim single files in directories that several of them use.
pub const SHARED_DELEGATION: u32 = 14;

/// The version since which no name in a new directory is used before the open of its creator is granted.
pub(crate) const NAMES_AWAIT_NEW_DIRECTORY: u32 = 14;

/// The version since which a duty names the session of its request.
pub const DUTY_SESSIONS: u32 = 15;

/// The version since which creates and renames are refused if their path has changed since its lookup.
pub(crate) const LOOKUP_VALIDATION: u32 = 16;

/// The version since which a change of permissions breaks the handles that others cache.
pub const SECURITY_BREAKS: u32 = 16;

/// The version since which a floating address is removed only when the host of a fenced holder cannot have it any more.
pub(crate) const REMOVAL_AWAITS_ADDRESS_EXPIRY: u32 = 16;

/// The version since which a break does not end before the opens of its lease, while a node ends in steps.
pub(crate) const BREAK_AWAITS_LOST_SESSION: u32 = 17;

/// The version since which the deletion of a name breaks only the leases of streams that were opened by that name.
pub(crate) const STREAM_BREAKS_BY_NAME: u32 = 17;

/// The version since which a late command about a lease does not affect a later lease with the same key.
pub(crate) const LEASE_INSTANCES: u32 = 18;

/// The version since which the deletion of a directory is refused if a create has begun in it since it was found empty.
pub const EMPTINESS_VALIDATION: u32 = 18;

/// The version since which a disconnected durable open is not closed for a conflicting open with the same lease.
pub(crate) const OWN_LEASE_KEEPS_DURABLE_OPEN: u32 = 18;

/// The version since which a replay finds an open that has requested a lease and got none.
pub(crate) const REPLAY_WITHOUT_GRANTED_LEASE: u32 = 19;

/// The version since which a rename or link to the open's own name waits for a change of that name.
pub(crate) const OWN_NAME_AWAITS_CHANGE: u32 = 20;

/// The version since which the end of an outage is recorded once, instead of in the deadline of each disconnected open.
pub(crate) const LAZY_TIMEOUT_RESTART: u32 = 21;

/// The version since which a rename fails if an open that it closes marks one of its names for deletion.
pub(crate) const RENAME_RECHECKS_DELETE_PENDING: u32 = 21;

/// The version since which a pending deletion is neither set nor cancelled while a name of its file changes.
pub(crate) const DELETE_PENDING_AWAITS_DUTY: u32 = 22;

/// The version since which the rename of a directory waits for creates and renames beneath it, instead of being refused.
pub(crate) const RENAME_AWAITS_STEPS_BENEATH: u32 = 22;

/// The version since which shares have a minimum dialect, and the rules of Samba's `acl_xattr`.
const SAMBA_POLICIES: u32 = 11;

/// The version since which Kerberos keys of users are kept.
pub(crate) const KERBEROS_KEYS: u32 = 6;

impl ShareSettings {
    /// The version that introduced the newest of the settings that are in use.
    fn required_version(&self) -> u32 {
        let policy = &self.policy;
        if policy.scale_out || !policy.dfs_links.is_empty() || policy.time_machine_limit.is_some() {
            WINDOWS_SERVICES
        } else if policy.acl_xattr_rules || policy.min_dialect.is_some() {
            SAMBA_POLICIES
        } else if *policy != SharePolicy::default() {
            ADMINISTRATION
        } else if self.has_host_settings() {
            HOST_ACCESS
        } else if self.hide_unreadable || self.record_durable_first {
            6
        } else if self.accept_unsigned || self.follow_links {
            4
        } else {
            FIRST
        }
    }
}

impl Command {
    /// The version that introduced the command, or the settings in it.
    pub fn required_version(&self) -> u32 {
        // Not by recursion: with optimisations, Rust 1.95 then returns a wrong version for other commands.
        self.introduced_in().max(self.without_step_ends().version_of_contents())
    }

    fn version_of_contents(&self) -> u32 {
        match self {
            Command::ActivateVersion { version } => *version,
            Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. }
                if terms.looked_up_at.is_some() =>
            {
                LOOKUP_VALIDATION
            }
            Command::BeginRename { looked_up_at: Some(_), .. } => LOOKUP_VALIDATION,
            Command::BreakSent { instance, .. } | Command::WithdrawLease { instance, .. }
                if *instance != LeaseInstance::default() =>
            {
                LEASE_INSTANCES
            }
            Command::CloseOpen { empty_at: Some(_), .. }
            | Command::SetDeletePending { empty_at: Some(_), .. } => EMPTINESS_VALIDATION,
            Command::BeginCreate { staged: Some(_), .. } => STAGED_CREATES,
            Command::PutUser { settings, .. } if !settings.kerberos_keys.0.is_empty() => {
                KERBEROS_KEYS
            }
            Command::PutUser { settings, .. } if settings.sid.is_some() => 2,
            Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. }
                if terms.has_hard_links =>
            {
                DELEGATION
            }
            Command::FailCreate { untouched: true, .. } => UNTOUCHED_CREATES,
            Command::LogOn { domain_sid: Some(_), .. } => DOMAIN,
            Command::SetDomain { settings: Some(settings) }
                if settings.password_days != 0 || settings.key_generation != 0 =>
            {
                WINDOWS_SERVICES
            }
            Command::BeginRename { moves_own_opens: true, .. } => RENAME_MOVES_OWN_OPENS,
            Command::BeginRename { hidden_location: Some(_), .. }
            | Command::BeginRename { link: true, .. } => PER_NAME_DELETION,
            Command::PutShare { settings, .. } | Command::ImportShare { settings, .. } => {
                settings.required_version().max(self.introduced_in())
            }
            Command::ChangeSettings { commands, .. } => {
                commands.iter().map(Command::required_version).fold(ADMINISTRATION, u32::max)
            }
            _ => self.introduced_in(),
        }
    }

    /// The version that introduced this kind of command. A new kind has to be added here: the match is exhaustive.
    #[expect(clippy::too_many_lines, reason = "a table with one line for each command")]
    fn introduced_in(&self) -> u32 {
        match self {
            Command::EndLostSessions { .. }
            | Command::BeginTakeover { .. }
            | Command::EndTakeover { .. } => TAKEOVER_BY_CLIENT,
            Command::BreakHandles { .. } => SECURITY_BREAKS,
            Command::AfterSteps { .. } => STAGED_CREATES,
            Command::DelegateShared { .. } => SHARED_DELEGATION,
            Command::CloseDisconnected { .. } => 3,
            Command::RecordVolumeGuid { .. } => 4,
            Command::RecordCoherence { .. } => COHERENCE,
            Command::ReportVolumes { .. } => VOLUME_HEALTH,
            Command::RecordAuthenticator { .. } => REPLAY_CACHE,
            Command::BreakDirectoryLeases { .. } => HOST_ACCESS,
            Command::SetDomain { .. } => DOMAIN,
            Command::UpdateMachineAccount { .. } => WINDOWS_SERVICES,
            Command::ChangeSettings { .. }
            | Command::AddConsoleToken { .. }
            | Command::RemoveConsoleToken { .. } => ADMINISTRATION,
            Command::ChangePrivileges { .. }
            | Command::ChangePassword { .. }
            | Command::SetSnapshotSchedule { .. }
            | Command::ChangeSnapshot { .. }
            | Command::ChangeShadowCopySet { .. } => WINDOWS_SERVICES,
            Command::Delegate { .. } | Command::RecordFiles { .. } | Command::WatchTree { .. } => {
                DELEGATION
            }
            Command::ChangeShareAccess { .. }
            | Command::SetAudit { .. }
            | Command::ImportUsers { .. }
            | Command::PutGroup { .. }
            | Command::ImportShare { .. }
            | Command::ImportGroup { .. }
            | Command::RemoveGroup { .. }
            | Command::ChangeMembers { .. } => 6,
            Command::Tick
            | Command::BootstrapCluster { .. }
            | Command::ActivateVersion { .. }
            | Command::JoinNode { .. }
            | Command::LeaveNode { .. }
            | Command::RemoveNode { .. }
            | Command::SuspectNode { .. }
            | Command::RecordFencing { .. }
            | Command::ClearSuspicion { .. }
            | Command::FenceNode { .. }
            | Command::PutShare { .. }
            | Command::RemoveShare { .. }
            | Command::PutUser { .. }
            | Command::RemoveUser { .. }
            | Command::SetEncryption { .. }
            | Command::JudgeVolume { .. }
            | Command::AddAddress { .. }
            | Command::RemoveAddress { .. }
            | Command::MoveAddress { .. }
            | Command::SpreadAddresses
            | Command::SetAddressEligibility { .. }
            | Command::ReleaseAddress { .. }
            | Command::ConnectionsReset { .. }
            | Command::LogOn { .. }
            | Command::EndSession { .. }
            | Command::OpenFile { .. }
            | Command::BeginCreate { .. }
            | Command::GrantCreate { .. }
            | Command::FailCreate { .. }
            | Command::EndCreate { .. }
            | Command::ReconnectOpen { .. }
            | Command::ReleaseOpen { .. }
            | Command::CloseOpen { .. }
            | Command::ReportChanges { .. }
            | Command::CloseOpens { .. }
            | Command::GrantBarrierPassed { .. }
            | Command::RecordOpenUsed { .. }
            | Command::MakeResilient { .. }
            | Command::SetPosition { .. }
            | Command::BreakSent { .. }
            | Command::AckLeaseBreak { .. }
            | Command::AckOplockBreak { .. }
            | Command::BreakForIo { .. }
            | Command::BreakListing { .. }
            | Command::WithdrawLease { .. }
            | Command::Lock { .. }
            | Command::Unlock { .. }
            | Command::WithdrawLock { .. }
            | Command::CancelWait { .. }
            | Command::SetDeletePending { .. }
            | Command::BeginRename { .. }
            | Command::EndDuty { .. }
            | Command::RecordSearchPosition { .. } => FIRST,
        }
    }

    /// True if every node can read the command while `active_version` is active.
    pub fn is_supported_in(&self, active_version: u32) -> bool {
        self.required_version() <= active_version
            || matches!(self, Command::ActivateVersion { .. })
            || planted::is(PlantedBug::NewCommandsAtOnce)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::{Guid, Incarnation, NodeId};

    use super::*;
    use crate::command::{ClusterTimers, FenceProof, NodeIdentity, SubmitId};
    use crate::outcome::Outcome;
    use crate::state::{ClusterState, CommandEntry};

    #[test]
    fn older_clusters_get_the_longer_break_time_with_version_4() {
        let mut state = ClusterState::default();
        let mut own_incarnation = Incarnation(0);
        let mut apply = |index, command| {
            let submit =
                SubmitId { node: NodeId(1), incarnation: own_incarnation, sequence: index };
            let applied = state.apply(index, &CommandEntry { elapsed_nanos: 0, submit, command });
            if let Outcome::Joined { incarnation, .. } = applied.outcome {
                own_incarnation = incarnation;
            }
            state.timers().break_ack_persistent_millis
        };
        let timers =
            ClusterTimers { break_ack_persistent_millis: 60_000, ..ClusterTimers::default() };
        let bootstrap = Command::BootstrapCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "files".to_owned(),
            timers,
        };
        apply(1, bootstrap);
        let identity = NodeIdentity { machine_version: 4, ..NodeIdentity::default() };
        let proof = FenceProof::Rejoined;
        apply(2, Command::JoinNode { node: NodeId(1), identity, proof });
        assert_eq!(apply(3, Command::ActivateVersion { version: 3 }), 60_000);
        assert_eq!(apply(4, Command::ActivateVersion { version: 4 }), 180_000);
    }

    /// Programs that support only version 4 cannot read these commands.
    #[test]
    fn delegation_waits_for_a_version_of_its_own() {
        let files = Command::RecordFiles { files: Vec::new(), returned_directory: None };
        assert!(!files.is_supported_in(4) && files.is_supported_in(DELEGATION));
    }

    #[test]
    fn the_first_version_knows_the_command_that_begins_a_newer_one() {
        let begin = Command::ActivateVersion { version: NEWEST };
        assert!(begin.required_version() == NEWEST && begin.is_supported_in(FIRST));
        assert!(Command::Tick.required_version() == FIRST && Command::Tick.is_supported_in(FIRST));
    }
}

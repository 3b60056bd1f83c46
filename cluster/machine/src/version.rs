//! Versions of the state machine: how a cluster is updated one node after the other.
//!
//! Each node reports the newest version that it supports. Commands of a newer version are refused until every member
//! supports it. The leader then activates the version by a log entry, permanently. After that, a node without support
//! for it cannot join. Therefore no node receives an entry that it cannot read.
//!
//! There is one version for each release. This module says which one has introduced a feature. [`crate::legacy`] has the
//! rules that a later one has replaced.

use crate::command::{
    ClusterCommand, Command, LeaseInstance, ShadowCopyStep, SharePolicy, ShareSettings, VolumeStep,
};

/// The version with which every log begins. The founders activate their own before they serve.
pub const FIRST: u32 = 1;
/// The version of release 0.1.0.
pub const RELEASE_0_1: u32 = 3;
/// The version of release 0.2.0.
pub const RELEASE_0_2: u32 = 8;
/// The version of release 0.3.0.
pub const RELEASE_0_3: u32 = 22;
/// The version of release 0.4.0.
pub const RELEASE_0_4: u32 = 23;
/// The version of release 0.5.0.
pub const RELEASE_0_5: u32 = 24;
/// The version of release 0.6.0.
pub const RELEASE_0_6: u32 = 25;
/// The newest version that this program supports.
pub const NEWEST: u32 = RELEASE_0_6;
/// The versions that can be active, in ascending order. No release has used the numbers between them.
pub const ALL: [u32; 7] =
    [FIRST, RELEASE_0_1, RELEASE_0_2, RELEASE_0_3, RELEASE_0_4, RELEASE_0_5, RELEASE_0_6];

/// The newest of [`ALL`] that a program with support for `supported` can run.
pub fn newest_up_to(supported: u32) -> u32 {
    ALL.into_iter().filter(|version| *version <= supported).fold(FIRST, u32::max)
}

/// The version since which users have SIDs and groups of their own.
const USER_SIDS: u32 = RELEASE_0_1;
/// The version since which administrators close opens whose clients are disconnected.
const ADMINISTRATIVE_CLOSES: u32 = RELEASE_0_1;

/// The version since which the log records the id of each volume.
pub const VOLUME_IDS: u32 = RELEASE_0_2;
/// The version since which the names of a file are linked, moved and deleted one by one.
pub const HARD_LINKS: u32 = RELEASE_0_2;
/// The version since which directories can be delegated.
pub const DELEGATION: u32 = RELEASE_0_2;
/// The version since which the cluster can be a member of a domain.
pub const DOMAIN: u32 = RELEASE_0_2;
/// The version since which Kerberos keys of users are kept.
pub(crate) const KERBEROS_KEYS: u32 = RELEASE_0_2;
/// The version since which the cluster has groups, imports and audit logs, and shares have settings for access and links.
const ACCESS_SETTINGS: u32 = RELEASE_0_2;

/// The version since which shares have modes for new files, and changes on the host break directory leases.
pub const HOST_ACCESS: u32 = RELEASE_0_3;
/// The version since which all nodes share one replay cache for Kerberos.
pub const REPLAY_CACHE: u32 = RELEASE_0_3;
/// The version since which the rename of a directory can move the client's own opens beneath it.
pub const RENAME_MOVES_OWN_OPENS: u32 = RELEASE_0_3;
/// The version since which every replica keeps the storage clients and the watchdog of a node.
pub const FENCE_DETAILS: u32 = RELEASE_0_3;
/// The version since which several hosts serve a volume only after a coherence test.
pub const COHERENCE: u32 = RELEASE_0_3;
/// The version since which nodes report the volumes that they cannot serve.
pub const VOLUME_HEALTH: u32 = RELEASE_0_3;
/// The version since which the log records that a failed create has changed nothing.
pub const UNTOUCHED_CREATES: u32 = RELEASE_0_3;
/// The version since which shares have policies, settings change atomically, and the console has tokens.
pub const ADMINISTRATION: u32 = RELEASE_0_3;
/// The version since which leaders confirm their quorum for each node lease, so that followers need not wait to vote.
pub const EARLY_ELECTIONS: u32 = RELEASE_0_3;
/// The version since which the cluster has privileges, snapshots, DFS links and the other services of a Windows server.
pub const WINDOWS_SERVICES: u32 = RELEASE_0_3;
/// The version since which the sessions of a lost node end in steps, and one entry moves many opens of a client.
pub const TAKEOVER_BY_CLIENT: u32 = RELEASE_0_3;
/// The version since which one entry reserves a name and grants its open, and commands carry the ends of storage steps.
pub const STAGED_CREATES: u32 = RELEASE_0_3;
/// The version since which nodes claim single files in directories that several of them use.
pub const SHARED_DELEGATION: u32 = RELEASE_0_3;
/// The version since which creates and renames are refused if their path has changed since its lookup.
pub(crate) const LOOKUP_VALIDATION: u32 = RELEASE_0_3;
/// The version since which a change of permissions breaks the handles that others cache.
pub const SECURITY_BREAKS: u32 = RELEASE_0_3;
/// The version since which a late command about a lease does not affect a later lease with the same key.
pub(crate) const LEASE_INSTANCES: u32 = RELEASE_0_3;
/// The version since which the deletion of a directory is refused if a create has begun in it since it was found empty.
pub const EMPTINESS_VALIDATION: u32 = RELEASE_0_3;

/// The version since which the log records that a node has other storage than the hosts that serve a volume.
pub const OTHER_STORAGE: u32 = RELEASE_0_4;
/// The version since which an open records that its client is Apple's.
pub const APPLE_OPENS: u32 = RELEASE_0_4;
/// The version since which commands wait for the guards of storage steps, and paths can be reserved for a lookup.
pub const GUARDS: u32 = RELEASE_0_4;
/// The version since which a shadow copy set names the ClientGuid of its client.
pub const SHADOW_COPY_CLIENT_GUIDS: u32 = RELEASE_0_4;
/// The version since which a member can have a DNS name in place of an IP address.
pub const DNS_NAMES: u32 = RELEASE_0_4;

/// The version since which delegations cover whole volumes, new trees, the opens of directories, and names on continuously
/// available shares.
pub const WIDE_DELEGATION: u32 = RELEASE_0_4;

/// The version since which a volume can be mounted by one host at a time.
pub const MOVING_VOLUMES: u32 = RELEASE_0_4;

/// The version since which the log records the generation of a moving volume's data, and the status of each copy.
pub const VOLUME_GENERATIONS: u32 = RELEASE_0_5;

/// The version since which the next holder of an address resets the connections of a planned move, and a CREATE that Linux
/// repeats gets its open.
pub const QUIET_FAILOVER: u32 = RELEASE_0_5;

/// The version since which all delegations beneath a directory are recalled at once, and a tree is returned in parts.
pub const PROMPT_RECALLS: u32 = RELEASE_0_5;

impl VolumeStep {
    fn required_version(&self) -> u32 {
        match self {
            VolumeStep::ReportDevice { report } if *report != report.for_release_0_4() => {
                VOLUME_GENERATIONS
            }
            VolumeStep::Serve { generation: Some(_) }
            | VolumeStep::AdvanceGeneration { .. }
            | VolumeStep::RejectCopy { .. }
            | VolumeStep::DistrustCopies => VOLUME_GENERATIONS,
            _ => MOVING_VOLUMES,
        }
    }
}

impl ShareSettings {
    /// The version that introduced the newest of the settings that are in use.
    fn required_version(&self) -> u32 {
        if self.policy.has_settings_of_release_0_4() {
            RELEASE_0_4
        } else if self.policy != SharePolicy::default() {
            ADMINISTRATION
        } else if self.has_host_settings() {
            HOST_ACCESS
        } else if self.hide_unreadable
            || self.record_durable_first
            || self.accept_unsigned
            || self.follow_links
        {
            ACCESS_SETTINGS
        } else {
            FIRST
        }
    }
}

impl ClusterCommand {
    /// The version that introduced the command, or the settings in it.
    pub fn required_version(&self) -> u32 {
        self.introduced_in().max(self.version_of_contents())
    }

    fn version_of_contents(&self) -> u32 {
        match self {
            ClusterCommand::ActivateVersion { version } => *version,
            ClusterCommand::RecordCoherence { result: Some(result), .. }
                if result.has_other_storage =>
            {
                OTHER_STORAGE
            }
            ClusterCommand::ChangeShadowCopySet {
                step:
                    ShadowCopyStep::SetContext { client_guid: Some(_), .. }
                    | ShadowCopyStep::Start { client_guid: Some(_), .. },
                ..
            } => SHADOW_COPY_CLIENT_GUIDS,
            ClusterCommand::PutUser { settings, .. } if !settings.kerberos_keys.0.is_empty() => {
                KERBEROS_KEYS
            }
            ClusterCommand::PutUser { settings, .. } if settings.sid.is_some() => USER_SIDS,
            ClusterCommand::AddAddress { volume: Some(_), .. } => MOVING_VOLUMES,
            ClusterCommand::ChangeVolume { step, .. } => step.required_version(),
            ClusterCommand::SetDomain { settings: Some(settings) }
                if settings.password_days != 0 || settings.key_generation != 0 =>
            {
                WINDOWS_SERVICES
            }
            ClusterCommand::PutShare { settings, .. }
            | ClusterCommand::ImportShare { settings, .. } => {
                settings.required_version().max(self.introduced_in())
            }
            ClusterCommand::ChangeSettings { commands, .. } => {
                commands.iter().map(ClusterCommand::required_version).fold(ADMINISTRATION, u32::max)
            }
            _ => self.introduced_in(),
        }
    }

    /// The version that introduced this kind of command. A new kind has to be added here: the match is exhaustive.
    fn introduced_in(&self) -> u32 {
        match self {
            ClusterCommand::ChangeVolume { .. } => MOVING_VOLUMES,
            ClusterCommand::RecordVolumeGuid { .. } => VOLUME_IDS,
            ClusterCommand::RecordCoherence { .. } => COHERENCE,
            ClusterCommand::ReportVolumes { .. } => VOLUME_HEALTH,
            ClusterCommand::RecordAuthenticator { .. } => REPLAY_CACHE,
            ClusterCommand::SetDomain { .. } => DOMAIN,
            ClusterCommand::UpdateMachineAccount { .. } => WINDOWS_SERVICES,
            ClusterCommand::ChangeSettings { .. }
            | ClusterCommand::AddConsoleToken { .. }
            | ClusterCommand::RemoveConsoleToken { .. } => ADMINISTRATION,
            ClusterCommand::ChangePrivileges { .. }
            | ClusterCommand::ChangePassword { .. }
            | ClusterCommand::SetSnapshotSchedule { .. }
            | ClusterCommand::ChangeSnapshot { .. }
            | ClusterCommand::ChangeShadowCopySet { .. } => WINDOWS_SERVICES,
            ClusterCommand::ChangeShareAccess { .. }
            | ClusterCommand::SetAudit { .. }
            | ClusterCommand::ImportUsers { .. }
            | ClusterCommand::PutGroup { .. }
            | ClusterCommand::ImportShare { .. }
            | ClusterCommand::ImportGroup { .. }
            | ClusterCommand::RemoveGroup { .. }
            | ClusterCommand::ChangeMembers { .. } => ACCESS_SETTINGS,
            ClusterCommand::BootstrapCluster { .. }
            | ClusterCommand::ActivateVersion { .. }
            | ClusterCommand::JoinNode { .. }
            | ClusterCommand::LeaveNode { .. }
            | ClusterCommand::RemoveNode { .. }
            | ClusterCommand::SuspectNode { .. }
            | ClusterCommand::RecordFencing { .. }
            | ClusterCommand::ClearSuspicion { .. }
            | ClusterCommand::FenceNode { .. }
            | ClusterCommand::PutShare { .. }
            | ClusterCommand::RemoveShare { .. }
            | ClusterCommand::PutUser { .. }
            | ClusterCommand::RemoveUser { .. }
            | ClusterCommand::SetEncryption { .. }
            | ClusterCommand::JudgeVolume { .. }
            | ClusterCommand::AddAddress { .. }
            | ClusterCommand::RemoveAddress { .. }
            | ClusterCommand::MoveAddress { .. }
            | ClusterCommand::SpreadAddresses
            | ClusterCommand::SetAddressEligibility { .. }
            | ClusterCommand::ReleaseAddress { .. }
            | ClusterCommand::ConnectionsReset { .. } => FIRST,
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
            Command::Cluster(command) => command.version_of_contents(),
            Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. }
                if terms.is_apple_client =>
            {
                APPLE_OPENS
            }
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
            Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. }
                if terms.has_hard_links =>
            {
                DELEGATION
            }
            Command::FailCreate { untouched: true, .. } => UNTOUCHED_CREATES,
            Command::LogOn { domain_sid: Some(_), .. } => DOMAIN,
            Command::BeginRename { moves_own_opens: true, .. } => RENAME_MOVES_OWN_OPENS,
            Command::BeginRename { hidden_location: Some(_), .. }
            | Command::BeginRename { link: true, .. } => HARD_LINKS,
            _ => self.introduced_in(),
        }
    }

    /// The version that introduced this kind of command. A new kind has to be added here: the match is exhaustive.
    fn introduced_in(&self) -> u32 {
        match self {
            Command::Cluster(command) => command.introduced_in(),
            Command::EndLostSessions { .. }
            | Command::BeginTakeover { .. }
            | Command::EndTakeover { .. } => TAKEOVER_BY_CLIENT,
            Command::RecordSyncs { .. } => RELEASE_0_6,
            Command::ReservePath { .. } => GUARDS,
            Command::AdoptCreateGuid { .. } => QUIET_FAILOVER,
            Command::NarrowDelegation { .. } => PROMPT_RECALLS,
            Command::BreakHandles { .. } => SECURITY_BREAKS,
            Command::AfterSteps { .. } => STAGED_CREATES,
            Command::DelegateShared { .. } => SHARED_DELEGATION,
            Command::DelegateTree { .. }
            | Command::DelegateDirectories { .. }
            | Command::ReturnDelegations { .. }
            | Command::PromiseDeletions { .. } => WIDE_DELEGATION,
            Command::CloseDisconnected { .. } => ADMINISTRATIVE_CLOSES,
            Command::BreakDirectoryLeases { .. } => HOST_ACCESS,
            Command::Delegate { .. } | Command::RecordFiles { .. } | Command::WatchTree { .. } => {
                DELEGATION
            }
            Command::Tick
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
            || matches!(self, Command::Cluster(ClusterCommand::ActivateVersion { .. }))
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
    fn older_clusters_get_the_longer_break_time_with_release_0_2() {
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
        let bootstrap = Command::Cluster(ClusterCommand::BootstrapCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "files".to_owned(),
            timers,
        });
        apply(1, bootstrap);
        let identity = NodeIdentity { machine_version: NEWEST, ..NodeIdentity::default() };
        let proof = FenceProof::Rejoined;
        apply(2, Command::Cluster(ClusterCommand::JoinNode { node: NodeId(1), identity, proof }));
        assert_eq!(
            apply(3, Command::Cluster(ClusterCommand::ActivateVersion { version: RELEASE_0_1 })),
            60_000
        );
        assert_eq!(
            apply(4, Command::Cluster(ClusterCommand::ActivateVersion { version: RELEASE_0_2 })),
            180_000
        );
    }

    #[test]
    fn a_number_between_two_releases_stands_for_the_earlier_one() {
        assert_eq!([0, 2, 3, 13, 22, 99].map(newest_up_to), [1, 1, 3, 8, 22, NEWEST]);
    }

    #[test]
    fn delegation_waits_for_its_release() {
        let files = Command::RecordFiles { files: Vec::new(), returned_directory: None };
        assert!(!files.is_supported_in(RELEASE_0_1) && files.is_supported_in(DELEGATION));
    }

    #[test]
    fn the_first_version_knows_the_command_that_begins_a_newer_one() {
        let begin = Command::Cluster(ClusterCommand::ActivateVersion { version: NEWEST });
        assert!(begin.required_version() == NEWEST && begin.is_supported_in(FIRST));
        assert!(Command::Tick.required_version() == FIRST && Command::Tick.is_supported_in(FIRST));
    }
}

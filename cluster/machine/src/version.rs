//! Versions of the state machine: how a cluster is updated one node after the other.
//!
//! Each node reports the newest version that it supports. Commands of a newer version are refused until every member
//! supports it. The leader then activates the version by a log entry, permanently. After that, a node without support
//! for it cannot join. Therefore no node receives an entry that it cannot read.
//!
//! There is one version for each release. A node serves only from [`RELEASE_0_5`] on, and until then proposes only what changes or
//! repairs the membership. The module `legacy` has the rules with which it replays the logs of older releases.

use crate::command::{ClusterCommand, Command, SnapshotStep, VolumeStep};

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

impl ClusterCommand {
    /// See [`Command::required_version`].
    pub fn required_version(&self) -> u32 {
        use ClusterCommand::*;
        match self {
            ActivateVersion { version } => *version,
            ChangeSettings { commands, .. } => {
                commands.iter().map(ClusterCommand::required_version).fold(RELEASE_0_5, u32::max)
            }
            BootstrapCluster { .. }
            | JoinNode { .. }
            | LeaveNode { .. }
            | RemoveNode { .. }
            | SuspectNode { .. }
            | RecordFencing { .. }
            | ClearSuspicion { .. }
            | FenceNode { .. } => FIRST,
            RenameShare { .. } | SetEncryption { marked_shares_only: true, .. } => RELEASE_0_6,
            ReportVolumes { .. } => RELEASE_0_3,
            PutShare { settings, .. } | ImportShare { settings, .. }
                if settings.policy.home_limit.is_some() || settings.policy.allow_overlap =>
            {
                RELEASE_0_6
            }
            IfShareUnchanged { command, .. } => command.required_version().max(RELEASE_0_6),
            AddConsoleToken { token } if token.administers => RELEASE_0_6,
            ChangeVolume {
                step:
                    VolumeStep::RecordProgress { .. }
                    | VolumeStep::RecordRestoredCopy
                    | VolumeStep::RecordInvalidatedCopy,
                ..
            } => RELEASE_0_6,
            ChangeSnapshot {
                step: SnapshotStep::RecordOmissions { .. } | SnapshotStep::Annotate { .. },
                ..
            }
            | CountDay { .. } => RELEASE_0_6,
            AddAddress { .. }
            | AddConsoleToken { .. }
            | ChangeMembers { .. }
            | ChangePassword { .. }
            | ChangePrivileges { .. }
            | ChangeShadowCopySet { .. }
            | ChangeShareAccess { .. }
            | ChangeSnapshot { .. }
            | ChangeVolume { .. }
            | ConnectionsReset { .. }
            | ImportGroup { .. }
            | ImportShare { .. }
            | ImportUsers { .. }
            | JudgeVolume { .. }
            | MoveAddress { .. }
            | PutGroup { .. }
            | PutShare { .. }
            | PutUser { .. }
            | RecordAuthenticator { .. }
            | RecordCoherence { .. }
            | RecordVolumeGuid { .. }
            | ReleaseAddress { .. }
            | RemoveAddress { .. }
            | RemoveConsoleToken { .. }
            | RemoveGroup { .. }
            | RemoveShare { .. }
            | RemoveUser { .. }
            | SetAddressEligibility { .. }
            | SetAudit { .. }
            | SetDomain { .. }
            | SetEncryption { .. }
            | SetSnapshotSchedule { .. }
            | SpreadAddresses
            | UpdateMachineAccount { .. } => RELEASE_0_5,
        }
    }
}

impl Command {
    /// The version from which this program proposes the command. A new kind has to be added here: the match is exhaustive.
    pub fn required_version(&self) -> u32 {
        use Command::*;
        // Not by recursion: with optimisations, Rust 1.95 then returns a wrong version for other commands.
        match self.without_step_ends() {
            Cluster(command) => command.required_version(),
            Tick => FIRST,
            EndLostSessions { .. } => RELEASE_0_3,
            BeginRestore { .. }
            | MoveSessions { .. }
            | RecordSyncs { .. }
            | ResumeWait { .. }
            | SuspendSessions { .. } => RELEASE_0_6,
            AfterSteps { .. }
            | AckLeaseBreak { .. }
            | AckOplockBreak { .. }
            | AdoptCreateGuid { .. }
            | BeginCreate { .. }
            | BeginRename { .. }
            | BeginTakeover { .. }
            | BreakDirectoryLeases { .. }
            | BreakForIo { .. }
            | BreakHandles { .. }
            | BreakListing { .. }
            | BreakSent { .. }
            | CancelWait { .. }
            | CloseDisconnected { .. }
            | CloseOpen { .. }
            | CloseOpens { .. }
            | Delegate { .. }
            | DelegateDirectories { .. }
            | DelegateShared { .. }
            | DelegateTree { .. }
            | EndCreate { .. }
            | EndDuty { .. }
            | EndSession { .. }
            | EndTakeover { .. }
            | FailCreate { .. }
            | GrantBarrierPassed { .. }
            | GrantCreate { .. }
            | Lock { .. }
            | LogOn { .. }
            | MakeResilient { .. }
            | NarrowDelegation { .. }
            | OpenFile { .. }
            | PromiseDeletions { .. }
            | ReconnectOpen { .. }
            | RecordFiles { .. }
            | RecordOpenUsed { .. }
            | RecordSearchPosition { .. }
            | ReleaseOpen { .. }
            | ReportChanges { .. }
            | ReservePath { .. }
            | ReturnDelegations { .. }
            | SetDeletePending { .. }
            | SetPosition { .. }
            | Unlock { .. }
            | WatchTree { .. }
            | WithdrawLease { .. }
            | WithdrawLock { .. } => RELEASE_0_5,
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
    fn before_release_0_5_only_the_membership_is_changed() {
        let remove_node = Command::Cluster(ClusterCommand::RemoveNode { node: NodeId(2) });
        assert!(remove_node.is_supported_in(FIRST));
        let lost_sessions = Command::EndLostSessions { session: None };
        assert!(
            !lost_sessions.is_supported_in(RELEASE_0_2)
                && lost_sessions.is_supported_in(RELEASE_0_3)
        );
        let files = Command::RecordFiles { files: Vec::new(), returned_directory: None };
        for command in [files, Command::Cluster(ClusterCommand::SpreadAddresses)] {
            assert!(!command.is_supported_in(RELEASE_0_4) && command.is_supported_in(RELEASE_0_5));
        }
    }

    #[test]
    fn the_first_version_knows_the_command_that_begins_a_newer_one() {
        let begin = Command::Cluster(ClusterCommand::ActivateVersion { version: NEWEST });
        assert!(begin.required_version() == NEWEST && begin.is_supported_in(FIRST));
        assert!(Command::Tick.required_version() == FIRST && Command::Tick.is_supported_in(FIRST));
    }
}

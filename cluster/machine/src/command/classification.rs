//! The classes of commands, which decide whether a node may submit one: with little free disk space, under load, or
//! before its join. The match is exhaustive, so that every new command must be classified.

use super::{ClusterCommand, Command};

/// The command creates nothing that lasts, or finishes what was begun with enough free space.
const WINDS_DOWN: u8 = 1;
/// The command restores what was guaranteed before, such as a durable open, or is needed for that.
const RESTORES_STATE: u8 = 2;
/// The leader or the node itself submits the command, not a client's request.
const INTERNAL: u8 = 4;
/// The command concerns no open and no session.
const ADMINISTRATIVE: u8 = 8;

impl ClusterCommand {
    fn class_flags(&self) -> u8 {
        match self {
            ClusterCommand::BootstrapCluster { .. } => INTERNAL | ADMINISTRATIVE,
            ClusterCommand::ActivateVersion { .. } => 0,
            ClusterCommand::JoinNode { .. } | ClusterCommand::LeaveNode { .. } => {
                WINDS_DOWN | INTERNAL
            }
            ClusterCommand::RemoveNode { .. }
            | ClusterCommand::PutShare { .. }
            | ClusterCommand::PutUser { .. }
            | ClusterCommand::ImportUsers { .. }
            | ClusterCommand::PutGroup { .. }
            | ClusterCommand::ImportShare { .. }
            | ClusterCommand::RenameShare { .. }
            | ClusterCommand::ImportGroup { .. }
            | ClusterCommand::ChangeMembers { .. }
            | ClusterCommand::ChangeShareAccess { .. }
            | ClusterCommand::SetAudit { .. }
            | ClusterCommand::SetEncryption { .. }
            | ClusterCommand::SetDomain { .. }
            | ClusterCommand::UpdateMachineAccount { .. }
            | ClusterCommand::ChangeSettings { .. }
            | ClusterCommand::IfShareUnchanged { .. }
            | ClusterCommand::AddConsoleToken { .. }
            | ClusterCommand::RemoveConsoleToken { .. }
            | ClusterCommand::ChangePrivileges { .. }
            | ClusterCommand::ChangePassword { .. }
            | ClusterCommand::SetSnapshotSchedule { .. }
            | ClusterCommand::ChangeSnapshot { .. }
            | ClusterCommand::CountDay { .. }
            | ClusterCommand::ChangeShadowCopySet { .. }
            | ClusterCommand::JudgeVolume { .. }
            | ClusterCommand::RecordVolumeGuid { .. }
            | ClusterCommand::AddAddress { .. }
            | ClusterCommand::MoveAddress { .. }
            | ClusterCommand::SpreadAddresses => ADMINISTRATIVE,
            ClusterCommand::SuspectNode { .. }
            | ClusterCommand::RecordFencing { .. }
            | ClusterCommand::ClearSuspicion { .. }
            | ClusterCommand::ReportVolumes { .. }
            | ClusterCommand::ChangeVolume { .. }
            | ClusterCommand::FenceNode { .. } => WINDS_DOWN | INTERNAL | ADMINISTRATIVE,
            ClusterCommand::RemoveShare { .. }
            | ClusterCommand::RemoveUser { .. }
            | ClusterCommand::RemoveGroup { .. }
            | ClusterCommand::RemoveAddress { .. } => WINDS_DOWN | ADMINISTRATIVE,
            ClusterCommand::SetAddressEligibility { .. }
            | ClusterCommand::ReleaseAddress { .. }
            | ClusterCommand::ConnectionsReset { .. } => WINDS_DOWN,
            ClusterCommand::RecordAuthenticator { .. } | ClusterCommand::RecordCoherence { .. } => {
                RESTORES_STATE
            }
        }
    }
}

impl Command {
    fn class_flags(&self) -> u8 {
        match self.without_step_ends() {
            Command::Cluster(command) => command.class_flags(),
            Command::Tick => RESTORES_STATE | INTERNAL,
            Command::OpenFile { .. }
            | Command::BeginCreate { .. }
            | Command::GrantBarrierPassed { .. }
            | Command::MakeResilient { .. }
            | Command::SetPosition { .. }
            | Command::Lock { .. }
            | Command::SetDeletePending { .. }
            | Command::BeginRename { .. }
            | Command::BeginRestore { .. }
            | Command::ReservePath { .. }
            | Command::Delegate { .. }
            | Command::DelegateShared { .. }
            | Command::DelegateTree { .. }
            | Command::DelegateDirectories { .. }
            | Command::AfterSteps { .. }
            | Command::WatchTree { .. }
            | Command::RecordSearchPosition { .. } => 0,
            Command::EndLostSessions { .. } => WINDS_DOWN | INTERNAL | ADMINISTRATIVE,
            Command::EndSession { .. }
            | Command::GrantCreate { .. }
            | Command::FailCreate { .. }
            | Command::EndCreate { .. }
            | Command::ReleaseOpen { .. }
            | Command::EndTakeover { .. }
            | Command::RecordSyncs { .. }
            | Command::SuspendSessions { .. }
            | Command::MoveSessions { .. }
            | Command::ResumeWait { .. }
            | Command::CloseOpen { .. }
            | Command::CloseDisconnected { .. }
            | Command::ReportChanges { .. }
            | Command::CloseOpens { .. }
            | Command::RecordOpenUsed { .. }
            | Command::BreakSent { .. }
            | Command::AckLeaseBreak { .. }
            | Command::AckOplockBreak { .. }
            | Command::BreakForIo { .. }
            | Command::BreakHandles { .. }
            | Command::BreakListing { .. }
            | Command::BreakDirectoryLeases { .. }
            | Command::WithdrawLease { .. }
            | Command::Unlock { .. }
            | Command::WithdrawLock { .. }
            | Command::CancelWait { .. }
            | Command::RecordFiles { .. }
            | Command::ReturnDelegations { .. }
            | Command::NarrowDelegation { .. }
            | Command::PromiseDeletions { .. }
            | Command::EndDuty { .. } => WINDS_DOWN,
            Command::LogOn { .. }
            | Command::BeginTakeover { .. }
            | Command::AdoptCreateGuid { .. }
            | Command::ReconnectOpen { .. } => RESTORES_STATE,
        }
    }

    /// True if the command creates nothing that lasts, or finishes what was begun with enough free disk space. Fences
    /// and joins are in this class, because reconnects on other nodes wait for the end of the previous incarnation.
    /// Lease breaks are, too, so that reads and writes go on.
    pub fn only_winds_down(&self) -> bool {
        self.class_flags() & WINDS_DOWN != 0
    }

    /// True if the command restores what was guaranteed before, such as a durable open, or is needed for that. Ticks
    /// are in this class, because clients may wait for a timeout.
    pub fn restores_state(&self) -> bool {
        self.class_flags() & RESTORES_STATE != 0
    }

    /// The command in [`Command::AfterSteps`], or else this one.
    pub(crate) fn without_step_ends(&self) -> &Command {
        match self {
            Command::AfterSteps { command, .. } => command,
            _ => self,
        }
    }

    /// True for the commands that may stand in [`Command::AfterSteps`]: those that usually follow a create or a deletion.
    pub fn may_carry_step_ends(&self) -> bool {
        matches!(
            self,
            Command::OpenFile { .. }
                | Command::BeginCreate { .. }
                | Command::CloseOpen { .. }
                | Command::BeginRename { .. }
        )
    }

    /// True for commands of the leader, and of nodes that join or leave. They are not limited.
    pub fn is_internal(&self) -> bool {
        self.class_flags() & INTERNAL != 0
    }

    /// True for commands that a node may submit before its join: those of administrators and of the leader, which
    /// concern no open and no session.
    pub(crate) fn is_administrative(&self) -> bool {
        self.class_flags() & ADMINISTRATIVE != 0
    }
}

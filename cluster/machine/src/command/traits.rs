//! What a node must know of a command before it submits or applies it. A new command has to be added here: the
//! compiler asks for it.

use super::Command;

/// The command creates nothing that lasts, or finishes what was begun with enough free space.
const ENDS: u8 = 1;
/// The command restores what was promised before, or is needed for that.
const RESTORES: u8 = 2;
/// The leader or the node itself submits the command, not a client's request.
const CLUSTERS_OWN: u8 = 4;
/// The command concerns no open and no session.
const ADMINISTRATIVE: u8 = 8;

impl Command {
    #[expect(clippy::too_many_lines, reason = "a table with one line for each command")]
    fn traits(&self) -> u8 {
        match self {
            Command::Tick => RESTORES | CLUSTERS_OWN,
            Command::FoundCluster { .. } => CLUSTERS_OWN | ADMINISTRATIVE,
            Command::BeginVersion { .. }
            | Command::OpenFile { .. }
            | Command::BeginCreate { .. }
            | Command::GrantEffective { .. }
            | Command::MakeResilient { .. }
            | Command::SetPosition { .. }
            | Command::Lock { .. }
            | Command::SetDeletePending { .. }
            | Command::BeginRename { .. }
            | Command::Delegate { .. }
            | Command::WatchTree { .. }
            | Command::NoteSearch { .. } => 0,
            Command::JoinNode { .. } | Command::LeaveNode { .. } => ENDS | CLUSTERS_OWN,
            Command::RemoveNode { .. }
            | Command::PutShare { .. }
            | Command::PutUser { .. }
            | Command::ImportUsers { .. }
            | Command::PutGroup { .. }
            | Command::ImportShare { .. }
            | Command::ImportGroup { .. }
            | Command::ChangeMembers { .. }
            | Command::ChangeShareAccess { .. }
            | Command::SetAudit { .. }
            | Command::SetEncryption { .. }
            | Command::SetDomain { .. }
            | Command::JudgeVolume { .. }
            | Command::MarkVolume { .. }
            | Command::AddAddress { .. }
            | Command::MoveAddress { .. }
            | Command::SpreadAddresses => ADMINISTRATIVE,
            Command::SuspectNode { .. }
            | Command::NoteFencing { .. }
            | Command::ClearSuspicion { .. }
            | Command::ReportVolumes { .. }
            | Command::FenceNode { .. } => ENDS | CLUSTERS_OWN | ADMINISTRATIVE,
            Command::RemoveShare { .. }
            | Command::RemoveUser { .. }
            | Command::RemoveGroup { .. }
            | Command::RemoveAddress { .. } => ENDS | ADMINISTRATIVE,
            Command::CarryAddresses { .. }
            | Command::ReleaseAddress { .. }
            | Command::ClientsTold { .. }
            | Command::EndSession { .. }
            | Command::GrantCreate { .. }
            | Command::FailCreate { .. }
            | Command::EndCreate { .. }
            | Command::ReleaseOpen { .. }
            | Command::CloseOpen { .. }
            | Command::CloseDisconnected { .. }
            | Command::NoteChanges { .. }
            | Command::CloseOpens { .. }
            | Command::NoteUse { .. }
            | Command::BreakSent { .. }
            | Command::AckLeaseBreak { .. }
            | Command::AckOplockBreak { .. }
            | Command::BreakForIo { .. }
            | Command::BreakListing { .. }
            | Command::BreakDirectoryLeases { .. }
            | Command::WithdrawLease { .. }
            | Command::Unlock { .. }
            | Command::WithdrawLock { .. }
            | Command::CancelWait { .. }
            | Command::RecordFiles { .. }
            | Command::EndDuty { .. } => ENDS,
            Command::RecordAuthenticator { .. }
            | Command::RecordCoherence { .. }
            | Command::LogOn { .. }
            | Command::ReconnectOpen { .. } => RESTORES,
        }
    }

    /// True if the command creates nothing that lasts, or finishes what was begun with enough free space. Fences and
    /// joins are among these, because promises on other nodes wait for the end of an earlier life. Lease breaks are,
    /// too, so that reads and writes go on.
    pub fn only_ends(&self) -> bool {
        self.traits() & ENDS != 0
    }

    /// True if the command restores what was promised before, or is needed for that. Ticks are, because clients may
    /// wait for a timeout.
    pub fn restores(&self) -> bool {
        self.traits() & RESTORES != 0
    }

    /// True for commands of the leader, and of nodes that join or leave. They are not limited.
    pub fn is_clusters_own(&self) -> bool {
        self.traits() & CLUSTERS_OWN != 0
    }

    /// True for commands that a node may submit before its join: those of administrators and of the leader, which
    /// concern no open and no session.
    pub(crate) fn is_administrative(&self) -> bool {
        self.traits() & ADMINISTRATIVE != 0
    }
}

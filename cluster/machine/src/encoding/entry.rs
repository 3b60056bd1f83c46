//! Encoding of log entries.

use bytes::Bytes;
use holdfast_proto::pb::log as pb;
use prost::Message;

use super::record::{choice, record};
use super::value::ProtobufCodec;
use super::{ENTRY_FORMAT, EncodingError};
use crate::change::ChangeReport;
use crate::command::{
    ClusterCommand, CoherenceResult, Command, LocatedDirectory, StagedFile, VolumeTrouble,
};
use crate::state::CommandEntry;

record!(CoherenceResult => pb::CoherenceResult { partner: bare, passed: bare, has_other_storage: bare });
record!(LocatedDirectory => pb::LocatedDirectory { dir: msg, location: msg });
record!(StagedFile => pb::StagedFile { file: msg, name: bare });
record!(VolumeTrouble => pb::VolumeTrouble { volume: bare, kind: bare, reason: bare });

record!(crate::command::RestoreStep => pb::RestoreStep {
    id: bare, file: msg, location: msg, replace: opt, directory: bare
});

choice!(Command => pb::Command, pb::command::Kind {
    Tick(pb::Tick) {},
    LogOn(pb::LogOn) {
        incarnation: msg, session: bare, user: bare, client_guid: bare, dialect: bare, path: opt,
        domain_sid: opt
    },
    EndSession(pb::EndSession) { session: bare, reason: bare },
    OpenFile(pb::OpenFile) { terms: msg, file: msg, location: msg, directory: bare },
    BeginCreate(pb::BeginCreate) { terms: msg, location: msg, target: opt, directory: bare, staged: opt },
    GrantCreate(pb::GrantCreate) { intent: bare, file: msg, action: bare, location: msg },
    FailCreate(pb::FailCreate) { intent: bare, untouched: bare },
    EndCreate(pb::EndCreate) { intent: bare, file: msg },
    ReconnectOpen(pb::ReconnectOpen) {
        open: bare, session: bare, client_guid: bare, owner: msg, share: bare, create_guid: opt,
        persistent: bare, lease: opt, path: bare, channel_sequence: bare
    },
    ReleaseOpen(pb::ReleaseOpen) { open: msg },
    CloseOpen(pb::CloseOpen) { open: msg, abandoned: bare, empty_at: opt, unchanged: bare, changed: bare },
    CloseDisconnected(pb::CloseDisconnected) { open: msg },
    ReportChanges(pb::ReportChanges) { opens: many },
    CloseOpens(pb::CloseOpens) { session: bare, opens: many },
    GrantBarrierPassed(pb::GrantBarrierPassed) { open: msg },
    RecordOpenUsed(pb::RecordOpenUsed) { open: msg },
    AdoptCreateGuid(pb::AdoptCreateGuid) { open: bare, session: bare, create_guid: bare },
    MakeResilient(pb::MakeResilient) { open: msg, timeout_millis: bare },
    SetPosition(pb::SetPosition) { open: msg, position: bare, mode: bare },
    BreakSent(pb::BreakSent) { incarnation: msg, client_guid: bare, key: bare, instance: bare, epoch: bare },
    AckLeaseBreak(pb::AckLeaseBreak) { client_guid: bare, key: bare, state: bare },
    AckOplockBreak(pb::AckOplockBreak) { open: msg, level: bare },
    BreakForIo(pb::BreakForIo) { open: msg },
    BreakHandles(pb::BreakHandles) { open: msg },
    BreakListing(pb::BreakListing) { open: msg },
    BreakDirectoryLeases(pb::BreakDirectoryLeases) { dir: msg },
    WithdrawLease(pb::WithdrawLease) { client_guid: bare, key: bare, instance: bare, state: bare },
    Lock(pb::Lock) { open: msg, ranges: many, fail_immediately: bare, sequence: opt },
    Unlock(pb::Unlock) { open: msg, ranges: many, sequence: opt },
    WithdrawLock(pb::WithdrawLock) { open: msg, ranges: many, sequence: opt },
    CancelWait(pb::CancelWait) { wait: msg },
    SetDeletePending(pb::SetDeletePending) { open: msg, pending: bare, empty_at: opt },
    BeginRename(pb::BeginRename) {
        open: msg, to: msg, replace: opt, replace_if_exists: bare, hidden_location: opt,
        link: bare, moves_own_opens: bare, looked_up_at: opt
    },
    BeginRestore(pb::BeginRestore) { step: msg, looked_up_at: msg },
    EndDuty(pb::EndDuty) { duty: bare, done: bare },
    Delegate(pb::Delegate) { dir: msg, location: msg },
    RecordFiles(pb::RecordFiles) { files: many, returned_directory: opt },
    EndLostSessions(pb::EndLostSessions) { session: opt },
    BeginTakeover(pb::BeginTakeover) { session: bare, opens: many },
    EndTakeover(pb::EndTakeover) { reclaimed: many, unclaimed: many },
    SuspendSessions(pb::SuspendSessions) { sessions: many },
    MoveSessions(pb::MoveSessions) { sessions: many, to: msg },
    ResumeWait(pb::ResumeWait) { wait: msg, place: bare },
    RecordSyncs(pb::RecordSyncs) { stable: many, lost: many },
    AfterSteps(pb::AfterSteps) { intents: many, duties: many, command: one },
    DelegateShared(pb::DelegateShared) { dir: msg, location: msg },
    DelegateTree(pb::DelegateTree) { dir: msg, location: msg },
    DelegateDirectories(pb::DelegateDirectories) { directories: many },
    ReturnDelegations(pb::ReturnDelegations) { directories: many },
    NarrowDelegation(pb::NarrowDelegation) { top: msg, directories: many, trees: many },
    PromiseDeletions(pb::PromiseDeletions) { files: many, withdrawn: many },
    WatchTree(pb::WatchTree) { open: msg },
    ReservePath(pb::ReservePath) { session: bare, location: msg },
    RecordSearchPosition(pb::RecordSearchPosition) { open: msg, pattern: bare, last_name: bare },
} with Cluster(ClusterCommand) {
    BootstrapCluster(pb::BootstrapCluster) { cluster_id: bare, server_guid: bare, name: bare, timers: msg },
    ActivateVersion(pb::ActivateVersion) { version: bare },
    JoinNode(pb::JoinNode) { node: bare, identity: msg, proof: msg },
    LeaveNode(pb::LeaveNode) { incarnation: msg },
    RemoveNode(pb::RemoveNode) { node: bare },
    SuspectNode(pb::SuspectNode) { incarnation: msg, fencer: bare },
    RecordFencing(pb::RecordFencing) { incarnation: msg, fencer: bare, in_progress: bare },
    ClearSuspicion(pb::ClearSuspicion) { incarnation: msg },
    FenceNode(pb::FenceNode) { incarnation: msg, proof: msg, volumes: many },
    PutShare(pb::PutShare) { settings: msg, replace: bare },
    RemoveShare(pb::RemoveShare) { name: bare },
    RenameShare(pb::RenameShare) { name: bare, new_name: bare },
    PutUser(pb::PutUser) { settings: msg, replace: bare },
    RemoveUser(pb::RemoveUser) { name: bare },
    ChangeShareAccess(pb::ChangeShareAccess) {
        share: bare, entries: many, removed: many, allow_everyone: bare
    },
    SetAudit(pb::SetAudit) { share: opt, kinds: bare },
    ImportUsers(pb::ImportUsers) { users: many, replace: bare },
    PutGroup(pb::PutGroup) { name: bare },
    RemoveGroup(pb::RemoveGroup) { name: bare },
    ChangeMembers(pb::ChangeMembers) { group: bare, added: many, removed: many },
    ImportShare(pb::ImportShare) { settings: msg, entries: many, audit: bare, replace: bare },
    ImportGroup(pb::ImportGroup) { name: bare, sid: msg },
    SetEncryption(pb::SetEncryption) { required: bare, accept_unencrypted: bare, marked_shares_only: bare },
    SetDomain(pb::SetDomain) { settings: opt },
    UpdateMachineAccount(pb::UpdateMachineAccount) { update: msg },
    ChangeSettings(pb::ChangeSettings) {
        transaction: bare, part: bare, parts: bare, commands: many, next_rid: bare
    },
    IfShareUnchanged(pb::IfShareUnchanged) { settings: msg, entries: many, command: one },
    AddConsoleToken(pb::AddConsoleToken) { token: msg },
    RemoveConsoleToken(pb::RemoveConsoleToken) { name: bare },
    ChangePrivileges(pb::ChangePrivileges) { sid: msg, granted: bare, revoked: bare },
    ChangePassword(pb::ChangePassword) { user: bare, old: msg, new: msg },
    SetSnapshotSchedule(pb::SetSnapshotSchedule) { schedule: msg },
    ChangeSnapshot(pb::ChangeSnapshot) { snapshot: msg, attempt: bare, step: msg },
    CountDay(pb::CountDay) { day: bare },
    ChangeShadowCopySet(pb::ChangeShadowCopySet) { set: bare, step: msg },
    JudgeVolume(pb::JudgeVolume) { volume: bare, unfit: opt },
    RecordCoherence(pb::RecordCoherence) { volume: bare, result: opt },
    ReportVolumes(pb::ReportVolumes) { troubles: many },
    ChangeVolume(pb::ChangeVolume) { volume: bare, epoch: bare, step: msg },
    RecordVolumeGuid(pb::RecordVolumeGuid) { volume: bare, guid: bare, replace: bare },
    AddAddress(pb::AddAddress) { address: bare, volume: opt },
    RemoveAddress(pb::RemoveAddress) { address: bare },
    MoveAddress(pb::MoveAddress) { address: bare, to: bare },
    SpreadAddresses(pb::SpreadAddresses) {},
    SetAddressEligibility(pb::SetAddressEligibility) { incarnation: msg, eligible: bare },
    ReleaseAddress(pb::ReleaseAddress) { incarnation: msg, address: bare },
    ConnectionsReset(pb::ConnectionsReset) { incarnation: msg, address: bare },
    RecordAuthenticator(pb::RecordAuthenticator) { time: bare, digest: bare, now: bare },
});

/// The commands of a transaction are stored as they would be in entries of their own.
impl ProtobufCodec for ClusterCommand {
    type Pb = pb::Command;

    fn to_pb(&self) -> pb::Command {
        Command::Cluster(self.clone()).to_pb()
    }

    fn from_pb(pb: pb::Command) -> Result<Self, EncodingError> {
        match Command::from_pb(pb)? {
            Command::Cluster(command) => Ok(command),
            _ => Err(EncodingError::Missing("ClusterCommand")),
        }
    }
}

/// The bytes that a command takes in an entry.
pub fn command_size(command: &Command) -> usize {
    command.to_pb().encoded_len()
}

/// Encodes an entry.
pub fn encode_entry(entry: &CommandEntry) -> Bytes {
    encode_entry_with_reports(entry, &[])
}

/// Encodes an entry that carries forwarded changes.
pub fn encode_entry_with_reports(entry: &CommandEntry, reports: &[ChangeReport]) -> Bytes {
    let message = pb::Entry {
        format: ENTRY_FORMAT,
        elapsed_nanos: entry.elapsed_nanos,
        submit: Some(entry.submit.to_pb()),
        command: Some(entry.command.to_pb()),
        reports: reports.iter().map(ProtobufCodec::to_pb).collect(),
    };
    message.encode_to_vec().into()
}

/// Decodes an entry. Anything that this version does not know is an error: the node must stop and not skip the entry.
pub fn decode_entry(bytes: &[u8]) -> Result<CommandEntry, EncodingError> {
    decode_entry_with_reports(bytes).map(|(entry, _)| entry)
}

/// Like [`decode_entry`], with the forwarded changes that the entry carries.
pub fn decode_entry_with_reports(
    bytes: &[u8],
) -> Result<(CommandEntry, Vec<ChangeReport>), EncodingError> {
    let message =
        pb::Entry::decode(bytes).map_err(|error| EncodingError::Malformed(error.to_string()))?;
    if message.format != ENTRY_FORMAT {
        return Err(EncodingError::UnknownFormat { found: message.format, known: ENTRY_FORMAT });
    }
    let submit = message.submit.ok_or(EncodingError::Missing("submit"))?;
    let command = message.command.ok_or(EncodingError::Missing("command"))?;
    let entry = CommandEntry {
        elapsed_nanos: message.elapsed_nanos,
        submit: ProtobufCodec::from_pb(submit)?,
        command: ProtobufCodec::from_pb(command)?,
    };
    let reports = message.reports.into_iter().map(ProtobufCodec::from_pb);
    let reports = reports.collect::<Result<Vec<_>, _>>()?;
    if encode_entry_with_reports(&entry, &reports) != bytes {
        return Err(EncodingError::UnknownFields);
    }
    Ok((entry, reports))
}

//! Bugs that can be planted on purpose, so that the simulator can show that it finds each of them.
//!
//! Without the cargo feature `planted`, [`is`] is a constant `false` and the compiler removes every
//! planted branch. With it, bugs are chosen at run time, for the whole process: the simulator runs
//! one process per seed.
//!
//! Invariant: no bug is planted unless [`plant`] was called.

/// A mistake behind a switch, which the simulator must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum PlantedBug {
    /// The log reports an append as durable before its sync has ended.
    AckBeforeSync,
    /// An open is given to another node before there is a proof that its old node has stopped.
    ReclaimBeforeFence,
    /// The node lease is checked when an operation is queued, not when it reaches the storage.
    LeaseCheckedAtEnqueue,
    /// A grant that limits other opens is answered before the other nodes have drained.
    NoGrantBarrier,
    /// A replayed create is not recognised by its CreateGuid.
    NoCreateGuidDedupe,
    /// Expiry of a disconnected open does not check the open's generation.
    ScavengerWithoutGeneration,
    /// The state machine iterates a hash map while it applies.
    MapOrderInApply,
    /// A reply leaves although the node lease ended while the operation ran.
    ReplyAfterLeaseEnd,
    /// A restarted leader goes on leading in its old term, as Raft libraries do by default.
    EnableLeaderRestore,
    /// The success of a site's fence command counts while the node's lease still lets the node answer.
    ProofBeforeLeaseEnd,
    /// A restarted process proves the end of its earlier incarnation, although the storage may still carry out old
    /// operations.
    RejoinBeforeFence,
    /// A proof about one volume counts for every volume that a node served.
    ProofForAnotherVolume,
    /// A vote counts as saved before its sync has ended.
    VoteNotSynced,
    /// A failed sync is repeated, and its data counts as stable when the repetition succeeds.
    FailedSyncRetried,
    /// Recovery cuts the log off at its first bad record, even if durable records follow.
    TornTailAnywhere,
    /// A node whose data directory was created anew takes part again under its old id.
    WipedNodeRejoins,
    /// A snapshot leaves out which CREATE made an open.
    SnapshotWithoutCreateGuids,
    /// A snapshot leaves out lease breaks that are under way.
    SnapshotWithoutBreaks,
    /// After a snapshot was installed, new ids follow the highest id of its opens, so that ids are reused.
    OpenIdsUsedAgain,
    /// A session ends in the log while its operations are still on their way to the storage.
    NoDrainAtRelease,
    /// The timer of a break's acknowledgement runs on while the client is disconnected.
    BreakTimerRunsOn,
    /// A break whose client is disconnected counts as done, even if its open is persistent.
    AbsentBreakEnds,
    /// A write breaks no leases that clients have through other nodes.
    ForeignWritesBreakNothing,
    /// An open comes back without its byte-range locks.
    LocksLostAtReclaim,
    /// An open comes back without its LockSequenceArray.
    LockSequencesLost,
    /// The epoch of a lease begins anew when its open is reclaimed.
    EpochPerNode,
    /// A deletion is answered before it is carried out, and removes whatever file has the name by then.
    DeletionByPath,
    /// Storage steps that a failed node had begun are never finished.
    BegunStepsDie,
    /// The share mode of an open counts only while its client is connected.
    AbsentOpensShareAll,
    /// An open is reattached to any client that asks for it.
    AnybodyReclaims,
    /// What an application left open at another client is closed without asking the node that serves it.
    ApplicationClosedUnasked,
    /// Clients that cache the listing of a directory are not notified of changes.
    ListingChangesBreakNothing,
    /// A client that watches a directory is not notified that it missed changes while its open moved.
    WatchMovesSilently,
    /// An incarnation that is being fenced gets node leases.
    HeardWhileCutOff,
    /// The result of one read from a socket is treated as a whole frame.
    FramePerRead,
    /// The response to an append also counts for appends that were sent after it.
    OldAnswersForNew,
    /// Commands of a new version of the state machine are proposed before every node supports it.
    NewCommandsAtOnce,
    /// A virtual machine trusts its clock, which stood still while the host paused the machine.
    PausesUnseen,
    /// A CREATE under a breaking lease returns the epoch of the break before the client has acknowledged the break.
    EpochBeforeAcknowledgement,
    /// A deletion applies to the file instead of the name, so that another of its names is removed.
    DeletionByFile,
    /// An open does not wait until another client has given up its WRITE lease, and with it what only that client's
    /// cache has.
    WriteLeaseNotAwaited,
    /// A node confirms a grant barrier before it has applied the log up to the grant.
    BarrierBeforeApplied,
    /// The leader does not wait until it has applied the entries that a read index covers.
    ReadIndexNotAwaited,
    /// A directory is delegated although another node uses it.
    DelegatedWhileUsed,
    /// The delegated state of a file is recorded in the log without its byte-range locks.
    RecordedWithoutLocks,
    /// The holder of a delegation goes on deciding about a file while its state is being recorded in the log.
    DecidedWhileRecorded,
    /// A node lease counts from the leader's reply, not from the request.
    LeaseFromReply,
    /// Where time alone fences, opens are taken over as soon as the node lease is over, although operations may be
    /// under way.
    TimedTakeoverAtOnce,
    /// A new segment of the log gets its name before its beginning is durable.
    SegmentNamedBeforeSync,
    /// A segment of the log is removed before the log durably begins behind it.
    SegmentRemovedBeforePurge,
    /// A refused command is carried out if it is submitted once more.
    RefusalForgotten,
    /// A lease break is recorded as sent before it is sent.
    BreakRecordedBeforeSent,
    /// A logon does not end the previous session of its client if the node has not yet applied its beginning.
    PreviousSessionOverlooked,
    /// A node confirms that it has sent a lease break before it has applied the entry that broke the lease.
    BreakToldBeforeApplied,
    /// A leader's own node lease is as long as those of other nodes, although the next leader expects a shorter one.
    LeaderLeaseWhole,
    /// Watches are not notified that a snapshot has taken the place of changes.
    SnapshotHidesChanges,
    /// If the command for one volume fails, a node counts as not being fenced, although the command for another one is
    /// under way.
    FailedFenceForgetsOthers,
    /// A new segment of the log does not begin with the last vote, which is lost with the older segments.
    NewSegmentWithoutVote,
    /// The record that a lease break was sent also counts for the next break of that lease.
    OldBreakSentCounts,
    /// A lease ends with the first of its opens that is closed, not with the last.
    LeaseEndsWithAnyClose,
    /// Clients are notified of a new name in a directory before the file exists, and not again when it does.
    ListingBrokenAtBegin,
    /// A deleted file is lost if the recycle bin has one of the same name.
    RecycleBinKeepsOneVersion,
    /// The snapshot of a shadow copy set counts as unused between its commit and its exposure.
    CommittedSnapshotUnused,
    /// A deletion is answered before it is stable on the storage.
    RemovalNotSynced,
    /// A request that its client cancels is answered as cancelled, although it may have been granted just before.
    CancelAnsweredAtOnce,
    /// The gate is not checked again after a file descriptor was opened, which takes time.
    GateNotAskedAfterOpening,
    /// The intent marker, which shows which CREATE made a file, is removed before the log has the open.
    MarkRemovedBeforeGrant,
    /// A deletion waits for the clients that cache the listing before it is carried out, and not after that.
    ListingToldBeforeDeletion,
    /// A request that waits for a name again, because another one got it first, is not woken any more.
    WaitForNameForgotten,
    /// A file that is renamed while it is marked for deletion stays.
    DeletionNotMoved,
    /// An open of a renamed file can be reclaimed by its old name only once.
    OldNameForgotten,
    /// A lease break does not wait for the response that grants the lease.
    LeaseBreaksBeforeGrant,
    /// A request for changes that arrives while its directory is being closed is never answered.
    WatchOutlivesOpen,
    /// A file stays in the delegated state although one of the node's requests for it waits in the log.
    WaitingRequestUnpinned,
    /// The holder of a delegation changes the directory without the log, although another client caches its listing.
    ListingChangedAlone,
    /// The recorded position of a listing is behind a response that may get lost.
    ListingPositionAhead,
    /// After the loss of a channel, only the first repeated request waits for those that are still under way.
    OneRepeatChecked,
    /// A grant does not wait for nodes that are suspected and not fenced yet.
    GrantSkipsSuspected,
    /// A deletion or rename counts as failed if the storage does not report its result.
    UnansweredStepFails,
    /// A node leaves the cluster although some of its operations are still on their way to the storage.
    LeavesUndrained,
    /// A transient open is allowed by a replica that may lag behind the log.
    TransientOpenOnOldState,
    /// A transient open is allowed in a directory that is delegated to another node.
    TransientOpenIgnoresHolder,
    /// The holder of a delegation grants a persistent open before the log has it.
    PersistentDecidedAlone,
    /// A directory stays delegated to an incarnation that was fenced.
    DelegationOutlivesFence,
    /// A file with a hard link in another directory is decided under a delegation.
    SecondNameUnnoticed,
    /// A delegated directory is returned while a storage step is under way in it.
    ReturnedDuringStep,
    /// A node opens a file under a delegation while the log renames a directory above the file.
    OpenedAloneBeneathRename,
    /// A CLOSE is answered before the end of its deletion is in the log, although clients cache the directory.
    DeletionEndsLaterEverywhere,
    /// A byte-range lock breaks no leases, so that other clients go on reading the range from their caches.
    LockBreaksNoLease,
    /// Only writes are checked against the byte-range locks of other opens.
    ReadsIgnoreLocks,
    /// An open moves to another node although what was written through it is not stable.
    ReleasedUnsynced,
    /// A write does not wait for a lease break that a suspected node has to send, although that node may come back.
    BreakSkipsSuspected,
    /// A reader uses a read index that was requested before it came.
    ReadIndexReused,
    /// A file moves from the delegated state into the log while a storage step changes it.
    RecordedDuringStep,
    /// A write waits for the leases that it has broken itself, and not for those that were granted and broken since.
    LaterBreaksOverlooked,
    /// A node that waits for its storage does not answer other nodes, although fencing it would not help.
    SilentDuringStall,
    /// A fenced host does not ask for its storage again.
    FenceIsPermanent,
    /// A node submits a command about a file that another node has claimed.
    ClaimNotRecalled,
    /// A node agrees to the claim of a file that it has open outside the log.
    OpenFileClaimed,
    /// A create or rename is carried out although a name on its path has changed since its lookup.
    OutdatedLookupAccepted,
    /// The floating addresses of a fenced node move at once, although its process may still run.
    AddressMovesAtOnce,
    /// A directory is deleted although a create has begun in it since it was found empty.
    OutdatedEmptinessAccepted,
    /// A CLOSE does not wait for the requests that are under way on its open.
    CloseOvertakesRequests,
}

impl PlantedBug {
    /// All bugs, in the order of declaration.
    pub const ALL: [PlantedBug; 103] = [
        PlantedBug::AckBeforeSync,
        PlantedBug::ReclaimBeforeFence,
        PlantedBug::LeaseCheckedAtEnqueue,
        PlantedBug::NoGrantBarrier,
        PlantedBug::NoCreateGuidDedupe,
        PlantedBug::ScavengerWithoutGeneration,
        PlantedBug::MapOrderInApply,
        PlantedBug::ReplyAfterLeaseEnd,
        PlantedBug::EnableLeaderRestore,
        PlantedBug::ProofBeforeLeaseEnd,
        PlantedBug::RejoinBeforeFence,
        PlantedBug::ProofForAnotherVolume,
        PlantedBug::VoteNotSynced,
        PlantedBug::FailedSyncRetried,
        PlantedBug::TornTailAnywhere,
        PlantedBug::WipedNodeRejoins,
        PlantedBug::SnapshotWithoutCreateGuids,
        PlantedBug::SnapshotWithoutBreaks,
        PlantedBug::OpenIdsUsedAgain,
        PlantedBug::NoDrainAtRelease,
        PlantedBug::BreakTimerRunsOn,
        PlantedBug::AbsentBreakEnds,
        PlantedBug::ForeignWritesBreakNothing,
        PlantedBug::LocksLostAtReclaim,
        PlantedBug::LockSequencesLost,
        PlantedBug::EpochPerNode,
        PlantedBug::DeletionByPath,
        PlantedBug::BegunStepsDie,
        PlantedBug::AbsentOpensShareAll,
        PlantedBug::AnybodyReclaims,
        PlantedBug::ApplicationClosedUnasked,
        PlantedBug::ListingChangesBreakNothing,
        PlantedBug::WatchMovesSilently,
        PlantedBug::HeardWhileCutOff,
        PlantedBug::FramePerRead,
        PlantedBug::OldAnswersForNew,
        PlantedBug::NewCommandsAtOnce,
        PlantedBug::PausesUnseen,
        PlantedBug::EpochBeforeAcknowledgement,
        PlantedBug::DeletionByFile,
        PlantedBug::WriteLeaseNotAwaited,
        PlantedBug::BarrierBeforeApplied,
        PlantedBug::ReadIndexNotAwaited,
        PlantedBug::DelegatedWhileUsed,
        PlantedBug::RecordedWithoutLocks,
        PlantedBug::DecidedWhileRecorded,
        PlantedBug::LeaseFromReply,
        PlantedBug::TimedTakeoverAtOnce,
        PlantedBug::SegmentNamedBeforeSync,
        PlantedBug::SegmentRemovedBeforePurge,
        PlantedBug::RefusalForgotten,
        PlantedBug::BreakRecordedBeforeSent,
        PlantedBug::PreviousSessionOverlooked,
        PlantedBug::BreakToldBeforeApplied,
        PlantedBug::LeaderLeaseWhole,
        PlantedBug::SnapshotHidesChanges,
        PlantedBug::FailedFenceForgetsOthers,
        PlantedBug::NewSegmentWithoutVote,
        PlantedBug::OldBreakSentCounts,
        PlantedBug::LeaseEndsWithAnyClose,
        PlantedBug::ListingBrokenAtBegin,
        PlantedBug::RecycleBinKeepsOneVersion,
        PlantedBug::CommittedSnapshotUnused,
        PlantedBug::RemovalNotSynced,
        PlantedBug::CancelAnsweredAtOnce,
        PlantedBug::GateNotAskedAfterOpening,
        PlantedBug::MarkRemovedBeforeGrant,
        PlantedBug::ListingToldBeforeDeletion,
        PlantedBug::WaitForNameForgotten,
        PlantedBug::DeletionNotMoved,
        PlantedBug::OldNameForgotten,
        PlantedBug::LeaseBreaksBeforeGrant,
        PlantedBug::WatchOutlivesOpen,
        PlantedBug::WaitingRequestUnpinned,
        PlantedBug::ListingChangedAlone,
        PlantedBug::ListingPositionAhead,
        PlantedBug::OneRepeatChecked,
        PlantedBug::GrantSkipsSuspected,
        PlantedBug::UnansweredStepFails,
        PlantedBug::LeavesUndrained,
        PlantedBug::TransientOpenOnOldState,
        PlantedBug::TransientOpenIgnoresHolder,
        PlantedBug::PersistentDecidedAlone,
        PlantedBug::DelegationOutlivesFence,
        PlantedBug::SecondNameUnnoticed,
        PlantedBug::ReturnedDuringStep,
        PlantedBug::OpenedAloneBeneathRename,
        PlantedBug::DeletionEndsLaterEverywhere,
        PlantedBug::LockBreaksNoLease,
        PlantedBug::ReadsIgnoreLocks,
        PlantedBug::ReleasedUnsynced,
        PlantedBug::BreakSkipsSuspected,
        PlantedBug::ReadIndexReused,
        PlantedBug::RecordedDuringStep,
        PlantedBug::LaterBreaksOverlooked,
        PlantedBug::SilentDuringStall,
        PlantedBug::FenceIsPermanent,
        PlantedBug::ClaimNotRecalled,
        PlantedBug::OpenFileClaimed,
        PlantedBug::OutdatedLookupAccepted,
        PlantedBug::AddressMovesAtOnce,
        PlantedBug::OutdatedEmptinessAccepted,
        PlantedBug::CloseOvertakesRequests,
    ];

    /// The name used on the simulator's command line.
    #[expect(clippy::too_many_lines, reason = "one match over the planted bugs")]
    pub fn name(self) -> &'static str {
        match self {
            PlantedBug::AckBeforeSync => "ack-before-sync",
            PlantedBug::ReclaimBeforeFence => "reclaim-before-fence",
            PlantedBug::LeaseCheckedAtEnqueue => "lease-checked-at-enqueue",
            PlantedBug::NoGrantBarrier => "no-grant-barrier",
            PlantedBug::NoCreateGuidDedupe => "no-create-guid-dedupe",
            PlantedBug::ScavengerWithoutGeneration => "scavenger-without-generation",
            PlantedBug::MapOrderInApply => "map-order-in-apply",
            PlantedBug::ReplyAfterLeaseEnd => "reply-after-lease-end",
            PlantedBug::EnableLeaderRestore => "enable-leader-restore",
            PlantedBug::ProofBeforeLeaseEnd => "proof-before-lease-end",
            PlantedBug::RejoinBeforeFence => "rejoin-before-fence",
            PlantedBug::ProofForAnotherVolume => "proof-for-another-volume",
            PlantedBug::VoteNotSynced => "vote-not-synced",
            PlantedBug::FailedSyncRetried => "failed-sync-retried",
            PlantedBug::TornTailAnywhere => "torn-tail-anywhere",
            PlantedBug::WipedNodeRejoins => "wiped-node-rejoins",
            PlantedBug::SnapshotWithoutCreateGuids => "snapshot-without-create-guids",
            PlantedBug::SnapshotWithoutBreaks => "snapshot-without-breaks",
            PlantedBug::OpenIdsUsedAgain => "open-ids-used-again",
            PlantedBug::NoDrainAtRelease => "no-drain-at-release",
            PlantedBug::BreakTimerRunsOn => "break-timer-runs-on",
            PlantedBug::AbsentBreakEnds => "absent-break-ends",
            PlantedBug::ForeignWritesBreakNothing => "foreign-writes-break-nothing",
            PlantedBug::LocksLostAtReclaim => "locks-lost-at-reclaim",
            PlantedBug::LockSequencesLost => "lock-sequences-lost",
            PlantedBug::EpochPerNode => "epoch-per-node",
            PlantedBug::DeletionByPath => "deletion-by-path",
            PlantedBug::BegunStepsDie => "begun-steps-die",
            PlantedBug::AbsentOpensShareAll => "absent-opens-share-all",
            PlantedBug::AnybodyReclaims => "anybody-reclaims",
            PlantedBug::ApplicationClosedUnasked => "application-closed-unasked",
            PlantedBug::ListingChangesBreakNothing => "listing-changes-break-nothing",
            PlantedBug::WatchMovesSilently => "watch-moves-silently",
            PlantedBug::HeardWhileCutOff => "heard-while-cut-off",
            PlantedBug::FramePerRead => "frame-per-read",
            PlantedBug::OldAnswersForNew => "old-answers-for-new",
            PlantedBug::NewCommandsAtOnce => "new-commands-at-once",
            PlantedBug::PausesUnseen => "pauses-unseen",
            PlantedBug::EpochBeforeAcknowledgement => "epoch-before-acknowledgement",
            PlantedBug::DeletionByFile => "deletion-by-file",
            PlantedBug::WriteLeaseNotAwaited => "write-lease-not-awaited",
            PlantedBug::BarrierBeforeApplied => "barrier-before-applied",
            PlantedBug::ReadIndexNotAwaited => "read-index-not-awaited",
            PlantedBug::DelegatedWhileUsed => "delegated-while-used",
            PlantedBug::RecordedWithoutLocks => "recorded-without-locks",
            PlantedBug::DecidedWhileRecorded => "decided-while-recorded",
            PlantedBug::LeaseFromReply => "lease-from-reply",
            PlantedBug::TimedTakeoverAtOnce => "timed-takeover-at-once",
            PlantedBug::SegmentNamedBeforeSync => "segment-named-before-sync",
            PlantedBug::SegmentRemovedBeforePurge => "segment-removed-before-purge",
            PlantedBug::RefusalForgotten => "refusal-forgotten",
            PlantedBug::BreakRecordedBeforeSent => "break-recorded-before-sent",
            PlantedBug::PreviousSessionOverlooked => "previous-session-overlooked",
            PlantedBug::BreakToldBeforeApplied => "break-told-before-applied",
            PlantedBug::LeaderLeaseWhole => "leader-lease-whole",
            PlantedBug::SnapshotHidesChanges => "snapshot-hides-changes",
            PlantedBug::FailedFenceForgetsOthers => "failed-fence-forgets-others",
            PlantedBug::NewSegmentWithoutVote => "new-segment-without-vote",
            PlantedBug::OldBreakSentCounts => "old-break-sent-counts",
            PlantedBug::LeaseEndsWithAnyClose => "lease-ends-with-any-close",
            PlantedBug::ListingBrokenAtBegin => "listing-broken-at-begin",
            PlantedBug::RecycleBinKeepsOneVersion => "recycle-bin-keeps-one-version",
            PlantedBug::CommittedSnapshotUnused => "committed-snapshot-unused",
            PlantedBug::RemovalNotSynced => "removal-not-synced",
            PlantedBug::CancelAnsweredAtOnce => "cancel-answered-at-once",
            PlantedBug::GateNotAskedAfterOpening => "gate-not-asked-after-opening",
            PlantedBug::MarkRemovedBeforeGrant => "mark-removed-before-grant",
            PlantedBug::ListingToldBeforeDeletion => "listing-told-before-deletion",
            PlantedBug::WaitForNameForgotten => "wait-for-name-forgotten",
            PlantedBug::DeletionNotMoved => "deletion-not-moved",
            PlantedBug::OldNameForgotten => "old-name-forgotten",
            PlantedBug::LeaseBreaksBeforeGrant => "lease-breaks-before-grant",
            PlantedBug::WatchOutlivesOpen => "watch-outlives-open",
            PlantedBug::WaitingRequestUnpinned => "waiting-request-unpinned",
            PlantedBug::ListingChangedAlone => "listing-changed-alone",
            PlantedBug::ListingPositionAhead => "listing-position-ahead",
            PlantedBug::OneRepeatChecked => "one-repeat-checked",
            PlantedBug::GrantSkipsSuspected => "grant-skips-suspected",
            PlantedBug::UnansweredStepFails => "unanswered-step-fails",
            PlantedBug::LeavesUndrained => "leaves-undrained",
            PlantedBug::TransientOpenOnOldState => "transient-open-on-old-state",
            PlantedBug::TransientOpenIgnoresHolder => "transient-open-ignores-holder",
            PlantedBug::PersistentDecidedAlone => "persistent-decided-alone",
            PlantedBug::DelegationOutlivesFence => "delegation-outlives-fence",
            PlantedBug::SecondNameUnnoticed => "second-name-unnoticed",
            PlantedBug::ReturnedDuringStep => "returned-during-step",
            PlantedBug::OpenedAloneBeneathRename => "opened-alone-beneath-rename",
            PlantedBug::DeletionEndsLaterEverywhere => "deletion-ends-later-everywhere",
            PlantedBug::LockBreaksNoLease => "lock-breaks-no-lease",
            PlantedBug::ReadsIgnoreLocks => "reads-ignore-locks",
            PlantedBug::ReleasedUnsynced => "released-unsynced",
            PlantedBug::BreakSkipsSuspected => "break-skips-suspected",
            PlantedBug::ReadIndexReused => "read-index-reused",
            PlantedBug::RecordedDuringStep => "recorded-during-step",
            PlantedBug::LaterBreaksOverlooked => "later-breaks-overlooked",
            PlantedBug::SilentDuringStall => "silent-during-stall",
            PlantedBug::FenceIsPermanent => "fence-is-permanent",
            PlantedBug::ClaimNotRecalled => "claim-not-recalled",
            PlantedBug::OpenFileClaimed => "open-file-claimed",
            PlantedBug::OutdatedLookupAccepted => "outdated-lookup-accepted",
            PlantedBug::OutdatedEmptinessAccepted => "outdated-emptiness-accepted",
            PlantedBug::CloseOvertakesRequests => "close-overtakes-requests",
            PlantedBug::AddressMovesAtOnce => "address-moves-at-once",
        }
    }

    /// The bug with that [`name`](Self::name).
    pub fn from_name(name: &str) -> Option<PlantedBug> {
        Self::ALL.into_iter().find(|bug| bug.name() == name)
    }
}

/// Whether `bug` is planted in this process.
#[cfg(not(feature = "planted"))]
#[inline(always)]
pub const fn is(_bug: PlantedBug) -> bool {
    false
}

#[cfg(feature = "planted")]
mod chosen {
    use super::PlantedBug;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// One bit per bug, at the position of its discriminant.
    static CHOSEN: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

    /// Whether `bug` is planted in this process.
    pub fn is(bug: PlantedBug) -> bool {
        CHOSEN[bug as usize / 64].load(Ordering::Relaxed) & (1 << (bug as u8 % 64)) != 0
    }

    /// Plants `bug` in this process, from now on.
    pub fn plant(bug: PlantedBug) {
        CHOSEN[bug as usize / 64].fetch_or(1 << (bug as u8 % 64), Ordering::Relaxed);
    }

    /// Removes all planted bugs.
    pub fn clear() {
        CHOSEN.iter().for_each(|chosen| chosen.store(0, Ordering::Relaxed));
    }
}

#[cfg(feature = "planted")]
pub use chosen::{clear, is, plant};

#[cfg(test)]
mod tests {
    use super::PlantedBug;

    #[test]
    fn planted_bugs_are_found_by_name() {
        for bug in PlantedBug::ALL {
            assert_eq!(PlantedBug::from_name(bug.name()), Some(bug));
        }
    }

    #[test]
    fn nothing_is_planted_by_default() {
        for bug in PlantedBug::ALL {
            assert!(!super::is(bug));
        }
    }
}

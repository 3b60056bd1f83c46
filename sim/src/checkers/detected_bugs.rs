//! The planted bugs that each checker detects. They show that a checker works in real runs, not only in its unit
//! test.
//!
//! If a bug violates several properties, the checker that runs first reports it.

use holdfast_overlay::PlantedBug as Bug;

/// Names of the checkers, and the bugs that each of them reports.
pub const DETECTED_BUGS: &[(&str, &[Bug])] = &[
    // Committed entries and votes.
    (
        "replicas agree",
        &[
            Bug::MapOrderInApply,
            Bug::SnapshotWithoutCreateGuids,
            Bug::SnapshotWithoutBreaks,
            Bug::OpenIdsUsedAgain,
            Bug::BegunStepsDie,
            Bug::AbsentOpensShareAll,
            Bug::DelegatedWhileUsed,
            Bug::DelegationOutlivesFence,
            Bug::LeaseEndsWithAnyClose,
            Bug::WaitForNameForgotten,
            Bug::RecordedDuringStep,
        ],
    ),
    (
        "kept logs",
        &[
            Bug::AckBeforeSync,
            Bug::VoteNotSynced,
            Bug::FailedSyncRetried,
            Bug::TornTailAnywhere,
            Bug::WipedNodeRejoins,
            Bug::SegmentNamedBeforeSync,
            Bug::SegmentRemovedBeforePurge,
        ],
    ),
    ("readable log", &[Bug::NewCommandsAtOnce]),
    // Which node may use the storage, and which one may respond.
    ("takeover", &[Bug::ReclaimBeforeFence]),
    ("single issuer", &[Bug::ReclaimBeforeFence]),
    ("ended silence", &[Bug::NoDrainAtRelease, Bug::ApplicationClosedUnasked]),
    (
        "fenced silence",
        &[
            Bug::ProofBeforeLeaseEnd,
            Bug::ProofForAnotherVolume,
            Bug::RejoinBeforeFence,
            Bug::HeardWhileCutOff,
            Bug::PausesUnseen,
            Bug::LeaseFromReply,
            Bug::TimedTakeoverAtOnce,
            Bug::FailedFenceForgetsOthers,
            Bug::LeavesUndrained,
        ],
    ),
    ("lease discipline", &[Bug::LeaseCheckedAtEnqueue, Bug::GateNotAskedAfterOpening]),
    ("reply discipline", &[Bug::ReplyAfterLeaseEnd]),
    // Guarantees to clients.
    (
        "registers",
        &[
            Bug::NoGrantBarrier,
            Bug::BreakSkipsSuspected,
            Bug::LaterBreaksOverlooked,
            Bug::ForeignWritesBreakNothing,
        ],
    ),
    ("kept back", &[Bug::WriteLeaseNotAwaited]),
    (
        "caches",
        &[
            Bug::BarrierBeforeApplied,
            Bug::BreakRecordedBeforeSent,
            Bug::BreakToldBeforeApplied,
            Bug::OldBreakSentCounts,
            Bug::DecidedWhileRecorded,
        ],
    ),
    ("handles", &[Bug::ScavengerWithoutGeneration]),
    (
        "create once",
        &[Bug::NoCreateGuidDedupe, Bug::MarkRemovedBeforeGrant, Bug::StepGivenToStandby],
    ),
    ("conflicts", &[Bug::ReadIndexNotAwaited, Bug::CancelAnsweredAtOnce, Bug::SilentDuringStall]),
    (
        "locks",
        &[
            Bug::LocksLostAtReclaim,
            Bug::RecordedWithoutLocks,
            Bug::LockBreaksNoLease,
            Bug::ReadsIgnoreLocks,
            Bug::GrantSkipsSuspected,
        ],
    ),
    ("breaks", &[Bug::BreakTimerRunsOn, Bug::AbsentBreakEnds]),
    ("epochs", &[Bug::EpochPerNode]),
    ("right owner", &[Bug::AnybodyReclaims]),
    ("submits", &[Bug::RefusalForgotten]),
    ("sole holders", &[Bug::AbsentOpensShareAll]),
    (
        "listings",
        &[
            Bug::DeletionByPath,
            Bug::DeletionByFile,
            Bug::ListingChangesBreakNothing,
            Bug::RemovalNotSynced,
            Bug::ListingToldBeforeDeletion,
            Bug::DeletionEndsLaterEverywhere,
        ],
    ),
    ("recorded steps", &[Bug::UnansweredStepFails]),
    ("recorded first", &[Bug::PersistentDecidedAlone]),
    ("stable moves", &[Bug::ReleasedUnsynced]),
    ("watches", &[Bug::WatchMovesSilently, Bug::SnapshotHidesChanges]),
    (
        "honest answers",
        &[
            Bug::LockSequencesLost,
            Bug::OldNameForgotten,
            Bug::WatchOutlivesOpen,
            Bug::WaitingRequestUnpinned,
            Bug::ListingChangedAlone,
            Bug::ListingPositionAhead,
            Bug::OneRepeatChecked,
            Bug::TransientOpenOnOldState,
            Bug::ReadIndexReused,
            Bug::TransientOpenIgnoresHolder,
            Bug::SecondNameUnnoticed,
            Bug::OpenedAloneBeneathRename,
        ],
    ),
    ("progress", &[Bug::FramePerRead, Bug::NewSegmentWithoutVote, Bug::FenceIsPermanent]),
    (
        "model",
        &[
            Bug::RecycleBinKeepsOneVersion,
            Bug::ClaimNotRecalled,
            Bug::OpenFileClaimed,
            Bug::OutdatedLookupAccepted,
            Bug::OutdatedEmptinessAccepted,
            Bug::CloseOvertakesRequests,
            Bug::CloseAnsweredByTimeout,
            Bug::ExemptionOutlastsStreams,
            Bug::TimeSetDuringWrite,
            Bug::NameGuardIgnored,
            Bug::FileGuardIgnored,
            Bug::EntriesGuardIgnored,
            Bug::TreeGuardIgnored,
            Bug::CloseIgnoresGuards,
            Bug::FullDirectoryMarked,
            Bug::TakenNameAccepted,
            Bug::RefusalBeforeBarrier,
            Bug::ReplacedNameMissing,
            Bug::NestedRootUnrecorded,
            Bug::PathNeverReserved,
            Bug::ReturnedDuringStep,
            Bug::EpochBeforeAcknowledgement,
            Bug::ListingBrokenAtBegin,
            Bug::PreviousSessionOverlooked,
            Bug::LeaseBreaksBeforeGrant,
            Bug::StopCutsRunningRequests,
            Bug::OldFileIdOfAnyClient,
            Bug::HolderLossSparesLeases,
            Bug::NamesOutliveHolder,
            Bug::UngrantedLeaseCounts,
            Bug::ReclaimLacksDurableResponse,
            Bug::OldFileIdRefused,
            Bug::MacRepetitionRefused,
            Bug::BreakGrantsCredit,
            Bug::MacAdmittedWithoutQuorum,
            Bug::MacAdmittedBeforeFence,
            Bug::StopCutsMacReconnect,
            Bug::SkippedIdEndsCredits,
            Bug::NoncesBeginAgain,
            Bug::HandoverRolledBack,
            Bug::MovedOpenReattached,
            Bug::MovedIdUsedAgain,
        ],
    ),
    ("backups", &[Bug::CommittedSnapshotUnused]),
    ("addresses", &[Bug::AddressMovesAtOnce]),
    (
        "moving volumes",
        &[
            Bug::OutdatedCopyGranted,
            Bug::FormerOwnerConfirmed,
            Bug::LateSyncReportCounts,
            Bug::GenerationNotCompared,
            Bug::GenerationOnlyAtMounts,
        ],
    ),
];

/// Bugs that need more of DRBD than the simulation has. The search in `sim/enumeration` must find them.
pub const FOUND_BY_SEARCH: &[Bug] = &[
    Bug::GranteeOutdatesPeer,
    Bug::FailedDiskStaysCurrent,
    Bug::UnconfirmedCopyGranted,
    Bug::ProgressNotCompared,
    Bug::NewHostTrusted,
    Bug::LastReportedDiskTrusted,
];

/// Checkers that report violations only in their unit tests, because every bug that would violate their property
/// violates another one first.
pub const UNIT_TESTED_ONLY: &[&str] =
    &["log time", "fresh ids", "logons", "stalls", "slow storage"];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::CheckerSet;
    use super::super::shortcut_bugs::SHORTCUT_BUGS;
    use super::*;

    #[test]
    fn every_checker_detects_a_planted_bug() {
        let listed: BTreeSet<&str> = DETECTED_BUGS
            .iter()
            .map(|(name, _)| *name)
            .chain(UNIT_TESTED_ONLY.iter().copied())
            .collect();
        assert_eq!(CheckerSet::all().names().collect::<BTreeSet<_>>(), listed);
        let of_checkers = DETECTED_BUGS.iter().flat_map(|(_, bugs)| *bugs);
        let of_shortcuts = SHORTCUT_BUGS.iter().flat_map(|(_, bugs)| *bugs);
        let detected: BTreeSet<Bug> =
            of_checkers.chain(of_shortcuts).chain(FOUND_BY_SEARCH).copied().collect();
        assert_eq!(detected, BTreeSet::from(Bug::ALL));
    }
}

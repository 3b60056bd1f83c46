//! The planted bugs that switch off a condition of a shortcut. They have no recorded seed: the plans of their shortcut find
//! them within the seeds of an ordinary sweep.

use holdfast_cluster::planted::PlantedBug as Bug;

use crate::plan::Shortcut;

pub const SHORTCUT_BUGS: &[(Shortcut, &[Bug])] = &[
    (
        Shortcut::Claims,
        &[
            Bug::PassedClaimKept,
            Bug::RecalledClaimKept,
            Bug::RecalledAttemptGranted,
            Bug::RecalledFileNotRecorded,
            Bug::ClaimsCross,
            Bug::SubmittedFileClaimed,
            Bug::UnsettledFileClaimed,
            Bug::EarlyClaimForgotten,
            Bug::ClaimUsedDuringReturn,
            Bug::ClaimSkipsSuspected,
            Bug::ClaimBeforeApplied,
            Bug::ClaimThroughOtherPath,
            Bug::ClaimDeletesOnClose,
            Bug::ClaimChangesDirectory,
            Bug::ClaimHidesLoggedOpens,
            Bug::ClaimedOplockOverlooked,
            Bug::LateJoinerIgnoresClaims,
            Bug::DelegatedWhileShared,
            Bug::SharedWhileDelegated,
            Bug::SharedWhileMovable,
        ],
    ),
    (
        Shortcut::StagedCreates,
        &[
            Bug::StagedDespiteWaiters,
            Bug::StagedDespiteForeignOpen,
            Bug::StagedDespiteLease,
            Bug::StagedDespiteTreeWatch,
            Bug::StagedStream,
            Bug::StagedDirectory,
            Bug::StagedReplay,
            Bug::StagedDespiteLocalWatch,
            Bug::StagedSyncIgnored,
            Bug::WithdrawnCreateDeletes,
        ],
    ),
    (
        Shortcut::DeferredEnds,
        &[
            Bug::EndDeferredWithoutDelegation,
            Bug::EndDeferredInOpenDirectory,
            Bug::EndDeferredBesideOpen,
            Bug::EndDeferredForOpenFile,
            Bug::EndDeferredForDirectory,
            Bug::CarriedEndsWakeNobody,
            Bug::ReturnOvertakesEnd,
            Bug::WatchReportsEarlierStep,
        ],
    ),
    (
        Shortcut::Takeovers,
        &[
            Bug::TakeoverOfSharedFile,
            Bug::TakeoverDuringStep,
            Bug::TakeoverBeneathRename,
            Bug::TakeoverDuringBreak,
            Bug::TakeoverKeepsLostLease,
            Bug::TakeoverOfDurableOpen,
            Bug::TakeoverByOtherClient,
            Bug::TakeoverNearExpiry,
            Bug::TakeoverOfDirectory,
            Bug::TakeoverInForeignDirectory,
            Bug::TakeoverByInvalidReconnect,
            Bug::TakeoverAcrossUsers,
            Bug::ProvisionalGrantUnchecked,
            Bug::ProvisionalGrantToAnySession,
            Bug::OpenIgnoresTakeover,
            Bug::RenameIgnoresTakeover,
            Bug::ReconnectIgnoresTakeover,
            Bug::TakeoverEndWakesNobody,
            Bug::ContendedTakeoverLasts,
            Bug::SessionEndsDuringTakeover,
        ],
    ),
    (
        Shortcut::EarlyElections,
        &[
            Bug::RefusalStartsNoElection,
            Bug::LiveLeaderGivenUp,
            Bug::FollowersStandTogether,
            Bug::CandidacyOutlastsVote,
            Bug::SplitVoteAwaitsTimeout,
            Bug::RestartedLeaderSilent,
            Bug::ElectionWithoutPreVote,
            Bug::UnfitFollowerStands,
        ],
    ),
    (
        Shortcut::NodeLeases,
        &[
            Bug::LeaseWithoutQuorum,
            Bug::LeaseForLaggingNode,
            Bug::LeaseAfterFenceProposed,
            Bug::EarlierLeasesForgotten,
            Bug::OlderLeaderLeaseShort,
            Bug::FollowerLeaseForgotten,
            Bug::LeaseIgnoresDrift,
            Bug::ExitEndsTimedWait,
            Bug::RefusedFenceLiftsAll,
        ],
    ),
];

/// The shortcut whose plans find `bug`.
pub fn shortcut_of(bug: Bug) -> Option<Shortcut> {
    SHORTCUT_BUGS.iter().find(|(_, bugs)| bugs.contains(&bug)).map(|(shortcut, _)| *shortcut)
}

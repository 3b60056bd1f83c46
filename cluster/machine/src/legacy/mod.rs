//! Rules of earlier releases that later ones have replaced.
//!
//! Invariant: an entry does to the state what it did when it was written. An old rule therefore applies for as long as a version
//! before its replacement is active. No node serves before version 24, so the rules of those versions only replay logs.
//!
//! Today's rules hand over in two ways. A check that an old release lacked is skipped with [`ClusterState::has_legacy_rule`].
//! Anything else is a function of this module whose name begins with `legacy_`, and which does nothing in a state of today.

mod activation;
mod addresses;
mod delegations;
mod deletions;
mod name_waits;
mod reconnect_deadlines;
mod sole_current_copy;
mod step_waits;

use crate::state::ClusterState;
use crate::version::{RELEASE_0_2, RELEASE_0_3, RELEASE_0_4, RELEASE_0_5, RELEASE_0_6};

/// What the state machine did before a release.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LegacyRule {
    /// A deletion or rename concerns the file with all its names.
    DeletionByFile,
    /// An open of a renamed file is reclaimed only by its last two names.
    ReclaimByLastName,
    /// The acknowledgement of a break ends the replay of persistent opens, too.
    AcknowledgementUsesPersistentOpens,
    /// A deletion beneath a directory counts as an open file against its rename.
    DeletionBeneathRefusesRename,
    /// A create or rename beneath a directory counts as an open file against its rename.
    StepBeneathRefusesRename,
    /// A rename goes on if an open that it closes marks one of its names for deletion.
    RenameIgnoresLateDeletion,
    /// A rename or link to the open's own name succeeds while that name changes.
    OwnNameWithoutWait,
    /// A pending deletion is set or cancelled while a name of its file changes.
    DeletionMarkDuringRename,
    /// Names in a new directory are used before the open of its creator is granted.
    NamesIgnoreNewDirectory,
    /// A duty does not name the session of its request.
    DutyWithoutSession,
    /// Opens of a file and of its streams do not wait for the storage steps of each other.
    StreamsIgnoreStorageSteps,
    /// Overwriting a stream does not count as writing against opens of its file with DELETE access.
    StreamOverwriteIsNoWrite,
    /// The deletion of a name breaks the leases of streams that were opened by any name.
    StreamBreaksByFile,
    /// A delegation covers the tree beneath its directory.
    TreeDelegation,
    /// A rename that has waited can bring opens of other nodes into a delegated directory.
    DelegationAdmitsIncomingOpens,
    /// An open stays durable when its lease is withdrawn.
    DurabilityAfterWithdrawal,
    /// A disconnected durable open is closed for a conflicting open with the same lease.
    OwnLeaseClosesDurableOpen,
    /// Renames and deletions ignore the share mode of a resilient open whose lease they revoke.
    RevocationIgnoresShareModes,
    /// A replay does not find an open that has requested a lease and got none.
    ReplayNeedsLease,
    /// An application closes the opens that it has by any name of the file.
    AppInstanceByFile,
    /// The end of an outage is recorded in the deadline of each disconnected open.
    EagerTimeoutRestart,
    /// A floating address is removed although the host of its fenced holder may still have it.
    ImmediateAddressRemoval,
    /// One entry ends all sessions of a lost node.
    SessionsEndAtOnce,
    /// The storage clients in a join have no limits.
    UnlimitedStorageClients,
    /// Nothing beneath a directory moves or waits when the directory is renamed.
    NothingMovesWithDirectory,
    /// A create does not advance the version of its directory.
    CreatesAreNotCounted,
    /// The state does not record that a file has lost a name.
    LostNamesAreNotRecorded,
    /// Successive leases with one key cannot be told apart.
    LeasesWithoutInstance,
    /// The record of a file that the log already has is skipped, and the other files are recorded.
    CollidingFileIsSkipped,
    /// The epoch of a new lease advances even if no caching is granted.
    EpochWithoutCaching,
    /// There are no guards: each rule waits for some storage steps by itself, and no close waits.
    WaitsWithoutGuards,
    /// A lookup is accepted although a missing name was created since, or although it is older than the recorded changes. A
    /// reconnect that has waited is accepted although its open has moved into a delegation.
    PartialValidation,
    /// A deletion spares the directory lease of its client although it has waited for another client's open of a stream.
    ExemptionOutlastsStreams,
    /// No delegation is granted beneath a directory that the requesting node itself has open with DELETE access.
    DeleteAccessBlocksDelegation,
    /// The DNS name in a join has no limit.
    UnlimitedDnsName,
    /// There are no more exclusive delegations than shared ones.
    FewDelegations,
    /// The stream of a directory is opened although the directory is delegated.
    StreamsIgnoreDirectoryHolder,
    /// The rename of a plain file recalls a delegation with its key, and those beneath that key.
    FileRenameRecallsSubtree,
    /// The state does not record when a holder of a delegation was lost.
    HolderLossIsNotRecorded,
    /// The log names the node with the only current copy of a moving volume, and knows nothing of its data. One host that cannot
    /// mount the volume keeps all others from trying.
    SoleCurrentCopy,
    /// Any obstacle of a node that attaches or detaches a moving volume ends its grant.
    RevocationAtAnyObstacle,
    /// The floating address of a fenced holder waits until its host has certainly removed it.
    AddressAwaitsExpiry,
    /// Only the old holder of an address that moves on purpose knows the connections to reset.
    MoveForgetsConnections,
    /// Only the loss of a shared delegation breaks directory leases.
    HolderLossSparesLeases,
    /// Each change beneath the watch of a tree needs its own entry: other nodes hold no delegation there, and no create is staged.
    TreeWatchNeedsEntries,
    /// An open that has outlived its process can be reclaimed although no node has synced its writes.
    PageCacheIsTrusted,
    /// A reconnect must have the version of its lease, and no flag for persistence unless its open is persistent. One that only
    /// its CreateGuid identifies must repeat the name and the lease, too.
    ExactReconnect,
    /// The copy of a new host is connected as it is. Of two failed disks, the one that is reported last may be served alone.
    DoubtfulCopiesAreTrusted,
    /// Any snapshot of the current or the next interval satisfies a schedule, however long ago it was taken.
    AnySnapshotOfIntervalCounts,
}

impl LegacyRule {
    /// The first version without the rule.
    fn replaced_in(self) -> u32 {
        use LegacyRule::*;
        match self {
            DeletionByFile
            | ReclaimByLastName
            | AcknowledgementUsesPersistentOpens
            | DeletionBeneathRefusesRename => RELEASE_0_2,
            StepBeneathRefusesRename
            | RenameIgnoresLateDeletion
            | OwnNameWithoutWait
            | DeletionMarkDuringRename
            | NamesIgnoreNewDirectory
            | DutyWithoutSession
            | StreamsIgnoreStorageSteps
            | StreamOverwriteIsNoWrite
            | StreamBreaksByFile
            | TreeDelegation
            | DelegationAdmitsIncomingOpens
            | DurabilityAfterWithdrawal
            | OwnLeaseClosesDurableOpen
            | RevocationIgnoresShareModes
            | ReplayNeedsLease
            | AppInstanceByFile
            | EagerTimeoutRestart
            | ImmediateAddressRemoval
            | SessionsEndAtOnce
            | UnlimitedStorageClients
            | NothingMovesWithDirectory
            | CreatesAreNotCounted
            | LostNamesAreNotRecorded
            | LeasesWithoutInstance
            | CollidingFileIsSkipped => RELEASE_0_3,
            EpochWithoutCaching
            | WaitsWithoutGuards
            | PartialValidation
            | ExemptionOutlastsStreams
            | DeleteAccessBlocksDelegation
            | UnlimitedDnsName
            | FewDelegations
            | StreamsIgnoreDirectoryHolder
            | FileRenameRecallsSubtree
            | HolderLossIsNotRecorded => RELEASE_0_4,
            SoleCurrentCopy
            | RevocationAtAnyObstacle
            | AddressAwaitsExpiry
            | MoveForgetsConnections
            | HolderLossSparesLeases
            | TreeWatchNeedsEntries => RELEASE_0_5,
            PageCacheIsTrusted
            | ExactReconnect
            | DoubtfulCopiesAreTrusted
            | AnySnapshotOfIntervalCounts => RELEASE_0_6,
        }
    }
}

impl ClusterState {
    /// True while the active version has the old rule.
    pub(crate) fn has_legacy_rule(&self, rule: LegacyRule) -> bool {
        self.version() < rule.replaced_in()
    }
}

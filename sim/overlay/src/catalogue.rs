//! The names of the planted bugs, and what each one does wrong.

use serde::Deserialize;

macro_rules! planted_bugs {
    ($($(#[$description:meta])+ $variant:ident = $name:literal,)*) => {
        /// A mistake behind a switch, which the simulator must find.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
        pub enum PlantedBug {
            $($(#[$description])+ $variant,)*
        }

        impl PlantedBug {
            /// All bugs, in the order of declaration.
            pub const ALL: [PlantedBug; [$($name),*].len()] = [$(PlantedBug::$variant),*];

            /// The name used on the simulator's command line.
            pub fn name(self) -> &'static str {
                match self { $(PlantedBug::$variant => $name,)* }
            }
        }
    };
}

planted_bugs! {
    /// The log reports an append as durable before its sync has ended.
    AckBeforeSync = "ack-before-sync",
    /// An open is given to another node before there is a proof that its old node has stopped.
    ReclaimBeforeFence = "reclaim-before-fence",
    /// The node lease is checked when an operation is queued, not when it reaches the storage.
    LeaseCheckedAtEnqueue = "lease-checked-at-enqueue",
    /// A grant that limits other opens is answered before the other nodes have drained.
    NoGrantBarrier = "no-grant-barrier",
    /// A replayed create is not recognised by its CreateGuid.
    NoCreateGuidDedupe = "no-create-guid-dedupe",
    /// Expiry of a disconnected open does not check the open's generation.
    ScavengerWithoutGeneration = "scavenger-without-generation",
    /// The state machine iterates a hash map while it applies.
    MapOrderInApply = "map-order-in-apply",
    /// A reply leaves although the node lease ended while the operation ran.
    ReplyAfterLeaseEnd = "reply-after-lease-end",
    /// The success of a site's fence command counts while the node's lease still lets the node answer.
    ProofBeforeLeaseEnd = "proof-before-lease-end",
    /// A restarted process proves the end of its earlier incarnation, although the storage may still carry out old
    /// operations.
    RejoinBeforeFence = "rejoin-before-fence",
    /// A proof about one volume counts for every volume that a node served.
    ProofForAnotherVolume = "proof-for-another-volume",
    /// A vote counts as saved before its sync has ended.
    VoteNotSynced = "vote-not-synced",
    /// A failed sync is repeated, and its data counts as stable when the repetition succeeds.
    FailedSyncRetried = "failed-sync-retried",
    /// Recovery cuts the log off at its first bad record, even if durable records follow.
    TornTailAnywhere = "torn-tail-anywhere",
    /// A node whose data directory was created anew takes part again under its old id.
    WipedNodeRejoins = "wiped-node-rejoins",
    /// A snapshot leaves out which CREATE made an open.
    SnapshotWithoutCreateGuids = "snapshot-without-create-guids",
    /// A snapshot leaves out lease breaks that are under way.
    SnapshotWithoutBreaks = "snapshot-without-breaks",
    /// After a snapshot was installed, new ids follow the highest id of its opens, so that ids are reused.
    OpenIdsUsedAgain = "open-ids-used-again",
    /// A session ends in the log while its operations are still on their way to the storage.
    NoDrainAtRelease = "no-drain-at-release",
    /// The timer of a break's acknowledgement runs on while the client is disconnected.
    BreakTimerRunsOn = "break-timer-runs-on",
    /// A break whose client is disconnected counts as done, even if its open is persistent.
    AbsentBreakEnds = "absent-break-ends",
    /// A write breaks no leases that clients have through other nodes.
    ForeignWritesBreakNothing = "foreign-writes-break-nothing",
    /// An open comes back without its byte-range locks.
    LocksLostAtReclaim = "locks-lost-at-reclaim",
    /// An open comes back without its LockSequenceArray.
    LockSequencesLost = "lock-sequences-lost",
    /// The epoch of a lease begins anew when its open is reclaimed.
    EpochPerNode = "epoch-per-node",
    /// A deletion is answered before it is carried out, and removes whatever file has the name by then.
    DeletionByPath = "deletion-by-path",
    /// Storage steps that a failed node had begun are never finished.
    BegunStepsDie = "begun-steps-die",
    /// The share mode of an open counts only while its client is connected.
    AbsentOpensShareAll = "absent-opens-share-all",
    /// An open is reattached to any client that asks for it.
    AnybodyReclaims = "anybody-reclaims",
    /// What an application left open at another client is closed without asking the node that serves it.
    ApplicationClosedUnasked = "application-closed-unasked",
    /// Clients that cache the listing of a directory are not notified of changes.
    ListingChangesBreakNothing = "listing-changes-break-nothing",
    /// A client that watches a directory is not notified that it missed changes while its open moved.
    WatchMovesSilently = "watch-moves-silently",
    /// An incarnation that is being fenced gets node leases.
    HeardWhileCutOff = "heard-while-cut-off",
    /// The result of one read from a socket is treated as a whole frame.
    FramePerRead = "frame-per-read",
    /// Commands of a new version of the state machine are proposed before every node supports it.
    NewCommandsAtOnce = "new-commands-at-once",
    /// A virtual machine trusts its clock, which stood still while the host paused the machine.
    PausesUnseen = "pauses-unseen",
    /// A CREATE under a breaking lease returns the epoch of the break before the client has acknowledged the break.
    EpochBeforeAcknowledgement = "epoch-before-acknowledgement",
    /// A deletion applies to the file instead of the name, so that another of its names is removed.
    DeletionByFile = "deletion-by-file",
    /// An open does not wait until another client has given up its WRITE lease, and with it what only that client's
    /// cache has.
    WriteLeaseNotAwaited = "write-lease-not-awaited",
    /// A node confirms a grant barrier before it has applied the log up to the grant.
    BarrierBeforeApplied = "barrier-before-applied",
    /// The leader does not wait until it has applied the entries that a read index covers.
    ReadIndexNotAwaited = "read-index-not-awaited",
    /// A directory is delegated although another node uses it.
    DelegatedWhileUsed = "delegated-while-used",
    /// The delegated state of a file is recorded in the log without its byte-range locks.
    RecordedWithoutLocks = "recorded-without-locks",
    /// The holder of a delegation goes on deciding about a file while its state is being recorded in the log.
    DecidedWhileRecorded = "decided-while-recorded",
    /// A node lease counts from the leader's reply, not from the request.
    LeaseFromReply = "lease-from-reply",
    /// Where time alone fences, opens are taken over as soon as the node lease is over, although operations may be
    /// under way.
    TimedTakeoverAtOnce = "timed-takeover-at-once",
    /// A new segment of the log gets its name before its beginning is durable.
    SegmentNamedBeforeSync = "segment-named-before-sync",
    /// A segment of the log is removed before the log durably begins behind it.
    SegmentRemovedBeforePurge = "segment-removed-before-purge",
    /// A refused command is carried out if it is submitted once more.
    RefusalForgotten = "refusal-forgotten",
    /// A lease break is recorded as sent before it is sent.
    BreakRecordedBeforeSent = "break-recorded-before-sent",
    /// A logon does not end the previous session of its client if the node has not yet applied its beginning.
    PreviousSessionOverlooked = "previous-session-overlooked",
    /// A node confirms that it has sent a lease break before it has applied the entry that broke the lease.
    BreakToldBeforeApplied = "break-told-before-applied",
    /// A leader's own node lease is as long as those of other nodes, although the next leader expects a shorter one.
    LeaderLeaseWhole = "leader-lease-whole",
    /// Watches are not notified that a snapshot has taken the place of changes.
    SnapshotHidesChanges = "snapshot-hides-changes",
    /// If the command for one volume fails, a node counts as not being fenced, although the command for another one is
    /// under way.
    FailedFenceForgetsOthers = "failed-fence-forgets-others",
    /// A new segment of the log does not begin with the last vote, which is lost with the older segments.
    NewSegmentWithoutVote = "new-segment-without-vote",
    /// The record that a lease break was sent also counts for the next break of that lease.
    OldBreakSentCounts = "old-break-sent-counts",
    /// A lease ends with the first of its opens that is closed, not with the last.
    LeaseEndsWithAnyClose = "lease-ends-with-any-close",
    /// Clients are notified of a new name in a directory before the file exists, and not again when it does.
    ListingBrokenAtBegin = "listing-broken-at-begin",
    /// A deleted file is lost if the recycle bin has one of the same name.
    RecycleBinKeepsOneVersion = "recycle-bin-keeps-one-version",
    /// The snapshot of a shadow copy set counts as unused between its commit and its exposure.
    CommittedSnapshotUnused = "committed-snapshot-unused",
    /// A deletion is answered before it is stable on the storage.
    RemovalNotSynced = "removal-not-synced",
    /// A request that its client cancels is answered as cancelled, although it may have been granted just before.
    CancelAnsweredAtOnce = "cancel-answered-at-once",
    /// The gate is not checked again after a file descriptor was opened, which takes time.
    GateNotAskedAfterOpening = "gate-not-asked-after-opening",
    /// The intent marker, which shows which CREATE made a file, is removed before the log has the open.
    MarkRemovedBeforeGrant = "mark-removed-before-grant",
    /// A deletion waits for the clients that cache the listing before it is carried out, and not after that.
    ListingToldBeforeDeletion = "listing-told-before-deletion",
    /// A request that waits for a guard is not woken when the one before it leaves the queue.
    WaitForNameForgotten = "wait-for-name-forgotten",
    /// An open of a renamed file can be reclaimed by its old name only once.
    OldNameForgotten = "old-name-forgotten",
    /// A lease break does not wait for the response that grants the lease.
    LeaseBreaksBeforeGrant = "lease-breaks-before-grant",
    /// A request for changes that arrives while its directory is being closed is never answered.
    WatchOutlivesOpen = "watch-outlives-open",
    /// A file stays in the delegated state although one of the node's requests for it waits in the log.
    WaitingRequestUnpinned = "waiting-request-unpinned",
    /// The holder of a delegation changes the directory without the log, although another client caches its listing.
    ListingChangedAlone = "listing-changed-alone",
    /// The recorded position of a listing is behind a response that may get lost.
    ListingPositionAhead = "listing-position-ahead",
    /// After the loss of a channel, only the first repeated request waits for those that are still under way.
    OneRepeatChecked = "one-repeat-checked",
    /// A grant does not wait for nodes that are suspected and not fenced yet.
    GrantSkipsSuspected = "grant-skips-suspected",
    /// A deletion or rename counts as failed if the storage does not report its result.
    UnansweredStepFails = "unanswered-step-fails",
    /// A node leaves the cluster although some of its operations are still on their way to the storage.
    LeavesUndrained = "leaves-undrained",
    /// A transient open is allowed by a replica that may lag behind the log.
    TransientOpenOnOldState = "transient-open-on-old-state",
    /// A transient open is allowed in a directory that is delegated to another node.
    TransientOpenIgnoresHolder = "transient-open-ignores-holder",
    /// The holder of a delegation grants a persistent open before the log has it.
    PersistentDecidedAlone = "persistent-decided-alone",
    /// A directory stays delegated to an incarnation that was fenced.
    DelegationOutlivesFence = "delegation-outlives-fence",
    /// A file with a hard link in another directory is decided under a delegation.
    SecondNameUnnoticed = "second-name-unnoticed",
    /// A delegated directory is returned while a storage step is under way in it.
    ReturnedDuringStep = "returned-during-step",
    /// A node opens a file under a delegation while the log renames a directory above the file.
    OpenedAloneBeneathRename = "opened-alone-beneath-rename",
    /// A CLOSE is answered before the end of its deletion is in the log, although clients cache the directory.
    DeletionEndsLaterEverywhere = "deletion-ends-later-everywhere",
    /// A byte-range lock breaks no leases, so that other clients go on reading the range from their caches.
    LockBreaksNoLease = "lock-breaks-no-lease",
    /// Only writes are checked against the byte-range locks of other opens.
    ReadsIgnoreLocks = "reads-ignore-locks",
    /// An open moves to another node although what was written through it is not stable.
    ReleasedUnsynced = "released-unsynced",
    /// A write does not wait for a lease break that a suspected node has to send, although that node may come back.
    BreakSkipsSuspected = "break-skips-suspected",
    /// A reader uses a read index that was requested before it came.
    ReadIndexReused = "read-index-reused",
    /// A file moves from the delegated state into the log while a storage step changes it.
    RecordedDuringStep = "recorded-during-step",
    /// A write waits for the leases that it has broken itself, and not for those that were granted and broken since.
    LaterBreaksOverlooked = "later-breaks-overlooked",
    /// A node that waits for its storage does not answer other nodes, although fencing it would not help.
    SilentDuringStall = "silent-during-stall",
    /// A fenced host does not ask for its storage again.
    FenceIsPermanent = "fence-is-permanent",
    /// A node submits a command about a file that another node has claimed.
    ClaimNotRecalled = "claim-not-recalled",
    /// A node agrees to the claim of a file that it has open outside the log.
    OpenFileClaimed = "open-file-claimed",
    /// A node keeps its own claim of a file when it agrees to another node's.
    PassedClaimKept = "passed-claim-kept",
    /// A node keeps a claim that was recalled.
    RecalledClaimKept = "recalled-claim-kept",
    /// A claim counts although it was recalled before all nodes had replied.
    RecalledAttemptGranted = "recalled-attempt-granted",
    /// The recall of a claim is confirmed although the file's opens are not in the log.
    RecalledFileNotRecorded = "recalled-file-not-recorded",
    /// A node agrees to the claim of a file while its own attempt is under way.
    ClaimsCross = "claims-cross",
    /// A file is claimed although the log has it, or a command about it is on its way there.
    SubmittedFileClaimed = "submitted-file-claimed",
    /// A file is claimed although a command about it with an unknown outcome may still reach the log.
    UnsettledFileClaimed = "unsettled-file-claimed",
    /// A node forgets a claim whose shared delegation it has not applied yet.
    EarlyClaimForgotten = "early-claim-forgotten",
    /// A claim is used while its shared delegation is being returned.
    ClaimUsedDuringReturn = "claim-used-during-return",
    /// A claim does not need the agreement of suspected nodes.
    ClaimSkipsSuspected = "claim-skips-suspected",
    /// A claim is used before its node has applied what the other nodes had applied.
    ClaimBeforeApplied = "claim-before-applied",
    /// A claim covers a path on which a rename would not recall it.
    ClaimThroughOtherPath = "claim-through-other-path",
    /// A claim covers an open that deletes its file when it is closed.
    ClaimDeletesOnClose = "claim-deletes-on-close",
    /// A claim covers a step that concerns the clients that cache or watch the directory.
    ClaimChangesDirectory = "claim-changes-directory",
    /// A claim spares a transient open its read index although the log has the file.
    ClaimHidesLoggedOpens = "claim-hides-logged-opens",
    /// A transient open reads a security descriptor although another node may have granted an oplock under a claim.
    ClaimedOplockOverlooked = "claimed-oplock-overlooked",
    /// A node uses a shared directory in which files were claimed before it joined.
    LateJoinerIgnoresClaims = "late-joiner-ignores-claims",
    /// A directory is delegated to one node while others hold shared delegations of it.
    DelegatedWhileShared = "delegated-while-shared",
    /// A shared delegation is granted while one node holds the whole directory.
    SharedWhileDelegated = "shared-while-delegated",
    /// A shared delegation is granted although its directory can be renamed without a recall.
    SharedWhileMovable = "shared-while-movable",
    /// A create takes one commit although a request waits for its directory.
    StagedDespiteWaiters = "staged-despite-waiters",
    /// A create takes one commit although its directory is open through another node.
    StagedDespiteForeignOpen = "staged-despite-foreign-open",
    /// A create takes one commit although a client caches the listing of its directory.
    StagedDespiteLease = "staged-despite-lease",
    /// A create with one commit is answered before the watch of a tree above it is sure to report it.
    StagedDespiteTreeWatch = "staged-despite-tree-watch",
    /// A stream is created with one commit.
    StagedStream = "staged-stream",
    /// A directory is created with one commit, and the log takes it for a file.
    StagedDirectory = "staged-directory",
    /// A replayed create stages a new file although its first attempt may have made one.
    StagedReplay = "staged-replay",
    /// A create is answered before its end although a client of the same node watches the directory.
    StagedDespiteLocalWatch = "staged-despite-local-watch",
    /// A staged file gets its name although its sync has failed.
    StagedSyncIgnored = "staged-sync-ignored",
    /// The open of a staged create that has failed deletes whatever has its name.
    WithdrawnCreateDeletes = "withdrawn-create-deletes",
    /// A deletion is answered before its end by a node that does not hold the directory.
    EndDeferredWithoutDelegation = "end-deferred-without-delegation",
    /// A deletion is answered before its end although a client has the directory open.
    EndDeferredInOpenDirectory = "end-deferred-in-open-directory",
    /// A deletion is answered before its end although an open of the directory is on its way to the log.
    EndDeferredBesideOpen = "end-deferred-beside-open",
    /// A deletion is answered before its end although a client watches a tree around it.
    EndDeferredInWatchedTree = "end-deferred-in-watched-tree",
    /// A deletion is answered before its end although the file is open by another name.
    EndDeferredForOpenFile = "end-deferred-for-open-file",
    /// The deletion of a directory is answered before its end.
    EndDeferredForDirectory = "end-deferred-for-directory",
    /// The command that carries the end of a step overtakes the requests that have waited for that step.
    CarriedEndsWakeNobody = "carried-ends-wake-nobody",
    /// A directory is returned before the deferred end of a deletion in it is submitted.
    ReturnOvertakesEnd = "return-overtakes-end",
    /// A new watch reports a change that was answered before its directory was opened.
    WatchReportsEarlierStep = "watch-reports-earlier-step",
    /// An open is taken over although its file has other opens.
    TakeoverOfSharedFile = "takeover-of-shared-file",
    /// An open is taken over while a storage step changes its file.
    TakeoverDuringStep = "takeover-during-step",
    /// An open is taken over while a directory above it is being renamed.
    TakeoverBeneathRename = "takeover-beneath-rename",
    /// An open is taken over although its client has not been notified of a lease break.
    TakeoverDuringBreak = "takeover-during-break",
    /// An open is taken over with a lease that a reconnect would lose to byte-range locks.
    TakeoverKeepsLostLease = "takeover-keeps-lost-lease",
    /// An open is taken over although it is not persistent.
    TakeoverOfDurableOpen = "takeover-of-durable-open",
    /// An open is taken over by the session of another client.
    TakeoverByOtherClient = "takeover-by-other-client",
    /// An open is taken over although it is about to expire.
    TakeoverNearExpiry = "takeover-near-expiry",
    /// The open of a directory or a stream is taken over.
    TakeoverOfDirectory = "takeover-of-directory",
    /// An open is taken over in a directory that is delegated to another node.
    TakeoverInForeignDirectory = "takeover-in-foreign-directory",
    /// A reconnect that must be refused begins a takeover.
    TakeoverByInvalidReconnect = "takeover-by-invalid-reconnect",
    /// A takeover includes the client's opens of other users and shares.
    TakeoverAcrossUsers = "takeover-across-users",
    /// A reconnect to a provisional open is granted without a check of its user, keys and name.
    ProvisionalGrantUnchecked = "provisional-grant-unchecked",
    /// A provisional open is granted to a session other than the one that took it over.
    ProvisionalGrantToAnySession = "provisional-grant-to-any-session",
    /// An open does not wait for the takeover of its file.
    OpenIgnoresTakeover = "open-ignores-takeover",
    /// A rename does not wait for the takeover of a file that it replaces or moves.
    RenameIgnoresTakeover = "rename-ignores-takeover",
    /// A reconnect in the log does not wait for the takeover of its open.
    ReconnectIgnoresTakeover = "reconnect-ignores-takeover",
    /// Requests that wait for a provisional open are not woken when it is reclaimed.
    TakeoverEndWakesNobody = "takeover-end-wakes-nobody",
    /// A takeover goes on although a request waits for one of its opens.
    ContendedTakeoverLasts = "contended-takeover-lasts",
    /// The end of a session closes provisional opens that its client has never reclaimed.
    SessionEndsDuringTakeover = "session-ends-during-takeover",
    /// Followers wait for their election timeout although the leader refuses connections.
    RefusalStartsNoElection = "refusal-starts-no-election",
    /// A follower gives its leader up when their stream breaks, without dialling it again.
    LiveLeaderGivenUp = "live-leader-given-up",
    /// All followers of a lost leader stand for election at the same moment.
    FollowersStandTogether = "followers-stand-together",
    /// A follower of a lost leader goes on standing for election after it has voted.
    CandidacyOutlastsVote = "candidacy-outlasts-vote",
    /// After a split vote, both candidates wait for their election timeout.
    SplitVoteAwaitsTimeout = "split-vote-awaits-timeout",
    /// A leader that has restarted does not ask for an election.
    RestartedLeaderSilent = "restarted-leader-silent",
    /// A follower of a lost leader begins a new term although no majority would elect it.
    ElectionWithoutPreVote = "election-without-pre-vote",
    /// A follower of a lost leader stands for election although its log is unfit to lead.
    UnfitFollowerStands = "unfit-follower-stands",
    /// A leader grants node leases without confirming its quorum.
    LeaseWithoutQuorum = "lease-without-quorum",
    /// A node that does not apply the log gets node leases.
    LeaseForLaggingNode = "lease-for-lagging-node",
    /// A node gets a lease while the entry that fences it is on its way.
    LeaseAfterFenceProposed = "lease-after-fence-proposed",
    /// A new leader fences a node without waiting for the leases of earlier terms.
    EarlierLeasesForgotten = "earlier-leases-forgotten",
    /// A new leader expects the short lease of a leader although another term lies between them.
    OlderLeaderLeaseShort = "older-leader-lease-short",
    /// A new leader overlooks the lease that its predecessor got while it was a follower.
    FollowerLeaseForgotten = "follower-lease-forgotten",
    /// A leader takes the end of a lease from its own clock, without a margin for the holder's.
    LeaseIgnoresDrift = "lease-ignores-drift",
    /// Timed fencing does not wait for the storage operations of a process that has exited.
    ExitEndsTimedWait = "exit-ends-timed-wait",
    /// The refusal of one fence lets its node have leases although another fence is on its way.
    RefusedFenceLiftsAll = "refused-fence-lifts-all",
    /// A create or rename is carried out although a name on its path has changed since its lookup.
    OutdatedLookupAccepted = "outdated-lookup-accepted",
    /// A time is set on an open although a WRITE of that open is under way.
    TimeSetDuringWrite = "time-set-during-write",
    /// The floating addresses of a node move as soon as it is suspected.
    AddressMovesAtOnce = "address-moves-at-once",
    /// A directory is deleted although a create has begun in it since it was found empty.
    OutdatedEmptinessAccepted = "outdated-emptiness-accepted",
    /// A CLOSE does not wait for the requests that are under way on its open.
    CloseOvertakesRequests = "close-overtakes-requests",
    /// A CLOSE that waits for a storage step is answered after a timeout.
    CloseAnsweredByTimeout = "close-answered-by-timeout",
    /// A deletion spares the directory lease of its client although it has waited for another client's open of a stream.
    ExemptionOutlastsStreams = "exemption-outlasts-streams",
    /// Commands do not wait for the guard of a name.
    NameGuardIgnored = "name-guard-ignored",
    /// Commands do not wait for the guard of a file.
    FileGuardIgnored = "file-guard-ignored",
    /// The open of a directory does not wait for the names that are being added to it.
    EntriesGuardIgnored = "entries-guard-ignored",
    /// The rename or deletion of a directory and the commands beneath it do not wait for each other.
    TreeGuardIgnored = "tree-guard-ignored",
    /// A close marks its file for deletion while a storage step changes that file.
    CloseIgnoresGuards = "close-ignores-guards",
    /// A close by the server marks a directory for deletion without a check that it is empty.
    FullDirectoryMarked = "full-directory-marked",
    /// A create or rename is carried out although its name has been taken since its lookup.
    TakenNameAccepted = "taken-name-accepted",
    /// A request is refused because of a grant whose barrier has not been passed.
    RefusalBeforeBarrier = "refusal-before-barrier",
    /// A name is reported as missing while a rename gives it to another file.
    ReplacedNameMissing = "replaced-name-missing",
    /// A request whose lookup is out of date again and again does not reserve its path.
    PathNeverReserved = "path-never-reserved",
    /// A tree is delegated although another node has an open, a storage step or a waiting request in it.
    TreeDelegatedWhileUsed = "tree-delegated-while-used",
    /// A tree is delegated although another node holds a directory in it.
    TreeOverForeignDelegation = "tree-over-foreign-delegation",
    /// A tree is delegated while a directory in it is being renamed.
    TreeDelegatedDuringMove = "tree-delegated-during-move",
    /// A directory is delegated although it lies in a delegated tree.
    DirectoryDelegatedInTree = "directory-delegated-in-tree",
    /// The holder of a new tree decides about the names in a directory whose key the log does not know.
    TreeMemberUnrecorded = "tree-member-unrecorded",
    /// The rename of a directory does not recall the tree that contains it.
    DirectoryMovesInTree = "directory-moves-in-tree",
    /// The open of a directory's stream does not recall the directory.
    StreamIgnoresDirectoryHolder = "stream-ignores-directory-holder",
    /// A transient open of a directory overlooks that another node may be creating or deleting it.
    DelegatedDirectoryLooksIdle = "delegated-directory-looks-idle",
    /// The watch of a tree is known only to its own node.
    TreeWatchedAlone = "tree-watched-alone",
    /// The watch of a tree begins before the holders of delegations beneath it know of it.
    WatchPrecedesHolders = "watch-precedes-holders",
    /// A delegated change of a name is answered before the leader has it.
    ResponseOvertakesReport = "response-overtakes-report",
    /// A holder notifies its own watch of a tree before it has the earlier changes of other nodes.
    OwnChangeOvertakesReport = "own-change-overtakes-report",
    /// The holder of a volume notifies its own watch of a tree before the name of an earlier staged create has reached it.
    VolumeHolderOvertakesCreate = "volume-holder-overtakes-create",
    /// A holder submits an entry before the leader has its earlier changes.
    EntryOvertakesReport = "entry-overtakes-report",
    /// Watches are not notified that forwarded changes may have been lost with a leader.
    LeaderLossHidesChanges = "leader-loss-hides-changes",
    /// The holder of a directory's name opens the directory without holding that, too.
    DirectoryOpenedWithoutDelegation = "directory-opened-without-delegation",
    /// The holder of a directory opens it for changes without holding its name.
    DirectoryChangedWithoutName = "directory-changed-without-name",
    /// A directory stays in the delegated state although the log decides about a name in it.
    DirectoryApartFromEntries = "directory-apart-from-entries",
    /// A directory is created without the log although no delegation covers its content.
    DirectoryBornUndelegated = "directory-born-undelegated",
    /// The root of a share is opened without a record although another share can delete it.
    NestedRootUnrecorded = "nested-root-unrecorded",
    /// A deletion on a continuously available share is confirmed without a promise in the log.
    DeletionNotPromised = "deletion-not-promised",
    /// The promise of a deletion stays after the deletion was cancelled or has failed.
    PromiseNotWithdrawn = "promise-not-withdrawn",
    /// The deletions that a lost node has promised are not carried out.
    PromisedDeletionLost = "promised-deletion-lost",
    /// Nobody syncs the names that a lost holder of a delegation has changed.
    LostHoldersNamesUnsynced = "lost-holders-names-unsynced",
    /// A moving volume is granted to a host whose copy the log calls outdated.
    OutdatedCopyGranted = "outdated-copy-granted",
    /// A host that has lost a moving volume may go on writing to its own copy.
    FormerOwnerConfirmed = "former-owner-confirmed",
    /// A report that both copies are in sync counts although the owner has written on alone since.
    LateSyncReportCounts = "late-sync-report-counts",
    /// A storage step on a moving volume passes to a node that does not have the volume.
    StepGivenToStandby = "step-given-to-standby",
    /// A mount is served although its copy lacks the generation that the log records.
    GenerationNotCompared = "generation-not-compared",
    /// The generation of a volume stays the same when one of its copies falls behind.
    GenerationOnlyAtMounts = "generation-only-at-mounts",
    /// A grantee outdates the other copy before it serves.
    GranteeOutdatesPeer = "grantee-outdates-peer",
    /// A copy whose disk has failed is not outdated before the volume's server says so.
    FailedDiskStaysCurrent = "failed-disk-stays-current",
    /// A volume without a generation is granted to a copy that was never compared with its peer.
    UnconfirmedCopyGranted = "unconfirmed-copy-granted",
    /// A mount is served although it is below the mark of progress that the log records.
    ProgressNotCompared = "progress-not-compared",
    /// The copy of a host without an earlier record is connected as it is.
    NewHostTrusted = "new-host-trusted",
    /// Of two disks that have failed within one generation, the one that is reported last is served alone.
    LastReportedDiskTrusted = "last-reported-disk-trusted",
    /// A planned stop closes connections although their requests are still running.
    StopCutsRunningRequests = "stop-cuts-running-requests",
    /// The old FileId of a persistent open closes it for any client of its user.
    OldFileIdOfAnyClient = "old-file-id-of-any-client",
    /// The loss of an exclusive delegation breaks no directory lease.
    HolderLossSparesLeases = "holder-loss-spares-leases",
    /// A node keeps the cached names of a directory that a lost node has changed.
    NamesOutliveHolder = "names-outlive-holder",
    /// The lease context in a Mac's reclaim counts although the open has no lease.
    UngrantedLeaseCounts = "ungranted-lease-counts",
    /// The response to a Mac's reclaim lacks the DH2Q without which the Mac does not reclaim again.
    ReclaimLacksDurableResponse = "reclaim-lacks-durable-response",
    /// An open that a Mac has reclaimed is not found by its old FileId.
    OldFileIdRefused = "old-file-id-refused",
    /// A CREATE that a Mac repeats without the replay flag is refused as a duplicate.
    MacRepetitionRefused = "mac-repetition-refused",
    /// A break notification grants a credit that the connection does not have.
    BreakGrantsCredit = "break-grants-credit",
    /// A Mac's NEGOTIATE is answered by a node that has no quorum.
    MacAdmittedWithoutQuorum = "mac-admitted-without-quorum",
    /// A Mac's NEGOTIATE is answered although its logon must wait for a fence.
    MacAdmittedBeforeFence = "mac-admitted-before-fence",
    /// A planned stop does not wait for the logon and the reclaims of a Mac.
    StopCutsMacReconnect = "stop-cuts-mac-reconnect",
    /// A message id that a Mac has skipped keeps the window from advancing.
    SkippedIdEndsCredits = "skipped-id-ends-credits",
    /// The target of a handover encrypts with the nonces that the source has used.
    NoncesBeginAgain = "nonces-begin-again",
    /// The source of a failed handover serves its connections again, whatever the log says.
    HandoverRolledBack = "handover-rolled-back",
    /// A handover moves an open as a reclaim does.
    MovedOpenReattached = "moved-open-reattached",
    /// The target of a handover gives a new open the volatile id of one that has moved.
    MovedIdUsedAgain = "moved-id-used-again",
}

impl PlantedBug {
    /// The bug with that [`name`](Self::name).
    pub fn from_name(name: &str) -> Option<PlantedBug> {
        Self::ALL.into_iter().find(|bug| bug.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::PlantedBug;

    #[test]
    fn planted_bugs_are_found_by_name() {
        for bug in PlantedBug::ALL {
            assert_eq!(PlantedBug::from_name(bug.name()), Some(bug));
        }
    }
}

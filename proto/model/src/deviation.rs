//! Known departures of servers from the specification. The model tolerates one only if it is named.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

macro_rules! deviations {
    ($($variant:ident, $name:literal, $section:literal, $behaviour:literal;)*) => {
        /// A departure from the specification.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Deviation {
            $(#[doc = $behaviour] $variant,)*
        }

        impl Deviation {
            pub const ALL: &[Deviation] = &[$(Deviation::$variant),*];

            pub fn name(self) -> &'static str {
                match self { $(Deviation::$variant => $name,)* }
            }

            /// The section that demands something else.
            pub fn section(self) -> &'static str {
                match self { $(Deviation::$variant => $section,)* }
            }

            /// What a server with this deviation does.
            pub fn behaviour(self) -> &'static str {
                match self { $(Deviation::$variant => $behaviour,)* }
            }
        }
    };
}

deviations! {
    ErrorOrder, "error-order", "[MS-FSA] 2.1.5",
        "A request that must fail for several reasons gets the status of any of them, and may break no lease first.";
    MinimalBreaks, "minimal-breaks", "[MS-FSA] 2.1.4.12",
        "Only handles that are in the way are broken, and none if the request must fail anyway.";
    ReplaceOpenFile, "replace-open-file", "[MS-FSA] 2.1.5.15.12",
        "A rename replaces an open file if all its opens share deletion. They keep the old file. If an open prevents it, the status is SHARING_VIOLATION.";
    OpenStreamPinsFile, "open-stream-pins-file", "[MS-FSA] 2.1.5.15.12",
        "A file is not renamed or replaced while one of its named streams is open.";
    SupersedeAsOverwrite, "supersede-as-overwrite", "[MS-FSA] 2.1.5.1.2",
        "Superseding a file needs other opens to share writing, not deletion.";
    EpochBeforeBreak, "epoch-before-break", "[MS-SMB2] 3.3.5.9.11",
        "During a lease break, a CREATE returns the epoch before the break.";
    RenameToOwnName, "rename-to-own-name", "[MS-FSA] 2.1.5.15.12",
        "A rename to the name that the open already has succeeds without any check.";
    DeletePendingStatus, "delete-pending-status", "[MS-FSA] 2.1.5.15.12",
        "A rename, link or open that a pending deletion prevents gets DELETE_PENDING instead of another error.";
    BreakAtDeleteOnClose, "break-at-delete-on-close", "[MS-FSA] 2.1.5.5",
        "Cached handles of a file that is to be deleted are broken, also after a close with delete-on-close.";
    NameCollision, "name-collision", "[MS-FSA] 2.1.5.15.12",
        "A rename gets OBJECT_NAME_COLLISION for a directory over a directory, and for another name of its file unless it replaces.";
    DoomedFullDirectory, "doomed-full-directory", "[MS-FSA] 2.1.5.5",
        "Delete-on-close marks a directory that is not empty if its open ends without a CLOSE. The last close removes the mark.";
    ReplacedNameKeepsCase, "replaced-name-keeps-case", "[MS-FSA] 2.1.5.15.12",
        "A rename that replaces a name keeps the case of that name.";
    WeakerCaching, "weaker-caching", "[MS-FSA] 2.1.5.18",
        "A CREATE gets a weaker lease or oplock than it could have.";
    RenameOfDeletedName, "rename-of-deleted-name", "[MS-FSA] 2.1.5.15.12",
        "A name that is to be deleted can be renamed or linked.";
    DestinationNotOpened, "destination-not-opened", "[MS-FSA] 2.1.5.15.12",
        "Renames and links ignore the share modes of their destination directory.";
    LeaseLostToLocks, "lease-lost-to-locks", "[MS-SMB2] 3.3.5.9.12",
        "A reconnected open of a file with byte-range locks has lost its lease, unless that has WRITE.";
    EarlyChanges, "early-changes", "[MS-FSA] 2.1.5.11",
        "The first CHANGE_NOTIFY of an open may report changes from shortly before it.";
    DeletionRace, "deletion-race", "[MS-FSA] 2.1.5.15.3",
        "Deleting a directory succeeds although a name is added to it at the same moment. The directory then stays.";
    DeletionLostWithNode, "deletion-lost-with-node", "[MS-SMB2] 3.3.7.1",
        "On a share that is not continuously available, an open that is lost with its node may not delete its file.";
    BreakRepeatedAtReclaim, "break-repeated-at-reclaim", "[MS-SMB2] 3.3.5.9.12",
        "A break that is not acknowledged yet is sent again whenever an open of its lease is reconnected.";
    NoUpgradeDuringNotification, "no-upgrade-during-notification", "[MS-SMB2] 3.3.5.9.11",
        "A CREATE does not upgrade a lease if it was sent before its client received the last break, even one that needs no acknowledgement.";
    LateTruncation, "late-truncation", "[MS-FSA] 2.1.5.1.2",
        "Requests on other opens of a file can take effect between the checks of an overwrite and its truncation.";
    ChangeDuringOplockBreak, "change-during-oplock-break", "[MS-FSA] 2.1.4.12",
        "A change of data that overlaps the acknowledgement of its own open's break does not break the remaining level II oplock.";
    FileBeforeStream, "file-before-stream", "[MS-FSA] 2.1.5.1.1",
        "Other requests can take effect between the creation of a file and that of the named stream for which it is created.";
    BreakEndsDurability, "break-ends-durability", "[MS-SMB2] 3.3.5.6",
        "A durable open is lost if its session ends during a break of its lease, also at a LOGOFF or if it was opened during the break.";
    EarlyAccessCheck, "early-access-check", "[MS-FSA] 2.1.5.1.2.1",
        "Attributes and permissions of a file can change between their check and the effect of an open, rename or deletion.";
    WatchDespiteDeleteOnClose, "watch-despite-delete-on-close", "[MS-FSA] 2.1.5.11",
        "An open with delete-on-close can watch its directory.";
    RequestBeforeReclaim, "request-before-reclaim", "[MS-SMB2] 3.3.5.10",
        "CLOSE, QUERY_INFO and FLUSH are served with the FileId of a persistent open that its client has not reclaimed.";
    RepeatedCreate, "repeated-create", "[MS-SMB2] 3.3.5.9.10",
        "An exclusive CREATE that Linux repeats with its lease key, but with a new CreateGuid, counts as a replay.";
    ReclaimByDurableRequest, "reclaim-by-durable-request", "[MS-SMB2] 3.3.5.9.10",
        "A Mac reclaims a persistent open by repeating its DH2Q without the flag for persistence.";
    ReclaimIgnoresLease, "reclaim-ignores-lease", "[MS-SMB2] 3.3.5.9.12",
        "The lease context in a Mac's reclaim is ignored if the open has no lease.";
    DurableResponseAtReclaim, "durable-response-at-reclaim", "[MS-SMB2] 3.3.5.9.12",
        "The response to a Mac's reclaim of a persistent open without a lease has a DH2Q.";
    OldFileIdAfterReclaim, "old-file-id-after-reclaim", "[MS-SMB2] 3.3.5.10",
        "An open that a Mac has reclaimed is also found by the FileId that it had before.";
    ReplayWithoutFlag, "replay-without-flag", "[MS-SMB2] 3.3.5.9.10",
        "A CREATE that a Mac repeats with its CreateGuid on a new session is a replay, although it lacks the flag.";
    CloseByOldFileId, "close-by-old-file-id", "[MS-SMB2] 3.3.5.10",
        "A Mac's CLOSE with an old FileId that asks for no attributes succeeds, but leaves an open with READ_CONTROL as it is.";
    EmptyLeaseUnreported, "empty-lease-unreported", "[MS-SMB2] 3.3.5.9.11",
        "On a continuously available share, a Mac that asks for a lease without caching gets no lease context.";
    RepeatedWriteWithoutData, "repeated-write-without-data", "[MS-SMB2] 3.3.5.13",
        "A Mac's compound of a CREATE and an empty WRITE at an offset above 0 fails at the CREATE.";
    ExpiryClosesConnection, "expiry-closes-connection", "[MS-SMB2] 3.3.5.2.9",
        "A Mac is served for a moment after the end of its ticket, and then loses its connection.";
    SkippedIdWithdrawn, "skipped-id-withdrawn", "[MS-SMB2] 3.3.1.1",
        "A message id that a reconnecting Mac has skipped leaves the window unused.";
    SecurityWithoutBreak, "security-without-break", "[MS-FSA] 2.1.5.17",
        "A change of a file's permissions does not break the handles that others cache.";
    LeaseWithoutRead, "lease-without-read", "[MS-FSA] 2.1.5.18",
        "A lease of a file with byte-range locks is granted without READ, but with its other flags.";
    UncheckedAttributeLease, "unchecked-attribute-lease", "[MS-FSA] 2.1.5.18.1",
        "An open for attributes alone gets a lease that conflicts with other opens or leases.";
    RenameWithoutBreak, "rename-without-break", "[MS-FSA] 2.1.5.15.12",
        "A rename does not break the handles that others cache.";
    RenameIgnoresOpens, "rename-ignores-opens", "[MS-FSA] 2.1.5.15.12",
        "A rename moves a directory with open files, or replaces a file that is open or to be deleted.";
    RenameCancelsDeletion, "rename-cancels-deletion", "[MS-FSA] 2.1.5.15.12",
        "A file that is to be deleted is kept if it is renamed.";
    SameSizeWithoutBreak, "same-size-without-break", "[MS-FSA] 2.1.5.15.5",
        "Setting the size that a file already has breaks no lease.";
    DirectoryLinkCount, "directory-link-count", "[MS-FSA] 2.1.5.12.27",
        "A directory reports the link count of POSIX, which includes its own entry and those of its subdirectories.";
    UncheckedDeleteAccess, "unchecked-delete-access", "[MS-FSA] 2.1.5.15",
        "An open without DELETE access can rename its file, or cancel its deletion.";
    BreakBeforeGrant, "break-before-grant", "[MS-SMB2] 3.2.5.19.2",
        "A lease break overtakes the response that grants the lease, and so the client ignores it.";
}

impl Deviation {
    /// Holdfast's deviations. docs/defects.md has their reasons.
    pub const OF_HOLDFAST: &[Deviation] = &[
        Deviation::ErrorOrder,
        Deviation::MinimalBreaks,
        Deviation::ReplaceOpenFile,
        Deviation::OpenStreamPinsFile,
        Deviation::SupersedeAsOverwrite,
        Deviation::EpochBeforeBreak,
        Deviation::RenameToOwnName,
        Deviation::DeletePendingStatus,
        Deviation::BreakAtDeleteOnClose,
        Deviation::NameCollision,
        Deviation::ReplacedNameKeepsCase,
        Deviation::LeaseLostToLocks,
        Deviation::DeletionLostWithNode,
        Deviation::BreakRepeatedAtReclaim,
        Deviation::NoUpgradeDuringNotification,
        Deviation::LateTruncation,
        Deviation::ChangeDuringOplockBreak,
        Deviation::FileBeforeStream,
        Deviation::BreakEndsDurability,
        Deviation::EarlyAccessCheck,
        Deviation::WatchDespiteDeleteOnClose,
        Deviation::RequestBeforeReclaim,
        Deviation::RepeatedCreate,
        Deviation::ReclaimByDurableRequest,
        Deviation::ReclaimIgnoresLease,
        Deviation::DurableResponseAtReclaim,
        Deviation::OldFileIdAfterReclaim,
        Deviation::ReplayWithoutFlag,
        Deviation::CloseByOldFileId,
        Deviation::EmptyLeaseUnreported,
        Deviation::RepeatedWriteWithoutData,
        Deviation::ExpiryClosesConnection,
        Deviation::SkippedIdWithdrawn,
    ];
}

impl fmt::Display for Deviation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A name that no [`Deviation`] has.
#[derive(Debug, thiserror::Error)]
#[error("no deviation has this name")]
pub struct UnknownDeviation;

impl FromStr for Deviation {
    type Err = UnknownDeviation;

    fn from_str(name: &str) -> Result<Deviation, UnknownDeviation> {
        Deviation::ALL.iter().copied().find(|known| known.name() == name).ok_or(UnknownDeviation)
    }
}

/// What the model tolerates beyond the specification.
#[derive(Clone, Debug, Default)]
pub struct ModelTolerances {
    pub deviations: BTreeSet<Deviation>,
    /// The server is known to be Holdfast. It must then have its deviations, such as replacing open files, and must not
    /// use some freedoms of the specification.
    pub server_is_holdfast: bool,
    /// Nodes and connections may fail during the history.
    pub failures: bool,
    /// A failure may lose writes that were not flushed, on shares that are not continuously available.
    pub volatile_writes: bool,
    /// All nodes and the storage may lose power, and with it changes of data that were not acknowledged.
    pub storage_power_cuts: bool,
    /// The server has so few file descriptors that it may refuse any request. The history is then not decided.
    pub scarce_descriptors: bool,
    /// The shares have a recycle bin, which must end up with exactly the files that were deleted.
    pub recycle_bin: bool,
}

impl ModelTolerances {
    /// For a Holdfast cluster in which nothing fails.
    pub fn of_holdfast() -> ModelTolerances {
        ModelTolerances {
            deviations: Deviation::OF_HOLDFAST.iter().copied().collect(),
            server_is_holdfast: true,
            failures: false,
            volatile_writes: false,
            storage_power_cuts: false,
            scarce_descriptors: false,
            recycle_bin: false,
        }
    }
}

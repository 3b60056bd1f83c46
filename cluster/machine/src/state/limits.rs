//! Limits of the replicated state. Everything in the state has a limit here, or belongs to something that has one.
//!
//! A command is refused with [`crate::outcome::CommandRefusal::InsufficientResources`] if it would exceed the limit
//! of a table. A command that is too large itself is refused as invalid.

/// Nodes, those that ended included.
pub const NODES: usize = 64;
/// Nodes that were removed: as many as there are ids.
pub const REMOVED_NODES: usize = 65_536;
/// Shares.
pub const SHARES: usize = 4_096;
/// Volumes that one fence proof names, or for which a node requires the fence command.
pub const FENCE_PROOF_VOLUMES: usize = 1_024;
/// Volumes that one node reports as troubled.
pub const VOLUME_TROUBLES: usize = 128;
/// Bytes of the cause that a node gives for one of them.
pub const TROUBLE_REASON_BYTES: usize = 512;
/// Volumes that failed an examination.
pub const UNFIT_VOLUMES: usize = 64;
/// Volumes for which the GUID of the id file is recorded.
pub const VOLUME_GUIDS: usize = 256;
/// Pairs of a volume and a node that has it.
pub const COHERENCE_RECORDS: usize = 2_048;
/// Floating addresses.
pub const ADDRESSES: usize = 256;
/// Client connections to a failed holder that the next holder of the address resets. Further clients must detect the
/// loss themselves.
pub const STALE_CONNECTIONS: usize = 16_384;
/// Exclusive delegations.
pub const DELEGATIONS: usize = 16_384;
/// Shared delegations.
pub const SHARED_DELEGATIONS: usize = 4_096;
/// Members of all delegated trees.
pub const TREE_MEMBERS: usize = 65_536;
/// Directories that one entry delegates. With their longest locations, they fit into an entry.
pub const DELEGATED_BATCH: usize = 64;
/// Delegations that one entry returns. Each counts as a change of names, of which 1,024 are remembered.
pub const RETURNED_BATCH: usize = 512;
/// The directories and trees that remain of a narrowed tree.
pub const NARROWED_PARTS: usize = 128;
/// Deletions that holders of delegations have promised.
pub const PROMISED_DELETIONS: usize = 1_024;
/// Ids that come with each delegation. At 1,000 delegations a second, [`OPEN_ID_END`] is reached after eight years.
pub const DELEGATED_IDS: u64 = 1 << 18;
/// Opens of a file in the delegated state. With the next two limits, its state always fits into one entry.
pub const DELEGATED_FILE_OPENS: usize = 32;
/// Byte-range locks of a file in the delegated state.
pub const DELEGATED_FILE_LOCKS: usize = 1_024;
/// Bytes of the location of a file in the delegated state, as an entry encodes it.
pub const DELEGATED_LOCATION_BYTES: usize = 2_560;
/// The most bytes that the key of a directory takes in an encoded location.
pub const ENCODED_KEY_BYTES: usize = 32;
/// Opens, storage steps and waiting requests that are checked before a directory is delegated. A directory with more is
/// not delegated.
pub const DELEGATION_SCAN_ITEMS: usize = 4_096;
/// Files whose state one entry records.
pub const RECORDED_FILES: usize = 1_024;
/// Opens of a lost node after which one entry ends no further session.
pub const LOST_OPENS_PER_ENTRY: usize = 1_024;
/// Sessions in one entry of a handover.
pub const HANDOVER_SESSIONS: usize = 256;
/// Handovers of one session. A nonce has three bytes for their number.
pub const SESSION_MOVES: u32 = (1 << 24) - 1;
/// Opens in one entry of a takeover.
pub const TAKEOVER_OPENS: usize = 256;
/// Opens whose syncs one entry records.
pub const SYNCED_OPENS: usize = 256;
/// Users.
pub const USERS: usize = 65_536;
/// Groups of a user.
pub const USER_GROUPS: usize = 256;
/// Domain users whose names are remembered. Beyond that, each new name replaces another one.
pub const DOMAIN_USERS: usize = 65_536;
/// Bytes of the keytab: some hundred keys.
pub const KEYTAB_BYTES: usize = 65_536;
/// Groups of the cluster's users.
pub const GROUPS: usize = 4_096;
/// Users that one entry creates.
pub const IMPORTED_USERS: usize = 8_192;
/// Users that one entry adds to a group or removes from it.
pub const CHANGED_MEMBERS: usize = 4_096;
/// Entries in the access list of a share.
pub const SHARE_ENTRIES: usize = 256;
/// Entries in each list of names or networks of a share.
pub const POLICY_ENTRIES: usize = 256;
/// Days for which a recycle bin keeps a file.
pub const RECYCLE_DAYS: u32 = 36_500;
/// Changes of settings in one transaction. Clients wait while they are carried out.
pub const SETTINGS_CHANGES: usize = 32_768;
/// Entries of such a transaction.
pub const SETTINGS_PARTS: u32 = 128;
/// Tokens for the console.
pub const CONSOLE_TOKENS: usize = 64;
/// Users and groups that have privileges.
pub const PRIVILEGED_ACCOUNTS: usize = 64;
/// Snapshots that Holdfast has made, of all volumes.
pub const SNAPSHOTS: usize = 4_096;
/// The sum of what all schedules retain. The rest of [`SNAPSHOTS`] leaves room for the next ones.
pub const SCHEDULED_SNAPSHOTS: usize = 2_048;
pub const SNAPSHOT_SCHEDULES: usize = 64;
/// Missing subvolumes that the record of a snapshot names.
pub const SNAPSHOT_OMISSIONS: usize = 8;
/// Bytes of a snapshot's note, and of the path and of the reason of a missing subvolume.
pub const SNAPSHOT_TEXT_BYTES: usize = 256;
/// Dates that are remembered: enough for a file to exceed the longest retention of a recycle bin.
pub const COUNTED_DAYS: usize = RECYCLE_DAYS as usize + 2;
pub const SHADOW_COPY_SETS: usize = 64;
/// Shares in one shadow copy set.
pub const SHADOW_COPIES: usize = 64;
/// Sessions in the whole cluster.
pub const SESSIONS: usize = 262_144;
/// Kerberos authenticators that are still valid: those of about 1,700 logons a second.
pub const AUTHENTICATORS: usize = 1_048_576;
/// Opens in the whole cluster.
pub const OPENS: usize = 4_194_304;
/// Opens of one session.
pub const SESSION_OPENS: usize = 65_536;
/// Intents under way.
pub const INTENTS: usize = 65_536;
/// Requests that wait.
pub const WAITS: usize = 65_536;
/// Requests that wait for one file: each is decided anew when the file's state changes.
pub const FILE_WAITS: usize = 256;
/// Byte-range locks on one file.
pub const FILE_LOCKS: usize = 16_384;
/// Elements of one LOCK.
pub const LOCK_RANGES: usize = 256;
/// Uses of one CreateGuid.
pub const GUID_USES: usize = 64;
/// Outcomes retained for each incarnation, so that a repeated submit gets the same outcome.
pub const RETAINED_OUTCOMES: usize = 4_096;
/// Bytes of an outcome that does not count towards [`LARGE_OUTCOME_BYTES`].
pub const SMALL_OUTCOME_BYTES: usize = 16_384;
/// Total bytes of the larger outcomes that are remembered for each incarnation.
pub const LARGE_OUTCOME_BYTES: usize = 1 << 25;
/// Submits of each incarnation that are remembered as missing, although the outcomes of later ones are forgotten.
pub const MISSING_SUBMITS: usize = 8_192;
/// Directories above a file. Each open stores all of them, and has an index row for each.
pub const ANCESTORS: usize = 255;
/// Bytes of a path: 32,767 UTF-16 units take at most three bytes each.
pub const PATH_BYTES: usize = 98_304;
/// Bytes that the location of every open may use: enough for about ten directories. These bytes do not count towards
/// [`EXCESS_PATH_BYTES`].
pub const FREE_LOCATION_BYTES: usize = 1_024;
/// Memory that an open needs for each directory above its file, in bytes: the directory's key and an index row.
pub const ANCESTOR_BYTES: usize = 96;
/// Bytes beyond [`FREE_LOCATION_BYTES`] in the locations of all opens and intents together.
pub const EXCESS_PATH_BYTES: u64 = 1 << 30;
/// Bytes beyond [`FREE_LOCATION_BYTES`] in the locations of one session's opens and intents.
pub const SESSION_EXCESS_PATH_BYTES: u64 = 1 << 26;
/// Bytes of names, comments and addresses in settings.
pub const TEXT_BYTES: usize = 4_096;
/// Bytes of a search pattern, and of the last name that a listing gave out.
pub const SEARCH_BYTES: usize = 4_096;
/// End of the range of open ids: the top byte of FileId.Persistent stays free.
pub const OPEN_ID_END: u64 = 1 << 56;

/// Shortens a node's report so that the state accepts it.
pub fn truncate_volume_troubles(troubles: &mut Vec<crate::command::VolumeTrouble>) {
    troubles.truncate(VOLUME_TROUBLES);
    for trouble in troubles {
        truncate_reason(&mut trouble.reason);
    }
}

/// Shortens a text for administrators to what the log accepts.
pub fn truncate_reason(reason: &mut String) {
    reason.truncate(reason.floor_char_boundary(TROUBLE_REASON_BYTES));
}

//! Users, entries of access lists and timers: settings of the whole cluster.

use holdfast_proto::types::{AccessMask, Sid};

/// What a share lets a user or a group do.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ShareEntry {
    pub sid: Sid,
    pub access: AccessMask,
    /// The rights are denied instead of granted. Such entries come first in a share's list.
    pub denied: bool,
}

/// A user, as the logon needs it. `Debug` never shows the hash and the keys.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct UserSettings {
    pub name: String,
    /// MD4 of the password in UTF-16LE.
    pub nt_hash: [u8; 16],
    pub disabled: bool,
    /// The user's SID in access control lists that were written elsewhere. None: a SID of this cluster.
    pub sid: Option<Sid>,
    /// SIDs of the user's groups in such lists, besides the groups that every user is in. Only with `sid`.
    pub groups: Vec<Sid>,
    pub kerberos_keys: KerberosKeys,
}

/// What the cluster keeps of a password. `Debug` shows none of it.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct Credentials {
    pub nt_hash: [u8; 16],
    pub kerberos_keys: KerberosKeys,
}

impl core::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// The keys that Kerberos derives from a password: a salt of 16 bytes, an AES-128 key and an AES-256 key. Empty if they
/// are unknown. Nothing uses them yet. They are kept because they cannot be computed from `nt_hash` later.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct KerberosKeys(pub Vec<u8>);

impl KerberosKeys {
    /// Number of bytes, unless there are none.
    pub const BYTES: usize = 64;

    /// False if the number of bytes is wrong.
    pub fn is_valid(&self) -> bool {
        [0, KerberosKeys::BYTES].contains(&self.0.len())
    }
}

impl core::fmt::Debug for UserSettings {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("UserSettings")
            .field("name", &self.name)
            .field("disabled", &self.disabled)
            .field("sid", &self.sid)
            .field("groups", &self.groups)
            .finish_non_exhaustive()
    }
}

/// The cluster's timers, in milliseconds of replicated time. Set when the cluster is bootstrapped; simulations use
/// shorter ones.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ClusterTimers {
    /// Time to acknowledge the break of a lease.
    pub break_ack_millis: u64,
    /// Time to acknowledge the break of a lease that a persistent open holds.
    pub break_ack_persistent_millis: u64,
    /// How long a request waits in total for leases and opens that stand in its way.
    pub contender_wait_millis: u64,
    /// Timeout of a persistent open if neither its CREATE nor the share sets one.
    pub persistent_millis: u64,
    /// Timeout of a durable open if its CREATE does not set one.
    pub durable_millis: u64,
    /// The longest timeout that a CREATE may request.
    pub durable_max_millis: u64,
    /// Replaces [`crate::state::limits::LOST_OPENS_PER_ENTRY`] unless it is 0, so that simulations reach that limit.
    pub lost_opens_per_entry: u32,
}

impl Default for ClusterTimers {
    fn default() -> ClusterTimers {
        ClusterTimers {
            break_ack_millis: 35_000,
            break_ack_persistent_millis: 180_000,
            contender_wait_millis: 200_000,
            persistent_millis: 180_000,
            durable_millis: 60_000,
            durable_max_millis: 300_000,
            lost_opens_per_entry: 0,
        }
    }
}

/// Lets its holder use the console of any node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ConsoleToken {
    pub name: String,
    /// The first half of the SHA-256 of the secret.
    pub digest: [u8; 16],
    pub read_only: bool,
    /// The token may also see and change users, shares and snapshots, and restore files. Never together with `read_only`.
    pub administers: bool,
}

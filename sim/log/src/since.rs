//! The version of the state machine since which each rule holds. These numbers are in the logs of running clusters, so
//! the contracts do not take them from the machine.

pub const USER_SIDS: u32 = 3;
pub const ADMINISTRATIVE_CLOSES: u32 = 3;
/// Also the longer time for breaks of persistent opens, unsigned shares, and shares that follow links.
pub const SINGLE_NAMES: u32 = 8;
pub const DELEGATION: u32 = 8;
/// Also Kerberos keys, and imports and further settings of shares.
pub const DOMAINS: u32 = 8;
pub const RECLAIM_BY_OLD_NAME: u32 = 8;
pub const RENAME_AWAITS_DELETIONS: u32 = 8;
pub const DELEGATION_BY_DIRECTORY: u32 = 22;
pub const HOST_ACCESS: u32 = 22;
pub const MOVED_OPENS: u32 = 22;
/// Reports about volumes, coherence tests, and storage clients.
pub const STORAGE_HEALTH: u32 = 22;
/// Opens of streams, renames and delegations respect the storage steps of others. Creates can fail untouched.
pub const STEP_CONFLICTS: u32 = 22;
pub const WITHDRAWAL_ENDS_DURABILITY: u32 = 22;
/// Also transactions of settings.
pub const SHARE_POLICIES: u32 = 22;
pub const SAMBA_POLICIES: u32 = 22;
pub const APP_INSTANCE_BY_NAME: u32 = 22;
pub const RESILIENT_SHARE_MODES: u32 = 22;
pub const WINDOWS_SERVICES: u32 = 22;
/// Also ends of nodes in steps.
pub const TAKEOVERS: u32 = 22;
/// Also names that wait for their new directory.
pub const STAGED_CREATES: u32 = 22;
pub const SHARED_DELEGATION: u32 = 22;
pub const DUTY_SESSIONS: u32 = 22;
pub const LOOKUP_VALIDATION: u32 = 22;
pub const SECURITY_BREAKS: u32 = 22;
pub const REMOVAL_AWAITS_ADDRESS_EXPIRY: u32 = 22;
pub const BREAK_AWAITS_LOST_SESSION: u32 = 22;
pub const LEASE_INSTANCES: u32 = 22;
pub const EMPTINESS_VALIDATION: u32 = 22;
pub const OWN_LEASE_KEEPS_DURABLE_OPEN: u32 = 22;
pub const OWN_NAME_AWAITS_CHANGE: u32 = 22;
pub const RENAME_RECHECKS_DELETIONS: u32 = 22;
pub const AWAITED_STEPS: u32 = 22;
pub const OTHER_STORAGE: u32 = 23;
pub const APPLE_OPENS: u32 = 23;
pub const GUARDS: u32 = 23;
pub const WIDE_DELEGATION: u32 = 23;
pub const QUIET_FAILOVER: u32 = 24;
pub const PROMPT_RECALLS: u32 = 24;
pub const ADDRESS_MOVES_AT_FENCE: u32 = 24;
pub const FORWARDED_CHANGES: u32 = 24;
pub const SYNCS_AFTER_A_PROCESS: u32 = 25;
pub const TOLERANT_RECONNECTS: u32 = 25;
pub const SNAPSHOT_NOTES: u32 = 25;
pub const LAST_SNAPSHOT_DECIDES: u32 = 25;
pub const COUNTED_DAYS: u32 = 25;
pub const GUARDED_SHARES: u32 = 25;
pub const RESTORES: u32 = 25;
pub const SHARE_RENAMES: u32 = 25;
pub const ENCRYPTION_BY_DEFAULT: u32 = 25;

//! The version of the state machine since which each rule holds. These numbers are in the logs of running clusters, so
//! the contracts do not take them from the machine.

pub const USER_SIDS: u32 = 2;
pub const ADMINISTRATIVE_CLOSES: u32 = 3;
/// Also the longer time for breaks of persistent opens, unsigned shares, and shares that follow links.
pub const SINGLE_NAMES: u32 = 4;
pub const DELEGATION: u32 = 5;
/// Also Kerberos keys, and imports and further settings of shares.
pub const DOMAINS: u32 = 6;
pub const RECLAIM_BY_OLD_NAME: u32 = 7;
pub const RENAME_AWAITS_DELETIONS: u32 = 8;
pub const DELEGATION_BY_DIRECTORY: u32 = 9;
pub const HOST_ACCESS: u32 = 9;
pub const MOVED_OPENS: u32 = 9;
/// Reports about volumes, coherence tests, and storage clients.
pub const STORAGE_HEALTH: u32 = 10;
/// Opens of streams, renames and delegations respect the storage steps of others. Creates can fail untouched.
pub const STEP_CONFLICTS: u32 = 10;
pub const WITHDRAWAL_ENDS_DURABILITY: u32 = 10;
/// Also transactions of settings.
pub const SHARE_POLICIES: u32 = 10;
pub const SAMBA_POLICIES: u32 = 11;
pub const APP_INSTANCE_BY_NAME: u32 = 12;
pub const RESILIENT_SHARE_MODES: u32 = 12;
pub const WINDOWS_SERVICES: u32 = 13;
/// Also ends of nodes in steps.
pub const TAKEOVERS: u32 = 14;
/// Also names that wait for their new directory.
pub const STAGED_CREATES: u32 = 14;
pub const SHARED_DELEGATION: u32 = 14;
pub const DUTY_SESSIONS: u32 = 15;
pub const LOOKUP_VALIDATION: u32 = 16;
pub const SECURITY_BREAKS: u32 = 16;
pub const REMOVAL_AWAITS_ADDRESS_EXPIRY: u32 = 16;
pub const BREAK_AWAITS_LOST_SESSION: u32 = 17;
pub const LEASE_INSTANCES: u32 = 18;
pub const EMPTINESS_VALIDATION: u32 = 18;
pub const OWN_LEASE_KEEPS_DURABLE_OPEN: u32 = 18;
pub const OWN_NAME_AWAITS_CHANGE: u32 = 20;
pub const RENAME_RECHECKS_DELETIONS: u32 = 21;
pub const AWAITED_STEPS: u32 = 22;

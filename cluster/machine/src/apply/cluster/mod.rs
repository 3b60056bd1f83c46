//! Commands about the cluster as a whole: bootstrap, versions, time, shares, users and volumes.

pub mod activate_version;
pub mod bootstrap_cluster;
pub mod change_password;
pub mod change_privileges;
pub mod change_settings;
pub mod console_tokens;
pub mod count_day;
pub mod groups;
pub mod if_share_unchanged;
pub mod import_users;
pub mod judge_volume;
pub mod put_share;
pub mod put_user;
pub mod record_coherence;
pub mod record_volume_guid;
pub mod remove_share;
pub mod remove_user;
pub mod rename_share;
pub mod set_domain;
pub mod set_encryption;
pub mod shadow_copies;
pub mod share_access;
pub mod tick;
pub mod update_machine_account;
pub mod volume_snapshots;

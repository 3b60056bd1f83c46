//! Export and import of everything that administrators set in a cluster: users, shares, addresses
//! and its own settings.

mod changes;
mod file;
mod import;
mod parsing;
mod problems;

pub(super) use changes::describe_share_change;
pub(super) use file::{SettingsFile, ntlm_rule_name};
pub(super) use import::{ImportPlan, execute, submit};
pub(super) use problems::SettingsProblems;

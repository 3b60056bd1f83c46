//! Export, import and apply of everything that administrators set in a cluster: users, shares, addresses
//! and its own settings.

mod changes;
mod dry_run;
mod file;
mod formats;
mod former_sids;
mod import;
mod parsing;
mod plan;
mod problems;
mod share_section;
pub(super) mod transaction;

pub(super) use changes::{describe_own_settings, describe_share_change};
pub(super) use dry_run::DryRun;
pub(super) use file::{SettingsFile, ntlm_rule_name};
pub(super) use import::{execute, submit};
pub(super) use plan::{PlanMode, PlanStep, SettingsPlan};
pub(super) use problems::SettingsProblems;

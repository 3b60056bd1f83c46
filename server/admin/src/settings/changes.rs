//! Describes what changes, by the keys of the settings file.

use std::collections::BTreeSet;

use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::state::{ClusterState, ShareRecord};
use serde::Serialize;

use super::dry_run::DryRun;
use super::share_section::ShareSection;

/// The settings of a share that differ after a command, such as `read_only = true`. A new share has
/// all of them.
pub fn describe_share_change(state: &ClusterState, name: &str, command: &ClusterCommand) -> String {
    let settings_in = |state: &ClusterState| {
        let part = state.share_by_name(name).map(ShareSection::from_record);
        part.and_then(|part| toml::Table::try_from(part).ok()).unwrap_or_default()
    };
    let mut dry_run = DryRun::new(state);
    if dry_run.apply(command).is_err() {
        // The node's state lags, or the cluster refuses the command, too.
        return format!("{command:?}");
    }
    let before = settings_in(state);
    let after = settings_in(&dry_run.state);
    let changed = after.iter().filter(|(key, value)| before.get(*key) != Some(*value));
    let changed = changed.map(|(key, value)| format!("{key} = {value}"));
    let removed = before.keys().filter(|key| !after.contains_key(*key));
    changed.chain(removed.map(|key| format!("no {key}"))).collect::<Vec<_>>().join("; ")
}

/// The settings of a share that a new share would not have, such as `read_only = true`. Leaves out its place and its entries.
pub fn describe_own_settings(share: &ShareRecord) -> Vec<String> {
    let table = |section: Option<ShareSection>| {
        section.and_then(|section| toml::Table::try_from(section).ok()).unwrap_or_default()
    };
    let defaults = table(ShareSection::with_defaults(&share.settings.name));
    let mut own = table(Some(ShareSection::from_record(share)));
    own.retain(|key, value| {
        !matches!(key, "volume" | "path" | "access") && defaults.get(key) != Some(value)
    });
    own.iter().map(|(key, value)| format!("{key} = {value}")).collect()
}

/// A line for each key that differs between two sections. Secrets are named, but not shown.
pub(super) fn differences<T: Serialize>(before: Option<&T>, after: &T) -> Vec<String> {
    let table = |section: Option<&T>| {
        section.and_then(|section| toml::Table::try_from(section).ok()).unwrap_or_default()
    };
    let old = table(before);
    let new = table(Some(after));
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let describe = |key: &String| match (old.get(key), new.get(key)) {
        (old, new) if old == new => None,
        _ if matches!(key.as_str(), "password_hash" | "kerberos_keys" | "keytab") => {
            Some(format!("{key} changes"))
        }
        (Some(old), Some(new)) => Some(format!("{key}: {old} -> {new}")),
        (None, Some(new)) => Some(format!("{key} = {new}")),
        (_, None) => Some(format!("{key} is removed")),
    };
    keys.into_iter().filter_map(describe).collect()
}

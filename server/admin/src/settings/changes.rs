//! Describes what a command changes in a share, by the keys of the settings file.

use holdfast_cluster::command::Command;
use holdfast_cluster::state::ClusterState;

use super::file::ShareSection;
use super::import::DryRun;

/// The settings of a share that differ after a command, such as `read_only = true`. A new share has
/// all of them.
pub fn describe_share_change(state: &ClusterState, name: &str, command: &Command) -> String {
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

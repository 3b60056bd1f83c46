//! What the console can change. Each change is one call of the admin service, so the console has no rule of its own.

mod accounts;
mod attempts;
mod command_line;
mod nodes;
mod progress;
mod restores;
mod share_options;
mod shares;
mod snapshots;

use async_trait::async_trait;
use holdfast_cluster::state::ClusterState;
use serde::{Deserialize, Deserializer};
use tonic::Status;

use self::accounts::AccountChange;
pub(super) use self::attempts::RecentAttempts;
use self::command_line::CommandLine;
use self::nodes::NodeChange;
pub(super) use self::progress::Progress;
use self::restores::RestoreChange;
pub(super) use self::share_options::ShareOptions;
use self::shares::ShareChange;
use self::snapshots::SnapshotChange;
use super::tokens::Role;
use crate::AdminService;

/// In all methods, `state` has everything that the cluster had acknowledged when the request arrived.
#[async_trait]
pub(super) trait Change: Send + Sync {
    /// The commands that have the same effect. They contain no password.
    fn commands(&self) -> Vec<CommandLine>;

    /// What will happen, in sentences. Changes nothing, and fails where the change certainly would.
    async fn consequences(
        &self,
        service: &AdminService,
        state: &ClusterState,
    ) -> Result<Vec<String>, Status>;

    async fn carry_out(
        &self,
        service: &AdminService,
        attempt: &Attempt,
    ) -> Result<Progress, Status>;

    /// How far the change is, by what any node can see of its effect. Never begins the change.
    async fn follow(
        &self,
        service: &AdminService,
        state: &ClusterState,
        attempt: &Attempt,
    ) -> Result<Progress, Status>;
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum AnyChange {
    Account(AccountChange),
    Share(Box<ShareChange>),
    Snapshot(SnapshotChange),
    Restore(RestoreChange),
    Node(NodeChange),
}

/// One try of the page to preview or to make a change.
#[derive(Clone, Default, Deserialize)]
pub(super) struct Attempt {
    /// Chosen by the page, so that it can ask for the outcome without ever having got a reply. Also the id of a job.
    id: String,
    /// How long ago the page has begun the attempt.
    age_millis: u64,
    /// From the last [`Progress`] of the attempt.
    cursor: String,
}

impl AnyChange {
    pub fn required_role(&self) -> Role {
        match self {
            AnyChange::Node(_) => Role::Operator,
            _ => Role::Administrator,
        }
    }

    pub fn get(&self) -> &dyn Change {
        match self {
            AnyChange::Account(change) => change,
            AnyChange::Share(change) => &**change,
            AnyChange::Snapshot(change) => change,
            AnyChange::Restore(change) => change,
            AnyChange::Node(change) => change,
        }
    }

    pub fn command_lines(&self) -> Vec<String> {
        self.get().commands().iter().map(CommandLine::to_string).collect()
    }
}

/// JavaScript's numbers have only 53 bits.
fn number_from_string<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
}

/// The first names of a list in quotation marks, and the number of the others.
fn quoted_list(names: &[impl AsRef<str>]) -> String {
    const SHOWN_MAX: usize = 8;
    let shown = names.iter().take(SHOWN_MAX).map(|name| format!("\"{}\"", name.as_ref()));
    let shown = Vec::from_iter(shown).join(", ");
    match names.len().saturating_sub(SHOWN_MAX) {
        0 => shown,
        others => format!("{shown} and {others} more"),
    }
}

//! Plays many histories on one server, each in a directory of its own.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_proto::NtStatus;
use tokio::time::{Instant, sleep};

use crate::deviation::ModelTolerances;
use crate::history::{History, ServerFeature, ServerFeatures, ServerTopology};
use crate::player::{
    DirectorySession, HistoryOutcome, HistoryVerdict, HistoryViolation, SessionPool, TargetServer,
    WorkspaceError, play,
};
use crate::shrink::shrink;

/// The pause before work on a directory is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Histories on one server. Several can be played at once.
pub struct HistoryCampaign {
    pub target: TargetServer,
    pub tolerances: ModelTolerances,
    /// The directory that holds those of the histories, from the root of the share.
    directory: String,
    histories_started: AtomicUsize,
}

/// What is done with a directory.
#[derive(Clone, Copy)]
enum DirectoryAction {
    Create,
    Remove,
}

impl HistoryCampaign {
    /// A campaign in `directory`, which [`Self::create_directory`] creates.
    pub fn new(
        target: TargetServer,
        tolerances: ModelTolerances,
        directory: String,
    ) -> HistoryCampaign {
        HistoryCampaign { target, tolerances, directory, histories_started: AtomicUsize::new(0) }
    }

    pub fn topology(&self, mut features: ServerFeatures) -> ServerTopology {
        let shares: Vec<_> = self.target.shares.iter().map(|share| share.kind).collect();
        // Application instances count within one share, and the model distinguishes shares only by their kind.
        if shares.len() > 1 && !matches!(shares[..], [a, b] if a != b) {
            features.remove(&ServerFeature::AppInstances);
        }
        ServerTopology {
            nodes: self.target.nodes.len() as u8,
            shares,
            features,
            allows_macs: false,
        }
    }

    pub fn directory(&self) -> &str {
        &self.directory
    }

    /// Finds out what the server offers, and checks that all nodes and shares show the directory of the campaign.
    ///
    /// # Errors
    /// A node refuses, or cannot be reached.
    pub async fn probe(&self) -> Result<ServerTopology, WorkspaceError> {
        for node in 0..self.target.nodes.len() {
            for share in 0..self.target.shares.len() {
                match DirectorySession::connect(&self.target, node, share)
                    .await?
                    .list(self.target.shares[share].path_of(&self.directory))
                    .await
                {
                    Err(WorkspaceError::Refused(
                        _,
                        NtStatus::OBJECT_NAME_NOT_FOUND | NtStatus::OBJECT_PATH_NOT_FOUND,
                    )) => {
                        return Err(WorkspaceError::OtherFiles(
                            self.target.nodes[node],
                            self.target.shares[share].name.clone(),
                        ));
                    }
                    listed => listed?,
                };
            }
        }
        Ok(self.topology(
            DirectorySession::connect(&self.target, 0, 0).await?.probe(&self.directory).await?,
        ))
    }

    /// Creates the directory of the campaign.
    ///
    /// # Errors
    /// The server refuses, or cannot be reached.
    pub async fn create_directory(&self) -> Result<(), WorkspaceError> {
        self.retry_on_nodes(DirectoryAction::Create, &self.directory, 0).await
    }

    /// Removes the directory of the campaign with everything in it.
    ///
    /// # Errors
    /// The server refuses, or cannot be reached.
    pub async fn remove_directory(&self) -> Result<(), WorkspaceError> {
        self.retry_on_nodes(DirectoryAction::Remove, &self.directory, 0).await
    }

    /// Plays a history in a new directory, and removes that.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub async fn play(&self, history: &History) -> Result<HistoryOutcome, WorkspaceError> {
        let (number, directory) = self.create_history_directory().await?;
        let outcome =
            play(history, &self.target, &directory, &self.tolerances, &mut SessionPool::default())
                .await;
        // The server may keep opens that their clients cannot reclaim. The directory then goes with that of the
        // campaign.
        let _ = self.try_on_node(DirectoryAction::Remove, &directory, number).await;
        Ok(outcome)
    }

    /// Plays a history in a new directory, and leaves that behind.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub async fn play_without_cleanup(
        &self,
        history: &History,
    ) -> Result<HistoryOutcome, WorkspaceError> {
        let (_, directory) = self.create_history_directory().await?;
        Ok(play(history, &self.target, &directory, &self.tolerances, &mut SessionPool::default())
            .await)
    }

    /// Like [`Self::play_without_cleanup`], with the sessions of earlier histories. Only for a server that does not fail.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub async fn play_in_pool(
        &self,
        history: &History,
        pool: &mut SessionPool,
    ) -> Result<HistoryOutcome, WorkspaceError> {
        let (_, directory) = self.next_history_directory();
        DirectorySession::create_directory_in_pool(&self.target, pool, &directory).await?;
        Ok(play(history, &self.target, &directory, &self.tolerances, pool).await)
    }

    /// Returns the number of the next history, and the path of its directory.
    fn next_history_directory(&self) -> (usize, String) {
        let number = self.histories_started.fetch_add(1, Ordering::Relaxed);
        (number, format!("{}\\{number}", self.directory))
    }

    async fn create_history_directory(&self) -> Result<(usize, String), WorkspaceError> {
        let (number, directory) = self.next_history_directory();
        self.retry_on_nodes(DirectoryAction::Create, &directory, number).await?;
        Ok((number, directory))
    }

    /// The number of histories that were begun, including those of shrinking.
    pub fn histories_started(&self) -> usize {
        self.histories_started.load(Ordering::Relaxed)
    }

    /// Shortens a violation by up to `attempts` further histories. If the future is dropped, the shortest one so far stays.
    pub async fn shrink(&self, violation: &mut HistoryViolation, attempts: usize) {
        let play = |history| async move {
            match self.play(&history).await {
                Ok(HistoryOutcome { verdict: HistoryVerdict::Violated(violation), .. }) => {
                    Some(violation)
                }
                // The longer history stays.
                Ok(_) | Err(_) => None,
            }
        };
        shrink(violation, attempts, play).await
    }

    async fn try_on_node(
        &self,
        action: DirectoryAction,
        path: &str,
        node: usize,
    ) -> Result<(), WorkspaceError> {
        let workspace = DirectorySession::connect(&self.target, node, 0).await?;
        match action {
            DirectoryAction::Create => workspace.create_directory(path).await,
            DirectoryAction::Remove => workspace.remove_tree(path).await,
        }
    }

    /// Performs an action through the node `first_node`. It tries the others too if nodes may fail, or if opens must
    /// time out.
    async fn retry_on_nodes(
        &self,
        action: DirectoryAction,
        path: &str,
        first_node: usize,
    ) -> Result<(), WorkspaceError> {
        let deadline =
            Instant::now() + self.target.timeouts.handle_timeout() + self.target.timeouts.response;
        let mut node = first_node;
        loop {
            let error = match self.try_on_node(action, path, node).await {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            let done_by_earlier_attempt = match action {
                DirectoryAction::Create => NtStatus::OBJECT_NAME_COLLISION,
                DirectoryAction::Remove => NtStatus::OBJECT_NAME_NOT_FOUND,
            };
            if node != first_node
                && matches!(&error, WorkspaceError::Refused(at, status) if at == path && *status == done_by_earlier_attempt)
            {
                return Ok(());
            }
            let is_in_use =
                matches!((action, &error), (DirectoryAction::Remove, WorkspaceError::Refused(..)));
            if !(self.tolerances.failures || is_in_use) || Instant::now() > deadline {
                return Err(error);
            }
            node += 1;
            sleep(RETRY_PAUSE).await;
        }
    }
}

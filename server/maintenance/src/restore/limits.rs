//! Lifts the size limits of shares while the old and the new files of a restore count for them at the same time.
//!
//! The limits are set again from the cluster's settings, so nothing has to be remembered, and a change in between is not lost.

use std::fs::File;
use std::path::PathBuf;

use holdfast_admin::pb;
use holdfast_host::config::NodeConfig;
use holdfast_terminal::{CommandResult, block_on};

use crate::local_node::connect;
use crate::quota::{directory_limit, set_enforced_limit};
use crate::tree::walk::is_within;

#[derive(Clone, Copy)]
pub enum LimitScope<'p> {
    /// The shares above and beneath a path of the volume.
    Around(&'p str),
    /// A share of the whole volume. The records of restores count for its limit.
    VolumeRoot,
}

/// The limits of one volume's shares.
pub struct ShareLimits {
    pub config: NodeConfig,
    pub volume: u64,
    pub root: PathBuf,
}

impl ShareLimits {
    pub fn shares(&self) -> anyhow::Result<Vec<pb::Share>> {
        let mut shares = block_on(async { Ok(connect(&self.config).await?.shares().await?) })?;
        shares.retain(|share| share.volume == self.volume);
        Ok(shares)
    }

    /// The caller must have a job that is not settled yet: settling it sets the limits again.
    pub fn lift(&self, scope: LimitScope<'_>) -> CommandResult {
        self.for_each(scope, |share, _| set_enforced_limit(&self.root, share, None))
    }

    pub fn without<T>(
        &self,
        scope: LimitScope<'_>,
        work: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        // The node may be down. A limit that stays in force can only make the work fail.
        let lifted = self.lift(scope);
        let result = work();
        let reinstated = self.for_each(scope, |share, limit| {
            // A quota of btrfs counts deleted files until their transaction commits.
            rustix::fs::syncfs(File::open(&self.root)?)?;
            set_enforced_limit(&self.root, share, Some(limit))
        });
        result.and_then(|value| lifted.and(reinstated).map(|()| value))
    }

    fn for_each(
        &self,
        scope: LimitScope<'_>,
        set: impl Fn(&pb::Share, u64) -> CommandResult,
    ) -> CommandResult {
        let shares = self.shares()?;
        for share in &shares {
            let directory = share.path.trim_matches('/');
            let is_in_scope = match scope {
                LimitScope::Around(path) => {
                    is_within(path, directory) || is_within(directory, path)
                }
                LimitScope::VolumeRoot => directory.is_empty(),
            };
            if is_in_scope && let Some(limit) = directory_limit(&self.root, share, &shares) {
                set(share, limit)?;
            }
        }
        Ok(())
    }
}

//! What a staged create promises if it fails: it deletes nothing, because its name may denote another file.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use holdfast_cluster::outcome::DutyKind;
use holdfast_proto::types::FileKey;

use crate::cluster::LogCluster;

/// The staged files that have never had a name.
#[derive(Default)]
pub struct UnnamedFiles(BTreeSet<FileKey>);

impl UnnamedFiles {
    /// Must see the cluster after each command.
    pub fn check(&mut self, cluster: &LogCluster) -> Result<()> {
        let state = &cluster.log.state;
        self.0.extend(state.intents().filter_map(|(_, intent)| Some(intent.staged?.file)));
        self.0.retain(|file| cluster.tree.link_count(*file) == 0);
        for record in state.duties() {
            if let DutyKind::Delete { file, location, .. } = &record.duty.kind {
                ensure!(!self.0.contains(file), "a failed create deletes {}", location.path);
            }
        }
        Ok(())
    }
}

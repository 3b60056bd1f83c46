//! What administrators see of a session ([MS-SMB2] 3.3.4.18, 3.3.4.19).

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_proto::pb::doctor as pb;

use super::{Session, TreeConnect};

impl Session {
    /// Describes the session at `now`, by the boot clock. None once it has no connection.
    pub fn activity(&self, now: Duration) -> Option<pb::SessionActivity> {
        let connection = self.connection()?;
        let address = connection.client_address().map(|address| address.to_string());
        let logon = *self.logon.lock();
        let seconds_since = |time: Duration| now.saturating_sub(time).as_secs() as u32;
        let tables = self.tables.lock();
        let mut opens = BTreeMap::<u32, u32>::new();
        for open in tables.opens.values() {
            *opens.entry(open.tree()).or_default() += 1;
        }
        let trees = tables.trees.iter().map(|(id, tree)| pb::TreeActivity {
            share: match tree {
                TreeConnect::Disk(tree) => Some(tree.share.0),
                TreeConnect::Ipc(_) => None,
            },
            opens: opens.get(id).copied().unwrap_or(0),
            connected_seconds: tables.tree_times.get(id).copied().map_or(0, seconds_since),
        });
        Some(pb::SessionActivity {
            session: self.id.0,
            user: self.user.clone(),
            client: address.unwrap_or_else(|| connection.peer.clone()),
            connected_seconds: seconds_since(logon.started_at),
            idle_seconds: seconds_since(logon.checked_at),
            trees: trees.collect(),
        })
    }
}

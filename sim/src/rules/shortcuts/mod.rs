//! Cases that dwell on one shortcut: first in the simulation of the log alone, then in the run's cluster.

mod claims;
mod deferred_ends;
mod elections;
mod node_leases;
mod staged_creates;
mod takeovers;
mod tree_watches;
mod trees;

use std::time::Duration;

use holdfast_log_sim::shortcuts::{
    CommandFocus, check_claims, check_focused_commands, check_lease_grants,
};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{AccessMask, FileId, LeaseState, OplockLevel};

use super::client::{LogonRequest, RuleClient};
use super::log_simulation::check_cases;
use super::node_faults::{expect_within, separate};
use super::{RuleResult, RuleRun, RuleViolation, requests};
use crate::plan::Shortcut;
use crate::world::CrashKind;

/// Longer than any case, and than an open needs to be taken over, in milliseconds.
const HANDLE_TIMEOUT: u32 = 60_000;
const RESTART_DELAY: Duration = Duration::from_millis(50);

pub async fn check(run: &mut RuleRun, shortcut: Shortcut) -> RuleResult {
    let mut check_log =
        |focus, cases| check_cases(run, cases, |seed| check_focused_commands(focus, seed));
    match shortcut {
        Shortcut::Claims => {
            check_log(CommandFocus::SharedDelegations, 15)?;
            check_cases(run, 120, check_claims)?;
            claims::check(run).await
        }
        Shortcut::StagedCreates => {
            check_log(CommandFocus::StagedCreates, 40)?;
            staged_creates::check(run).await
        }
        Shortcut::DeferredEnds => {
            check_log(CommandFocus::DeferredEnds, 40)?;
            deferred_ends::check(run).await
        }
        Shortcut::Takeovers => {
            check_log(CommandFocus::Takeovers, 70)?;
            takeovers::check(run).await
        }
        Shortcut::Trees => {
            check_log(CommandFocus::Trees, 60)?;
            trees::check(run).await?;
            tree_watches::check(run).await
        }
        Shortcut::EarlyElections => elections::check(run).await,
        Shortcut::NodeLeases => {
            check_cases(run, 40, check_lease_grants)?;
            node_leases::check(run).await
        }
    }
}

impl RuleRun {
    async fn leader(&self) -> RuleResult<u64> {
        self.world.leader().await.ok_or_else(|| RuleViolation("no node leads".to_owned()))
    }

    /// A new client of the share that is continuously available.
    async fn client_on(&mut self, node: u64) -> RuleResult<RuleClient> {
        let logon = LogonRequest { node, ..self.logon_request(&RuleRun::share_name(true)) };
        self.log_on(logon).await
    }

    /// A client on each node, in the order of the nodes.
    async fn client_on_each_node(&mut self) -> RuleResult<Vec<RuleClient>> {
        let mut clients = Vec::new();
        for node in 1..=self.world.plan.nodes {
            clients.push(self.client_on(node).await?);
        }
        Ok(clients)
    }

    async fn new_directory(&mut self, client: &RuleClient) -> RuleResult<String> {
        let name = self.new_name();
        client.open_briefly(requests::create_directory(&name)).await?;
        Ok(name)
    }

    /// Opens a directory, and asks for a lease on its listing.
    fn leased_directory(&mut self, name: &str) -> CreateRequest {
        let mut request = requests::open(name, AccessMask::READ_DATA);
        request.requested_oplock_level = OplockLevel::LEASE;
        request.contexts.lease = Some(requests::lease(self.new_guid(), LeaseState::RH, true));
        request
    }

    /// Kills a node's process, which starts again at once.
    fn restart(&self, node: u64) {
        self.world.crash(node, CrashKind::Process, RESTART_DELAY);
    }
}

/// The status with which a request for changes of names and sizes ends.
async fn watch(client: &RuleClient, file_id: FileId, is_tree: bool) -> RuleResult<NtStatus> {
    Ok(client.request(requests::watch(file_id, is_tree)).await?.0)
}

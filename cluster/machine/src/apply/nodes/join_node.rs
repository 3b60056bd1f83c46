//! Starts a new incarnation of a node, and ends the previous one if that is still recorded as running.

use holdfast_proto::types::{Incarnation, NodeId};

use super::incarnation_end::{HostBoot, survival_rule};
use crate::apply::*;
use crate::command::{FenceProof, NodeIdentity};
use crate::legacy::LegacyRule;
use crate::require;
use crate::state::{IncarnationEnd, NodeRecord, NodeStatus, ScopedProof, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn join_node(
        &mut self,
        node: NodeId,
        identity: &NodeIdentity,
        proof: &FenceProof,
    ) -> CommandResult {
        self.check_identity(identity)?;
        if identity.supported_version() < self.state.version() {
            return Err(CommandRefusal::OldVersion);
        }
        if self.state.is_removed(node) {
            return Err(CommandRefusal::Removed);
        }
        let previous = self.state.node(node).cloned();
        if let Some(record) = &previous {
            if record.join_sequence == self.submit.sequence {
                sometimes!("join_sent_twice");
                return match record.has_ended() || record.is_partially_fenced() {
                    false => Ok(joined_outcome(record)),
                    true => Err(CommandRefusal::NodeGone),
                };
            }
            self.check_rejoin(node, record, identity, proof)?;
        } else if self.state.nodes.len() >= limits::NODES {
            return Err(CommandRefusal::InsufficientResources);
        }
        if previous.as_ref().is_some_and(|record| record.identity.boot_id != identity.boot_id) {
            self.forget_kernel_of(node);
        }
        let restarted = previous.as_ref().is_some_and(|record| !record.has_ended());
        if let Some(record) = previous.filter(|record| !record.has_ended()) {
            sometimes!("join_ends_an_earlier_life");
            let boot = match record.identity.boot_id == identity.boot_id {
                true => HostBoot::Same,
                false => HostBoot::OtherOrUnknown,
            };
            let earlier = record.node_incarnation(node);
            let end = IncarnationEnd::Fenced(proof.clone());
            self.end_incarnation(earlier, end, survival_rule(proof, boot));
            if boot == HostBoot::Same {
                self.inherit_volumes(
                    earlier,
                    NodeIncarnation { node, number: Incarnation(self.index) },
                );
            }
        }
        // If no other node ended the earlier incarnation, all nodes may have been down.
        let all_ended = self.state.nodes().all(|(_, record)| record.has_ended());
        if restarted || all_ended {
            self.extend_reconnect_deadlines();
        }
        self.state.counters.joins += 1;
        let record = NodeRecord {
            identity: identity.clone(),
            incarnation: Incarnation(self.index),
            session_prefix: self.state.counters.joins,
            join_sequence: self.submit.sequence,
            status: NodeStatus::Live,
            unfenced_volumes: BTreeSet::new(),
            fencers: BTreeSet::new(),
            volume_troubles: Vec::new(),
        };
        let outcome = joined_outcome(&record);
        let replaced = self.state.nodes.insert(node, record);
        invariant!(
            replaced.is_none_or(|record| record.has_ended()),
            "a node has one running incarnation"
        );
        self.reassign_orphaned_steps();
        Ok(outcome)
    }

    fn check_identity(&self, identity: &NodeIdentity) -> Result<(), CommandRefusal> {
        let fits = |text: &String| text.len() <= limits::TEXT_BYTES;
        let NodeIdentity { name, smb_address, peer_address, boot_id, lock_path, .. } = identity;
        let clients = &identity.storage_clients;
        let clients_fit = clients.len() <= limits::FENCE_PROOF_VOLUMES
            && clients.iter().all(|client| fits(&client.file_system) && fits(&client.address));
        let is_within_limits =
            [name, smb_address, peer_address, boot_id, lock_path].into_iter().all(fits)
                && identity.fence_command_volumes.len() <= limits::FENCE_PROOF_VOLUMES
                && (clients_fit || self.state.has_legacy_rule(LegacyRule::UnlimitedStorageClients))
                && (fits(&identity.dns_name)
                    || self.state.has_legacy_rule(LegacyRule::UnlimitedDnsName));
        require!(is_within_limits, CommandRefusal::InvalidParameter);
        Ok(())
    }

    /// Checks the join of a node that has joined before. The node must have the same data directory, and its `previous`
    /// incarnation must have ended, or `proof` must fence it on every volume that it uses.
    fn check_rejoin(
        &self,
        node: NodeId,
        previous: &NodeRecord,
        identity: &NodeIdentity,
        proof: &FenceProof,
    ) -> Result<(), CommandRefusal> {
        let previous_directory = previous.identity.data_directory_id;
        let is_other_directory =
            previous_directory.is_some() && previous_directory != identity.data_directory_id;
        require!(!is_other_directory, CommandRefusal::OtherDirectory);
        let same_boot = previous.identity.boot_id == identity.boot_id;
        let is_proof_contradicted = matches!(proof, FenceProof::HostRebooted) && same_boot;
        let scoped_proof = ScopedProof { proof, volumes: &[] };
        let incarnation = previous.node_incarnation(node);
        let is_proof_complete = scoped_proof.is_valid(self.state, &previous.identity)
            && self.state.unfenced_volumes_after(incarnation, scoped_proof).is_empty();
        if !previous.has_ended() && (is_proof_contradicted || !is_proof_complete) {
            sometimes!("join_waits_for_the_proof_of_an_earlier_life");
            return Err(CommandRefusal::NodeLives);
        }
        Ok(())
    }
}

fn joined_outcome(record: &NodeRecord) -> Outcome {
    Outcome::Joined { incarnation: record.incarnation, session_prefix: record.session_prefix }
}

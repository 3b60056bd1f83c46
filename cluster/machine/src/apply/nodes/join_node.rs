//! Begins a new life of a node.

use holdfast_proto::types::{Incarnation, NodeId};

use super::life_end::survivors;
use crate::apply::*;
use crate::command::{FenceProof, NodeIdentity};
use crate::planted::{self, PlantedBug};
use crate::state::{NodeEnd, NodeRecord, NodeStatus, ScopedProof, limits};
use crate::version;

impl Transition<'_> {
    pub(in crate::apply) fn join_node(
        &mut self,
        node: NodeId,
        identity: &NodeIdentity,
        proof: &FenceProof,
    ) -> Verdict {
        check_identity(identity)?;
        // Older replicas do not see the clients, and would accept the join.
        if self.state.version() >= version::FENCE_DETAILS && !clients_fit(identity) {
            return Err(Refusal::InvalidParameter);
        }
        if identity.known_version() < self.state.version() {
            return Err(Refusal::OldVersion);
        }
        if self.state.is_removed(node) {
            return Err(Refusal::Removed);
        }
        let before = self.state.node(node).cloned();
        if let Some(record) = &before {
            if record.join_sequence == self.submit.sequence {
                sometimes!("join_sent_twice");
                return match record.has_ended() || record.is_doomed() {
                    false => Ok(joined(record)),
                    true => Err(Refusal::NodeGone),
                };
            }
            let known = record.identity.folder;
            let is_other = known.is_some() && known != identity.folder;
            if is_other && !planted::is(PlantedBug::WipedNodeRejoins) {
                return Err(Refusal::OtherFolder);
            }
            let same_boot = record.identity.boot_id == identity.boot_id;
            let contradicts = matches!(proof, FenceProof::HostRebooted) && same_boot;
            let shown = ScopedProof { proof, volumes: &[] };
            let proves = shown.is_valid(self.state, &record.identity)
                && self.state.left_after(record.life(node), shown).is_empty();
            if !record.has_ended() && (contradicts || !proves) {
                sometimes!("join_waits_for_the_proof_of_an_earlier_life");
                return Err(Refusal::NodeLives);
            }
        } else if self.state.nodes.len() >= limits::NODES {
            return Err(Refusal::InsufficientResources);
        }
        let restarted = before.as_ref().is_some_and(|record| !record.has_ended());
        if let Some(record) = before.filter(|record| !record.has_ended()) {
            sometimes!("join_ends_an_earlier_life");
            let same_boot = record.identity.boot_id == identity.boot_id;
            let end = NodeEnd::Fenced(proof.clone());
            self.end_life(record.life(node), end, survivors(proof, same_boot));
        }
        // If no other node ended the earlier life, all nodes may have been down.
        let alone = self.state.nodes().all(|(_, record)| record.has_ended());
        if restarted || alone {
            self.push_deadlines();
        }
        self.state.counters.joins += 1;
        let record = NodeRecord {
            identity: identity.clone(),
            incarnation: Incarnation(self.index),
            session_prefix: self.state.counters.joins,
            join_sequence: self.submit.sequence,
            status: NodeStatus::Live,
            left: BTreeSet::new(),
            fencers: BTreeSet::new(),
            volume_troubles: Vec::new(),
        };
        let outcome = joined(&record);
        self.state.nodes.insert(node, record);
        self.inherit();
        Ok(outcome)
    }
}

fn joined(record: &NodeRecord) -> Outcome {
    Outcome::Joined { incarnation: record.incarnation, session_prefix: record.session_prefix }
}

fn clients_fit(identity: &NodeIdentity) -> bool {
    let clients = &identity.storage_clients;
    let mut texts = clients.iter().flat_map(|client| [&client.file_system, &client.address]);
    clients.len() <= limits::PROVEN_VOLUMES && texts.all(|text| text.len() <= limits::TEXT_BYTES)
}

fn check_identity(identity: &NodeIdentity) -> Result<(), Refusal> {
    let texts = [
        &identity.name,
        &identity.smb_address,
        &identity.peer_address,
        &identity.boot_id,
        &identity.lock_path,
    ];
    let fits = texts.iter().all(|text| text.len() <= limits::TEXT_BYTES)
        && identity.volumes_by_command.len() <= limits::PROVEN_VOLUMES;
    match fits {
        true => Ok(()),
        false => Err(Refusal::InvalidParameter),
    }
}

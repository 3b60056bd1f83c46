//! The end of an incarnation, by a fence proof or gracefully: everything that it served is released.

use holdfast_proto::types::{ClientGuid, OpenId, VolumeId};

use crate::apply::opens::open_end::SurvivalRule;
use crate::apply::*;
use crate::command::FenceProof;

use crate::state::{IncarnationEnd, LostIncarnation, NodeStatus};

impl StateTransition<'_> {
    /// Ends an incarnation. Its opens wait for their clients or are closed, its sessions and waiting requests end, and
    /// its intents and duties get another owner.
    pub(in crate::apply) fn end_incarnation(
        &mut self,
        incarnation: NodeIncarnation,
        end: IncarnationEnd,
        survival: SurvivalRule,
    ) {
        let Some(record) = self.state.nodes.get_mut(&incarnation.node) else { return };
        if record.incarnation != incarnation.number || record.has_ended() {
            return;
        }
        let proof = match &end {
            IncarnationEnd::Fenced(proof) => Some(proof.clone()),
            IncarnationEnd::Left => None,
        };
        record.status = NodeStatus::Ended(end);
        record.unfenced_volumes.clear();
        record.fencers.clear();
        record.volume_troubles.clear();
        self.deactivate(incarnation, proof.as_ref());
        self.end_delegations(incarnation);
        let lost = LostIncarnation {
            incarnation,
            was_fenced: proof.is_some(),
            lost_page_cache: survival == SurvivalRule::ReclaimableIfStable,
        };
        if lost.lost_page_cache {
            self.close_opens_cached_at(incarnation.node);
        }
        self.end_or_defer_sessions(lost);
        invariant!(
            self.state.node_open_count(incarnation) == 0
                || self.state.lost_incarnations.contains_key(&incarnation),
            "the opens of an incarnation end with it, or in later entries"
        );
        self.reassign_orphaned_steps();
        self.emit(Effect::IncarnationEnded { incarnation });
    }

    /// Fences an incarnation on all volumes except `unfenced_volumes`. Its opens, delegations and storage steps on the
    /// fenced ones are released as in [`Self::end_incarnation`], and it gets nothing new. Its sessions stay for its
    /// remaining opens.
    pub(in crate::apply) fn fence_partially(
        &mut self,
        incarnation: NodeIncarnation,
        unfenced_volumes: BTreeSet<VolumeId>,
        proof: &FenceProof,
    ) {
        let fencer = self.submit.node;
        let Some(record) = self.state.nodes.get_mut(&incarnation.node) else {
            return inconsistency::report("an unknown node is fenced");
        };
        if record.unfenced_volumes == unfenced_volumes {
            return;
        }
        sometimes!("proven_for_one_volume_alone");
        invariant!(
            record.unfenced_volumes.is_empty()
                || unfenced_volumes.is_subset(&record.unfenced_volumes),
            "a fence is never lifted"
        );
        record.unfenced_volumes = unfenced_volumes;
        if record.status == NodeStatus::Live {
            record.status = NodeStatus::Suspected { fencer };
        }
        self.deactivate(incarnation, Some(proof));
        self.end_delegations(incarnation);
        let is_on_fenced_volume = |open: &OpenId| {
            let file = self.state.file_of_open(*open);
            file.is_some_and(|file| self.state.is_fenced_on(incarnation, file.volume))
        };
        let opens: Vec<OpenId> =
            self.state.node_opens(incarnation).filter(is_on_fenced_volume).collect();
        self.report_lost_changes(&opens);
        let survival = survival_rule(proof, HostBoot::OtherOrUnknown);
        if survival == SurvivalRule::ReclaimableIfStable {
            self.close_opens_cached_at(incarnation.node);
        }
        let (detached, duties) = self.detach_or_close(opens, survival);
        self.await_syncs(incarnation.node, &detached);
        let sessions =
            self.state.node_sessions(incarnation).filter_map(|id| self.state.session(id));
        let clients: BTreeSet<ClientGuid> = sessions.map(|session| session.client_guid).collect();
        for client in clients {
            self.on_client_disconnected(client, incarnation);
        }
        for duty in duties {
            self.dispatch_duty(duty);
        }
        self.reassign_orphaned_steps();
    }

    /// Drops the submit history, waiting requests and floating addresses of an incarnation that has ended or is
    /// partially fenced. `proof` is none if it has left gracefully.
    fn deactivate(&mut self, incarnation: NodeIncarnation, proof: Option<&FenceProof>) {
        self.state.submit_histories.remove(&incarnation);
        self.drop_waits_of(incarnation);
        // The addresses are taken while the sessions still exist, because these list the connected clients.
        self.revoke_addresses(incarnation, proof);
    }

    /// Gives each disconnected open at least its whole timeout again. The cluster may have been down, so that clients
    /// could not reconnect.
    pub(in crate::apply) fn extend_reconnect_deadlines(&mut self) {
        let by_client = &self.state.indexes.disconnected_opens;
        sometimes!("deadlines_begin_anew", by_client.iter().next().is_some());
        if !self.legacy_extend_each_deadline() {
            self.state.timeouts_restarted_at = Some(self.state.time);
        }
    }
}

/// Whether the host of an ended incarnation still runs the same kernel, with all data in its page cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum HostBoot {
    /// The node has joined again with the same boot id.
    Same,
    OtherOrUnknown,
}

/// Which opens survive an incarnation that `proof` has ended.
pub(in crate::apply) fn survival_rule(proof: &FenceProof, boot: HostBoot) -> SurvivalRule {
    match proof {
        FenceProof::ProcessEnded { .. } => SurvivalRule::Reclaimable,
        FenceProof::Rejoined if boot == HostBoot::Same => SurvivalRule::Reclaimable,
        // The host may have lost its power, or its access to the storage, before it wrote all data.
        FenceProof::Rejoined
        | FenceProof::HostRebooted
        | FenceProof::Command { .. }
        | FenceProof::LeaseExpired => SurvivalRule::ReclaimableIfStable,
    }
}

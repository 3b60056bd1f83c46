//! The end of a node's life, by proof or in order: one entry moves everything that it served.

use holdfast_proto::types::{ClientGuid, OpenId, VolumeId};

use crate::apply::opens::open_end::Survivors;
use crate::apply::settlement::in_order;
use crate::apply::*;
use crate::command::FenceProof;
use crate::state::{Binding, NodeEnd, NodeStatus};

impl Transition<'_> {
    /// Ends a life. Its opens wait for their clients or are closed, its sessions and waiting requests end, and its
    /// intents and duties get another owner.
    pub(in crate::apply) fn end_life(
        &mut self,
        life: NodeLife,
        end: NodeEnd,
        survivors: Survivors,
    ) {
        let Some(record) = self.state.nodes.get_mut(&life.node) else { return };
        if record.incarnation != life.incarnation || record.has_ended() {
            return;
        }
        let proof = match &end {
            NodeEnd::Fenced(proof) => Some(proof.clone()),
            NodeEnd::Left => None,
        };
        record.status = NodeStatus::Ended(end);
        record.left.clear();
        record.fencers.clear();
        record.volume_troubles.clear();
        self.withdraw(life, proof.as_ref());
        self.end_delegations(life);
        let opens = in_order(self.state.node_opens(life).collect());
        if proof.is_some() {
            self.tell_lost(&opens);
        }
        let (_, duties) = self.detach_or_close(opens, survivors);
        self.forget_sessions(&self.state.node_sessions(life).collect());
        for duty in duties {
            self.hand_over(duty);
        }
        self.inherit();
        self.effect(Effect::NodeEnded { life });
    }

    /// Fences a life on all volumes but those that are `left`. What it served on the others moves as at the end of a
    /// life, and it gets nothing new. Its sessions stay for what it still holds.
    pub(in crate::apply) fn leave_only(
        &mut self,
        life: NodeLife,
        left: BTreeSet<VolumeId>,
        proof: &FenceProof,
    ) {
        let fencer = self.submit.node;
        let Some(record) = self.state.nodes.get_mut(&life.node) else { return };
        if record.left == left {
            return;
        }
        sometimes!("proven_for_one_volume_alone");
        record.left = left;
        if record.status == NodeStatus::Live {
            record.status = NodeStatus::Suspected { fencer };
        }
        self.withdraw(life, Some(proof));
        self.end_delegations(life);
        let cut_off = |open: &OpenId| {
            let file = self.state.file_of(*open);
            file.is_some_and(|file| self.state.is_cut_off(life, file.volume))
        };
        let opens = in_order(self.state.node_opens(life).filter(cut_off).collect());
        self.tell_lost(&opens);
        let (_, duties) = self.detach_or_close(opens, survivors(proof, false));
        let sessions = self.state.node_sessions(life).filter_map(|id| self.state.session(id));
        let clients: BTreeSet<ClientGuid> = sessions.map(|session| session.client_guid).collect();
        for client in clients {
            self.client_left(client, life);
        }
        for duty in duties {
            self.hand_over(duty);
        }
        self.inherit();
    }

    /// Drops the submit history, waiting requests and floating addresses of a life that is over or doomed.
    fn withdraw(&mut self, life: NodeLife, proof: Option<&FenceProof>) {
        self.state.windows.remove(&life);
        self.drop_waits_of(life);
        // The addresses are taken while the sessions still exist, because these list the connected clients.
        self.take_addresses(life, proof.is_some_and(|proof| !proof.is_of_process()));
    }

    /// Gives each disconnected open at least its whole timeout again. The cluster may have been down, so that clients
    /// could not reconnect.
    pub(in crate::apply) fn push_deadlines(&mut self) {
        let absent: Vec<_> = self
            .state
            .opens()
            .filter(|(_, open)| open.is_disconnected())
            .map(|(_, open)| (open.id, self.deadline(open.durability)))
            .collect();
        sometimes!("deadlines_begin_anew", !absent.is_empty());
        for (id, whole) in absent {
            if let Some(Binding::Disconnected { deadline }) =
                self.state.open(id).map(|open| open.binding)
            {
                self.bind_open(id, Binding::Disconnected { deadline: deadline.max(whole) });
            }
        }
    }
}

/// Which opens survive a life that ended with that proof. `same_boot`: the kernel that served it is known to run on,
/// and has all data that was written to it.
pub(in crate::apply) fn survivors(proof: &FenceProof, same_boot: bool) -> Survivors {
    match proof {
        FenceProof::ProcessEnded { .. } => Survivors::Reclaimable,
        FenceProof::Rejoined if same_boot => Survivors::Reclaimable,
        // The host may have lost its power, or its access to the storage, before it wrote all data.
        FenceProof::Rejoined
        | FenceProof::HostRebooted
        | FenceProof::Command { .. }
        | FenceProof::LeaseOver => Survivors::Stable,
    }
}

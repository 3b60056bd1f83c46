//! Applies a fence proof: ends an incarnation, or fences it on some of its volumes. Other nodes may take over what it
//! owned there.

use holdfast_proto::types::VolumeId;

use super::incarnation_end::{HostBoot, survival_rule};
use crate::apply::*;
use crate::command::FenceProof;
use crate::state::{IncarnationEnd, ScopedProof, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn fence_node(
        &mut self,
        incarnation: NodeIncarnation,
        proof: &FenceProof,
        volumes: &[VolumeId],
    ) -> CommandResult {
        if self.state.has_ended(incarnation) {
            sometimes!("proof_comes_second");
            return Ok(Outcome::Done);
        }
        if !self.state.is_current(incarnation) {
            return Err(CommandRefusal::NotFound);
        }
        if volumes.len() > limits::FENCE_PROOF_VOLUMES {
            return Err(CommandRefusal::InvalidParameter);
        }
        let scoped_proof = ScopedProof { proof, volumes };
        let record = self.state.node(incarnation.node);
        if !record.is_some_and(|record| scoped_proof.is_valid(self.state, &record.identity)) {
            return Err(CommandRefusal::NodeLives);
        }
        let unfenced_volumes = self.state.unfenced_volumes_after(incarnation, scoped_proof);
        if unfenced_volumes.is_empty() {
            let survival = survival_rule(proof, HostBoot::OtherOrUnknown);
            self.end_incarnation(incarnation, IncarnationEnd::Fenced(proof.clone()), survival);
        } else {
            self.fence_partially(incarnation, unfenced_volumes, proof);
        }
        Ok(Outcome::Done)
    }
}

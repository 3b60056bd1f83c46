//! A state that the judge follows, with the steps that lead on from it.

use std::sync::OnceLock;

use crate::deviation::ModelTolerances;
use crate::model::ServerModel;

/// A state whose successors are computed only once. Several searches begin at the same states between two events.
///
/// All calls must pass the same tolerances.
#[derive(Clone, Debug, Default)]
pub(super) struct LikelyState {
    pub model: ServerModel,
    due_steps: OnceLock<DueSteps>,
    successors: OnceLock<Vec<LikelyState>>,
}

/// The steps that the server cannot leave out.
#[derive(Clone, Debug)]
struct DueSteps {
    successors: Vec<LikelyState>,
    may_change_nothing: bool,
}

impl From<ServerModel> for LikelyState {
    fn from(model: ServerModel) -> LikelyState {
        LikelyState { model, due_steps: OnceLock::new(), successors: OnceLock::new() }
    }
}

impl LikelyState {
    /// Every other state that the server can reach in one step.
    pub fn successors(&self, tolerances: &ModelTolerances) -> &[LikelyState] {
        self.successors.get_or_init(|| {
            self.model.successors(tolerances).into_iter().map(LikelyState::from).collect()
        })
    }

    /// Every other state that the server can reach in one step that it cannot leave out.
    pub fn due_successors(&self, tolerances: &ModelTolerances) -> &[LikelyState] {
        &self.due_steps(tolerances).successors
    }

    /// True if the server owes nothing.
    pub fn is_quiescent(&self, tolerances: &ModelTolerances) -> bool {
        self.model.has_no_due_message() && self.due_steps(tolerances).may_change_nothing
    }

    fn due_steps(&self, tolerances: &ModelTolerances) -> &DueSteps {
        self.due_steps.get_or_init(|| {
            let mut steps = DueSteps { successors: Vec::new(), may_change_nothing: true };
            for outcomes in self.model.due_outcomes(tolerances) {
                steps.successors.extend(outcomes.changes.into_iter().map(LikelyState::from));
                steps.may_change_nothing &= outcomes.may_change_nothing;
            }
            steps
        })
    }
}

//! Histories in which requests overtake a stalled one.

use super::history_in_mode;
use crate::history::{GenerationMode, HistoryStep, RACE_HEAD_START, StepPacing};

#[test]
fn a_history_of_races_gives_a_request_a_head_start_and_is_read_back() {
    for seed in 0..20 {
        let history = history_in_mode(seed, GenerationMode::Races);
        let is_race = |steps: &[HistoryStep]| {
            matches!(
                steps,
                [
                    HistoryStep::Act(.., StepPacing::Overlap),
                    HistoryStep::Pause(RACE_HEAD_START),
                    HistoryStep::Act(..)
                ]
            )
        };
        assert!(history.steps.windows(3).any(is_race), "{history}");
        assert_eq!(history.to_string().parse(), Ok(history));
    }
}

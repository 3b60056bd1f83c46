//! To its clients the cluster is one SMB server: the reference model can produce every history that they observe.

use super::Checker;
use crate::event::{At, Event};

pub struct Model;

impl Checker for Model {
    fn name(&self) -> &'static str {
        "model"
    }

    fn observe(&mut self, _at: At, event: &Event) -> Result<(), String> {
        match event {
            Event::HistoryViolated { dialogue } => {
                Err(format!("no SMB server has this dialogue:\n{dialogue}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::judge;
    use super::*;

    #[test]
    fn a_violation_is_reported_with_its_dialogue() {
        assert_eq!(judge(&mut Model, &[(1, Event::HistoryPassed { operations: 40 })]), Ok(()));
        let event = Event::HistoryViolated { dialogue: "c0 echo".to_owned() };
        assert!(judge(&mut Model, &[(2, event)]).unwrap_err().ends_with("c0 echo"));
    }
}

//! The reasons for which a command does not succeed at once. The machine may report any of them.

use anyhow::{Result, ensure};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    Refusal(CommandRefusal),
    Wait,
    /// Another session must give up an open first.
    OtherSession,
}

impl From<CommandRefusal> for Obstacle {
    fn from(refusal: CommandRefusal) -> Obstacle {
        Obstacle::Refusal(refusal)
    }
}

fn obstacle_in(outcome: &Outcome) -> Option<Obstacle> {
    match outcome {
        Outcome::Refused(refusal) => Some(Obstacle::Refusal(*refusal)),
        Outcome::Waiting(_) => Some(Obstacle::Wait),
        Outcome::OwnedBy { .. } | Outcome::AppInstanceConflict { .. } => {
            Some(Obstacle::OtherSession)
        }
        _ => None,
    }
}

pub fn is_success(outcome: &Outcome) -> bool {
    obstacle_in(outcome).is_none()
}

#[derive(Default, Debug)]
pub struct Obstacles {
    certain: Vec<Obstacle>,
    possible: Vec<Obstacle>,
}

impl Obstacles {
    /// With `condition`, the command must not succeed.
    pub fn add_if(&mut self, condition: bool, obstacle: impl Into<Obstacle>) {
        self.certain.extend(condition.then_some(obstacle.into()));
    }

    /// With `condition`, the command may meet the obstacle or succeed.
    pub fn allow_if(&mut self, condition: bool, obstacle: impl Into<Obstacle>) {
        self.possible.extend(condition.then_some(obstacle.into()));
    }

    pub fn check(&self, outcome: &Outcome) -> Result<()> {
        let is_explained = match obstacle_in(outcome) {
            Some(obstacle) => self.certain.contains(&obstacle) || self.possible.contains(&obstacle),
            None => self.certain.is_empty(),
        };
        ensure!(is_explained, "the command meets {:?}, but has {self:?}", obstacle_in(outcome));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certain_obstacle_excludes_success_and_each_refusal_needs_one() {
        let mut obstacles = Obstacles::default();
        obstacles.allow_if(true, CommandRefusal::InUse);
        assert!(obstacles.check(&Outcome::Done).is_ok());
        assert!(obstacles.check(&Outcome::Refused(CommandRefusal::Exists)).is_err());
        obstacles.add_if(true, CommandRefusal::Exists);
        assert!(obstacles.check(&Outcome::Done).is_err());
        assert!(obstacles.check(&Outcome::Refused(CommandRefusal::Exists)).is_ok());
        assert!(obstacles.check(&Outcome::Refused(CommandRefusal::InUse)).is_ok());
    }
}

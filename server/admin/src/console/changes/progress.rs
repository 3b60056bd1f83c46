//! What is known about the outcome of a change.

use serde::Serialize;
use tonic::Status;

use crate::{AdminError, pb};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::console) enum Outcome {
    Done,
    /// The change has begun.
    Running,
    /// The attempt has not taken effect, and never will.
    Refused,
    /// There is no evidence either way. The attempt may still take effect.
    Unknown,
}

#[derive(Clone, Debug, Serialize)]
pub(in crate::console) struct Progress {
    pub outcome: Outcome,
    /// Why the change is refused, or what it waits for.
    pub reason: String,
    /// Results in words. Those of a job are only the ones since the cursor of the request.
    pub notes: Vec<String>,
    pub warnings: Vec<String>,
    pub cursor: String,
}

impl Progress {
    pub fn new(outcome: Outcome, reason: impl Into<String>) -> Progress {
        Progress {
            outcome,
            reason: reason.into(),
            notes: Vec::new(),
            warnings: Vec::new(),
            cursor: String::new(),
        }
    }

    pub fn done() -> Progress {
        Progress::new(Outcome::Done, "")
    }

    /// The absence of an effect proves no failure: a node that was cut off may still get its command into the log.
    pub fn done_if(is_in_effect: bool) -> Progress {
        if is_in_effect {
            return Progress::done();
        }
        Progress::new(Outcome::Unknown, "At the moment, the cluster does not have this change.")
    }

    pub fn is_final(&self) -> bool {
        matches!(self.outcome, Outcome::Done | Outcome::Refused)
    }
}

impl From<Status> for Progress {
    fn from(status: Status) -> Progress {
        // An internal error can come after the command was submitted.
        let is_internal = status.code() == tonic::Code::Internal;
        match AdminError::from(status) {
            AdminError::Refused(reason) if !is_internal => Progress::new(Outcome::Refused, reason),
            other => Progress::new(Outcome::Unknown, other.to_string()),
        }
    }
}

impl From<pb::Job> for Progress {
    fn from(job: pb::Job) -> Progress {
        let mut progress = match job.state() {
            pb::job::State::Running => Progress::new(Outcome::Running, job.waiting),
            pb::job::State::Done => {
                let failure = Some(job.failure).filter(|failure| !failure.is_empty());
                Progress { warnings: Vec::from_iter(failure), ..Progress::done() }
            }
            pb::job::State::Failed | pb::job::State::Unavailable => {
                Progress::new(Outcome::Refused, job.failure)
            }
        };
        for line in job.lines {
            if line.is_warning { &mut progress.warnings } else { &mut progress.notes }
                .push(line.text);
        }
        Progress { cursor: job.cursor, ..progress }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_counts_as_a_failure() {
        let outcome = |status| Progress::from(status).outcome;
        assert_eq!(outcome(Status::already_exists("")), Outcome::Refused);
        assert_eq!(outcome(Status::aborted("")), Outcome::Refused);
        assert_eq!(outcome(Status::unavailable("")), Outcome::Unknown);
        assert_eq!(outcome(Status::internal("")), Outcome::Unknown);
        assert_eq!(Progress::done_if(false).outcome, Outcome::Unknown);
    }
}

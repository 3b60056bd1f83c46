//! Why this node cannot run an examination, or one of its steps.

use holdfast_node::gate::GateError;
use holdfast_vfs::{VfsError, VolumePath};
use tokio::task::JoinError;

/// A local failure of an examination. The text is for operators, and is sent to the examining node.
#[derive(Debug, thiserror::Error)]
pub enum ExaminationError {
    #[error("this node has no such volume")]
    UnknownVolume,
    #[error("a step that this node does not know")]
    UnknownStep,
    #[error("the examination is not known here")]
    UnknownExamination,
    #[error("too many examinations at the same time")]
    TooManyExaminations,
    #[error("the directory for the examination cannot be made: {0}")]
    CreateDirectory(VfsError),
    #[error("{path} is left on the volume: {error}")]
    CleanUp { path: VolumePath, error: VfsError },
    #[error(transparent)]
    Gate(#[from] GateError),
    #[error(transparent)]
    Storage(#[from] VfsError),
    #[error(transparent)]
    Task(#[from] JoinError),
}

//! The state of a file as one entry carries it.

use std::sync::Arc;

use holdfast_proto::types::FileKey;

use crate::state::FileState;

/// The state of a file that the holder of a delegation moves into the log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct RecordedFile {
    pub file: FileKey,
    pub state: Arc<FileState>,
}

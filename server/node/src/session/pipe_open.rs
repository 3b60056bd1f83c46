//! An open of a named pipe of IPC$.

use std::any::Any;

use holdfast_proto::types::OpenId;

/// An open of a pipe.
#[derive(Debug)]
pub struct PipeOpen {
    /// FileId.Volatile.
    pub volatile: u64,
    /// FileId.Persistent. Pipes are not in the replicated state, so that all of them have the same
    /// one.
    pub persistent: OpenId,
    /// The tree connect to IPC$.
    pub tree: u32,
    /// The server's end of the pipe. Its type belongs to `holdfast-rpc`, which depends on this crate.
    pub channel: Box<dyn Any + Send + Sync>,
}

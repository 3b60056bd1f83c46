//! A recording layer under the share: a FUSE file system between each node and the directory with the files.
//!
//! The layer records the storage operations of each process of a node. It can hold operations as a slow path
//! would. A fence command can cut a process off: none of its operations is carried out after that, even if the
//! process still runs.
//!
//! Each process of a node has a mount of its own. Therefore the kernel never makes one node wait for operations
//! that another node's mount holds.
//!
//! The layer can also track unsynced changes, and restore the directory to what a power cut would leave.

mod fence_socket;
mod file_system;
mod inodes;
mod mount;
mod operation;
mod passthrough;
mod process_io;
mod reply;
mod storage;
mod unsynced;

pub use fence_socket::{CutOffArguments, cut_off};
pub use mount::remove_leftovers;
pub use process_io::{CutOffRecord, FreezeGuard, OperationOutcome, ProcessIo, RecordedOperation};
pub use storage::LayeredStorage;
pub use unsynced::LostChanges;

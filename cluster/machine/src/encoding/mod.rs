//! Encoding of log entries and snapshots: versioned protobuf.
//!
//! Invariant: each value has one encoding. What is decoded is encoded again and compared. A field or command of a later
//! version is therefore an error that stops the node. It is never skipped.

mod address;
mod change;
mod entry;
mod file;
mod moving_volume;
mod outcome;
mod record;
mod snapshot;
mod terms;
mod value;
mod volume_snapshots;
mod wait_target;

pub use change::{decode_change_report, encode_change_report};
pub use entry::{
    command_size, decode_entry, decode_entry_with_reports, encode_entry, encode_entry_with_reports,
};
pub use snapshot::{decode_snapshot, encode_snapshot};
pub use value::ProtobufCodec;

/// The version of entries that this code writes, and the newest that it reads.
pub const ENTRY_FORMAT: u32 = 1;
/// The version of snapshots that this code writes, and the newest that it reads.
pub const SNAPSHOT_FORMAT: u32 = 1;

/// Why bytes are not an entry or a snapshot that this version knows.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EncodingError {
    #[error("not protobuf of the expected form: {0}")]
    Malformed(String),
    #[error("format {found} is not one that this version reads; it knows {known}")]
    UnknownFormat { found: u32, known: u32 },
    #[error("{0} is missing, or of a kind that this version does not know")]
    Missing(&'static str),
    #[error("{0} has a value that it cannot have")]
    OutOfRange(&'static str),
    #[error("holds fields that this version does not know")]
    UnknownFields,
    #[error("the state that it describes does not hold together: {0}")]
    Inconsistent(String),
}

/// Decodes a message that must be there.
pub fn required<T: ProtobufCodec>(
    pb: Option<T::Pb>,
    name: &'static str,
) -> Result<T, EncodingError> {
    T::from_pb(pb.ok_or(EncodingError::Missing(name))?)
}

//! Reading and writing of little-endian structures.
//!
//! Invariants: no read goes beyond the given bytes. Nothing here allocates more than the length of
//! the input. A broken message is a [`DecodeError`], and never causes a panic. Bulk data is not
//! copied, but returned as a slice of the same [`bytes::Bytes`].

mod decode_error;
mod encoded;
mod entry_list;
mod open_enum;
mod reader;
mod utf16;
mod writer;

pub use decode_error::DecodeError;
pub use encoded::EncodedMessage;
pub use entry_list::{EntryListReader, EntryListWriter};
pub(crate) use open_enum::open_enum;
pub use reader::Reader;
pub use utf16::{decode_utf16, utf16_len};
pub use writer::{Slot16, Slot32, Writer};

/// The longest UTF-16 text that a decoder converts to a `String`, in bytes. It is longer than any
/// path that a server accepts, and the most that a 16-bit length can express.
pub const MAX_NAME_BYTES: usize = 65_535;

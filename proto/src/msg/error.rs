//! The ERROR response and its data.
//!
//! Spec: [MS-SMB2] 2.2.2

use bytes::Bytes;

use super::{Message, body};
use crate::fsctl::{ReparseTag, SymbolicLink};
use crate::wire::{DecodeError, Reader, Writer, open_enum};

const STRUCTURE_SIZE: u16 = 9;
/// The most contexts in a response, more than any status uses.
const MAX_CONTEXTS: u8 = 16;
/// "SYML".
const SYMLINK_ERROR_TAG: u32 = 0x4C4D_5953;

open_enum! {
    /// Type of an error context.
    ErrorId: u32 {
        DEFAULT = 0x0000_0000;
        SHARE_REDIRECT = 0x7264_5253;
    }
}

/// One error context (3.1.1).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ErrorContext {
    /// Type of the data.
    pub error_id: ErrorId,
    /// The data.
    pub data: Bytes,
}

/// The response to a request that failed, or an interim response.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ErrorResponse {
    /// Error contexts, which only 3.1.1 has.
    pub contexts: Vec<ErrorContext>,
    /// ErrorData, if there are no contexts.
    pub data: Bytes,
}

impl ErrorResponse {
    /// Creates a response with `data`. In 3.1.1, the data must be in a context.
    pub fn with_data(data: Bytes, in_context: bool) -> ErrorResponse {
        if in_context {
            let context = ErrorContext { error_id: ErrorId::DEFAULT, data };
            ErrorResponse { contexts: vec![context], data: Bytes::new() }
        } else {
            ErrorResponse { contexts: Vec::new(), data }
        }
    }

    /// The response for BUFFER_TOO_SMALL, with the required length of the buffer.
    pub fn required_length(length: u32, in_context: bool) -> ErrorResponse {
        ErrorResponse::with_data(Bytes::copy_from_slice(&length.to_le_bytes()), in_context)
    }

    /// The error data, whether it is in a context or not.
    pub fn error_data(&self) -> &Bytes {
        match self.contexts.iter().find(|context| context.error_id == ErrorId::DEFAULT) {
            Some(context) => &context.data,
            None => &self.data,
        }
    }
}

fn contexts(mut r: Reader<'_>, count: u8) -> Result<Vec<ErrorContext>, DecodeError> {
    if count > MAX_CONTEXTS {
        return Err(DecodeError::TooManyEntries);
    }
    let mut contexts = Vec::with_capacity(usize::from(count));
    for _ in 0..count {
        // ErrorData begins 8 bytes into the response, so its own start is aligned.
        r.align(8);
        let length = r.u32()? as usize;
        let error_id = ErrorId(r.u32()?);
        contexts.push(ErrorContext { error_id, data: r.sub(length)?.shared() });
    }
    Ok(contexts)
}

impl Message for ErrorResponse {
    fn decode(message: &Bytes) -> Result<Self, DecodeError> {
        let mut r = body(message)?;
        r.structure_size(STRUCTURE_SIZE)?;
        let count = r.u8()?;
        r.skip(1)?;
        let byte_count = r.u32()? as usize;
        let mut data = r.sub(byte_count)?;
        if count == 0 {
            return Ok(ErrorResponse { contexts: Vec::new(), data: data.shared() });
        }
        Ok(ErrorResponse { contexts: contexts(data, count)?, data: Bytes::new() })
    }

    fn encode(&self, w: &mut Writer) {
        w.u16(STRUCTURE_SIZE);
        w.u8(u8::try_from(self.contexts.len()).unwrap_or(u8::MAX));
        w.u8(0);
        let byte_count = w.slot32();
        let length = w.nested(|w| {
            if self.contexts.is_empty() {
                w.bytes(&self.data);
            }
            for context in &self.contexts {
                w.align(8);
                w.u32(context.data.len() as u32);
                w.u32(context.error_id.0);
                w.bytes(&context.data);
            }
        });
        w.fill32(byte_count, length);
        if length == 0 {
            // The structure size counts one byte of data, which clients expect.
            w.u8(0);
        }
    }
}

/// The data of STOPPED_ON_SYMLINK ([MS-SMB2] 2.2.2.2.1).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SymlinkError {
    /// Length of the part of the path after the link, in bytes of UTF-16.
    pub unparsed_path_length: u16,
    /// Target of the link.
    pub link: SymbolicLink,
}

impl SymlinkError {
    /// Reads the error data.
    pub fn decode(data: &[u8]) -> Result<SymlinkError, DecodeError> {
        let mut r = Reader::new(data);
        let length = r.u32()? as usize;
        let mut r = r.sub(length)?;
        if r.u32()? != SYMLINK_ERROR_TAG || ReparseTag(r.u32()?) != ReparseTag::SYMLINK {
            return Err(DecodeError::Value);
        }
        let reparse_length = r.u16()?;
        let unparsed_path_length = r.u16()?;
        let link = SymbolicLink::decode(&mut r.sub(usize::from(reparse_length))?)?;
        Ok(SymlinkError { unparsed_path_length, link })
    }

    /// Encodes the error data.
    pub fn to_bytes(&self) -> Bytes {
        let mut w = Writer::new();
        let length = w.slot32();
        let written = w.measured(|w| {
            w.u32(SYMLINK_ERROR_TAG);
            w.u32(ReparseTag::SYMLINK.0);
            let reparse_length = w.slot16();
            w.u16(self.unparsed_path_length);
            let reparse = w.measured(|w| {
                self.link.encode(w);
                // Some clients (rclone) accept an error context only if it is padded to 8 bytes,
                // others (smbclient) only if nothing follows it. The data therefore ends aligned,
                // and all lengths include the padding.
                w.align(8);
            });
            w.fill16(reparse_length, reparse);
        });
        w.fill32(length, written);
        w.into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symlink_errors_round_trip_and_damage_is_refused() {
        let error = SymlinkError {
            unparsed_path_length: 0x2E,
            link: SymbolicLink {
                substitute_name: "..\\DonHall\\PDocs".into(),
                print_name: "..\\DonHall".into(),
                relative: true,
            },
        };
        let bytes = error.to_bytes();
        assert_eq!(SymlinkError::decode(&bytes), Ok(error.clone()));
        for name in ["a", "ab", "abc", "abcd"] {
            let substitute_name = name.to_owned();
            let print_name = name.to_owned();
            let link = SymbolicLink { substitute_name, print_name, relative: true };
            let bytes = SymlinkError { unparsed_path_length: 0, link }.to_bytes();
            assert_eq!(bytes.len() % 8, 0);
            let told = [&bytes[..4], &[bytes[12], bytes[13], 0, 0]]
                .map(|told| u32::from_le_bytes(told.try_into().expect("4 bytes")) as usize);
            assert_eq!(told, [bytes.len() - 4, bytes.len() - 16]);
        }
        for length in 0..bytes.len() {
            assert!(SymlinkError::decode(&bytes[..length]).is_err());
        }
    }
}

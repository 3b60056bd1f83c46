//! A finished message in the form that the transport writes: head, bulk data, padding.

use bytes::{Bytes, BytesMut};

/// One message in up to three pieces, so that file data is never copied into a message.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EncodedMessage {
    /// Header, body and small data. Its first 64 bytes are the SMB2 header.
    pub head: BytesMut,
    /// Bulk data that follows the head. Often empty.
    pub payload: Bytes,
    /// Number of zeros at the end, at most 7: padding before the next message of a compound. The
    /// signature covers them.
    pub padding: usize,
}

/// Content of the padding.
const ZEROS: [u8; 8] = [0; 8];

impl EncodedMessage {
    /// Length of the message in bytes.
    pub fn len(&self) -> usize {
        self.head.len() + self.payload.len() + self.padding
    }

    /// True if the message is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The pieces in order, including empty ones.
    pub fn chunks(&self) -> [&[u8]; 3] {
        [&self.head, &self.payload, &ZEROS[..self.padding.min(ZEROS.len())]]
    }

    /// The whole message in one piece, for encryption and tests. Copies, unless there is only the head.
    pub fn to_bytes(self) -> Bytes {
        if self.payload.is_empty() && self.padding == 0 {
            return self.head.freeze();
        }
        let mut whole = BytesMut::with_capacity(self.len());
        for chunk in self.chunks() {
            whole.extend_from_slice(chunk);
        }
        whole.freeze()
    }
}

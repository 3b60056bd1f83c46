//! NDR (C706 chapter 14), as far as these interfaces need it: integers, pointers that may be
//! null, strings of 16-bit characters in both of their forms, and SIDs.
//!
//! Alignment counts from the first byte of the stub.

use crate::types::Sid;
use crate::wire::{DecodeError, Reader, Writer};

/// Reads a stub.
pub(crate) struct NdrReader<'a>(Reader<'a>);

impl<'a> NdrReader<'a> {
    pub(crate) fn new(stub: &'a [u8]) -> NdrReader<'a> {
        NdrReader(Reader::new(stub))
    }

    pub(crate) fn u16(&mut self) -> Result<u16, DecodeError> {
        self.0.align(2);
        self.0.u16()
    }

    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        self.0.align(4);
        self.0.u32()
    }

    /// Reads bytes with the alignment of a 4-byte number.
    pub(crate) fn bytes<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        self.0.align(4);
        self.0.array()
    }

    /// Skips the padding before a value or a structure with this alignment.
    pub(crate) fn align(&mut self, alignment: usize) {
        self.0.align(alignment);
    }

    /// Reads a conformant array of bytes, whose `length` a field has announced.
    pub(crate) fn sized_octets(&mut self, length: u32) -> Result<&'a [u8], DecodeError> {
        if self.u32()? != length {
            return Err(DecodeError::Length);
        }
        self.octets(length as usize)
    }

    /// Reads an RPC_UNICODE_STRING with its characters, for a top-level parameter.
    pub(crate) fn unicode_string(&mut self) -> Result<String, DecodeError> {
        if self.unicode()? { self.characters() } else { Ok(String::new()) }
    }

    /// Reads bytes that need no alignment.
    pub(crate) fn octets(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        self.0.take(length)
    }

    /// Reads the RPC_SID to which a pointer leads ([MS-DTYP] 2.4.2.3). The size of its array comes first.
    pub(crate) fn sid(&mut self) -> Result<Sid, DecodeError> {
        let count = self.u32()?;
        let sid = Sid::decode(&mut self.0)?;
        match sid.sub_authorities.len() == count as usize {
            true => Ok(sid),
            false => Err(DecodeError::Length),
        }
    }

    /// Reads the structure of an RPC_UNICODE_STRING ([MS-DTYP] 2.3.10). Returns true if its characters follow later.
    pub(crate) fn unicode(&mut self) -> Result<bool, DecodeError> {
        self.0.align(4);
        self.0.skip(4)?;
        self.pointer()
    }

    /// Reads the characters of an RPC_UNICODE_STRING, which have no null.
    pub(crate) fn characters(&mut self) -> Result<String, DecodeError> {
        let maximum = self.u32()?;
        let offset = self.u32()?;
        let count = self.u32()?;
        if offset != 0 || count > maximum {
            return Err(DecodeError::Length);
        }
        self.0.utf16((count as usize).checked_mul(2).ok_or(DecodeError::Length)?)
    }

    /// Reads a pointer. Returns true if its target follows. The value has no other meaning.
    pub(crate) fn pointer(&mut self) -> Result<bool, DecodeError> {
        self.u32().map(|referent| referent != 0)
    }

    /// Reads a string, and removes its terminating null.
    pub(crate) fn string(&mut self) -> Result<String, DecodeError> {
        let maximum = self.u32()?;
        let offset = self.u32()?;
        let count = self.u32()?;
        if offset != 0 || count > maximum {
            return Err(DecodeError::Length);
        }
        let length = (count as usize).checked_mul(2).ok_or(DecodeError::Length)?;
        let text = self.0.utf16(length)?;
        match text.strip_suffix('\0') {
            Some(text) if !text.contains('\0') => Ok(text.to_owned()),
            _ => Err(DecodeError::Value),
        }
    }

    /// Reads a pointer and its string, for a top-level parameter.
    pub(crate) fn unique_string(&mut self) -> Result<Option<String>, DecodeError> {
        if self.pointer()? { self.string().map(Some) } else { Ok(None) }
    }

    /// Reads a pointer and its number, for a top-level parameter.
    pub(crate) fn unique_u32(&mut self) -> Result<Option<u32>, DecodeError> {
        if self.pointer()? { self.u32().map(Some) } else { Ok(None) }
    }
}

/// Writes a stub.
pub(crate) struct NdrWriter {
    w: Writer,
    referents: u32,
}

impl NdrWriter {
    pub(crate) fn new() -> NdrWriter {
        NdrWriter { w: Writer::with_capacity(256), referents: 0 }
    }

    pub(crate) fn u32(&mut self, value: u32) {
        self.w.align(4);
        self.w.u32(value);
    }

    pub(crate) fn u16(&mut self, value: u16) {
        self.w.align(2);
        self.w.u16(value);
    }

    /// Aligns a structure that contains 4-byte numbers or pointers.
    pub(crate) fn structure(&mut self) {
        self.w.align(4);
    }

    /// Writes bytes; see [`NdrReader::bytes`].
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.w.align(4);
        self.w.bytes(bytes);
    }

    /// Writes a SID; see [`NdrReader::sid`].
    pub(crate) fn sid(&mut self, sid: &Sid) {
        self.u32(sid.sub_authorities.len() as u32);
        sid.encode(&mut self.w);
    }

    /// Writes the structure of an RPC_UNICODE_STRING; see [`NdrReader::unicode`]. Its maximum
    /// length includes a null, which Windows expects.
    pub(crate) fn unicode(&mut self, text: &str) {
        let length = crate::wire::utf16_len(text) as u16;
        self.structure();
        self.w.u16(length);
        self.w.u16(length + 2);
        self.pointer(true);
    }

    /// Writes the characters of an RPC_UNICODE_STRING; see [`NdrReader::characters`].
    pub(crate) fn characters(&mut self, text: &str) {
        let count = (crate::wire::utf16_len(text) / 2) as u32;
        self.u32(count + 1);
        self.u32(0);
        self.u32(count);
        self.w.utf16(text);
    }

    /// Writes a pointer: a number that was not used before, or 0. Where the target follows depends
    /// on the position of the pointer.
    pub(crate) fn pointer(&mut self, present: bool) {
        let referent = if present {
            self.referents += 1;
            0x0002_0000 + 4 * (self.referents - 1)
        } else {
            0
        };
        self.u32(referent);
    }

    /// Writes the arm of a union of pointers that has no value. `arms` are the levels that the
    /// interface defines. Any other level has an empty arm: a client would take a null pointer
    /// there for the next result.
    pub(crate) fn null_arm(&mut self, level: u32, arms: &[u32]) {
        if arms.contains(&level) {
            self.pointer(false);
        }
    }

    /// Writes a string with its terminating null. A null within the text ends it, as it would for the reader.
    pub(crate) fn string(&mut self, text: &str) {
        let text = text.split('\0').next().unwrap_or_default();
        let count = (crate::wire::utf16_len(text) / 2 + 1) as u32;
        self.u32(count);
        self.u32(0);
        self.u32(count);
        self.w.utf16(text);
        self.w.u16(0);
    }

    /// Writes a pointer and its number, for a top-level parameter.
    pub(crate) fn unique_u32(&mut self, value: Option<u32>) {
        self.pointer(value.is_some());
        if let Some(value) = value {
            self.u32(value);
        }
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.w.into_bytes().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_aligned_and_terminated() {
        let mut w = NdrWriter::new();
        w.pointer(true);
        w.string("ab");
        w.pointer(false);
        w.unique_u32(Some(7));
        let stub = w.finish();
        assert_eq!(stub[..16], [0, 0, 2, 0, 3, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0]);
        assert_eq!(stub[16..24], [b'a', 0, b'b', 0, 0, 0, 0, 0]);
        let mut r = NdrReader::new(&stub);
        assert_eq!(r.unique_string().unwrap().as_deref(), Some("ab"));
        assert_eq!(r.unique_string(), Ok(None));
        assert_eq!(r.unique_u32(), Ok(Some(7)));
        assert_eq!(r.u32(), Err(DecodeError::Truncated));
    }

    #[test]
    fn counted_strings_and_sids() {
        let mut w = NdrWriter::new();
        w.u16(7);
        w.unicode("abc");
        w.characters("abc");
        w.sid(&Sid::administrators());
        let stub = w.finish();
        let mut r = NdrReader::new(&stub);
        assert_eq!((r.u16(), r.unicode()), (Ok(7), Ok(true)));
        assert_eq!(stub[4..8], [6, 0, 8, 0]);
        assert_eq!(r.characters().as_deref(), Ok("abc"));
        assert_eq!(r.sid(), Ok(Sid::administrators()));
        let mut short = stub.clone();
        short[32] = 1;
        let mut r = NdrReader::new(&short[32..]);
        assert_eq!(r.sid(), Err(DecodeError::Length));
    }

    #[test]
    fn wrong_string_counts_are_refused() {
        for (counts, error) in [
            ([1, 0, 2], DecodeError::Length),
            ([2, 1, 1], DecodeError::Length),
            ([9, 0, 9], DecodeError::Truncated),
            ([u32::MAX, 0, u32::MAX], DecodeError::Truncated),
            ([0, 0, 0], DecodeError::Value),
        ] {
            let mut bytes: Vec<u8> =
                counts.iter().flat_map(|count| u32::to_le_bytes(*count)).collect();
            bytes.extend_from_slice(&[b'a', 0, 0, 0]);
            assert_eq!(NdrReader::new(&bytes).string(), Err(error), "{counts:?}");
        }
    }
}

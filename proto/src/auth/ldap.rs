//! The messages of LDAP (RFC 4511) by which a member reads accounts from a domain controller: a SASL bind, and searches
//! for one entry.

use super::kdc_time::{INTEGER, small_integer};
use super::spnego::der::{self, ENUMERATED, Elements, OCTET_STRING, SEQUENCE, element};
use crate::wire::DecodeError;

/// The longest response. A user with 1,015 groups, the most that Windows allows, takes about 35 KB.
pub const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Result codes (RFC 4511 4.1.9).
pub const SUCCESS: u32 = 0;
pub const SASL_BIND_IN_PROGRESS: u32 = 14;

const VERSION: u8 = 3;
const BOOLEAN: u8 = 0x01;
const SET: u8 = 0x31;
const BIND_REQUEST: u8 = 0x60;
const BIND_RESPONSE: u8 = 0x61;
const SEARCH_REQUEST: u8 = 0x63;
const SEARCH_RESULT_ENTRY: u8 = 0x64;
const SEARCH_RESULT_DONE: u8 = 0x65;
const SEARCH_RESULT_REFERENCE: u8 = 0x73;
const SASL_CREDENTIALS: u8 = der::CONTEXT_3;
const SERVER_SASL_CREDENTIALS: u8 = 0x87;
const FILTER_EQUALITY: u8 = der::CONTEXT_3;
const FILTER_PRESENT: u8 = 0x87;
const SCOPE_BASE: u8 = 0;
const SCOPE_SUBTREE: u8 = 2;

/// Which entry a search is for.
#[derive(Clone, Copy, Debug)]
pub enum SearchTarget<'a> {
    /// The entry with this distinguished name.
    Entry(&'a str),
    /// The entry below `base` whose attribute has this value. No byte of the value has a special meaning.
    Match { base: &'a str, attribute: &'a str, value: &'a [u8] },
}

/// Encodes a step of a bind with the SASL mechanism GSSAPI (RFC 4752).
pub fn bind_request(id: u32, token: &[u8]) -> Vec<u8> {
    let credentials = element(SASL_CREDENTIALS, &[&octets("GSSAPI"), &octets(token)]);
    message(id, BIND_REQUEST, &[&small_integer(VERSION), &octets(""), &credentials])
}

/// Encodes a search for some attributes of one entry.
pub fn search_request(id: u32, target: SearchTarget<'_>, attributes: &[&str]) -> Vec<u8> {
    let (base, scope, filter) = match target {
        SearchTarget::Entry(name) => (name, SCOPE_BASE, element(FILTER_PRESENT, &[b"objectClass"])),
        SearchTarget::Match { base, attribute, value } => {
            (base, SCOPE_SUBTREE, element(FILTER_EQUALITY, &[&octets(attribute), &octets(value)]))
        }
    };
    let scope = element(ENUMERATED, &[&[scope]]);
    let never_dereference = element(ENUMERATED, &[&[0]]);
    let no_size_or_time_limit = small_integer(0).repeat(2);
    let with_values = element(BOOLEAN, &[&[0]]);
    let options = [scope, never_dereference, no_size_or_time_limit, with_values].concat();
    let attributes: Vec<u8> = attributes.iter().flat_map(octets).collect();
    let attributes = element(SEQUENCE, &[&attributes]);
    message(id, SEARCH_REQUEST, &[&octets(base), &options, &filter, &attributes])
}

fn octets(value: impl AsRef<[u8]>) -> Vec<u8> {
    element(OCTET_STRING, &[value.as_ref()])
}

fn message(id: u32, operation: u8, fields: &[&[u8]]) -> Vec<u8> {
    let id = u64::from(id);
    // The shortest form whose sign bit is clear.
    let unused_bytes = (id.leading_zeros() as usize - 1) / 8;
    let id = element(INTEGER, &[&id.to_be_bytes()[unused_bytes..]]);
    element(SEQUENCE, &[&id, &element(operation, fields)])
}

/// An entry of the directory, with the requested attributes that the caller may read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LdapEntry {
    /// The distinguished name.
    pub name: String,
    pub attributes: Vec<(String, Vec<Vec<u8>>)>,
}

impl LdapEntry {
    /// All values of an attribute.
    pub fn values(&self, attribute: &str) -> &[Vec<u8>] {
        let found = self.attributes.iter().find(|(name, _)| name.eq_ignore_ascii_case(attribute));
        found.map_or(&[], |(_, values)| values)
    }

    /// The first value of an attribute, as text.
    pub fn text(&self, attribute: &str) -> Option<&str> {
        str::from_utf8(self.values(attribute).first()?).ok()
    }

    fn decode(mut fields: Elements<'_>) -> Result<LdapEntry, DecodeError> {
        let name = text(fields.expect(OCTET_STRING)?);
        let mut list = Elements::new(fields.expect(SEQUENCE)?);
        let mut attributes = Vec::new();
        while let Some(attribute) = list.next()? {
            let mut attribute = Elements::new(attribute.content);
            let name = text(attribute.expect(OCTET_STRING)?);
            let mut set = Elements::new(attribute.expect(SET)?);
            let mut values = Vec::new();
            while let Some(value) = set.next()? {
                values.push(value.content.to_vec());
            }
            attributes.push((name, values));
        }
        Ok(LdapEntry { name, attributes })
    }
}

/// All messages that answer one request. References to other servers are left out.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LdapResponse {
    pub entries: Vec<LdapEntry>,
    pub code: u32,
    pub diagnostic: String,
    /// The server's SASL token, in the response to a bind.
    pub token: Vec<u8>,
}

impl LdapResponse {
    /// Decodes what has arrived for the request `id`. None if the response is not complete yet.
    pub fn decode(id: u32, received: &[u8]) -> Result<Option<LdapResponse>, DecodeError> {
        if received.len() > RESPONSE_BYTES_MAX {
            return Err(DecodeError::Length);
        }
        let mut response = LdapResponse::default();
        let mut messages = Elements::new(received);
        loop {
            let mut message = match messages.expect(SEQUENCE) {
                Err(DecodeError::Truncated) => return Ok(None),
                content => Elements::new(content?),
            };
            if number(message.expect(INTEGER)?)? != id {
                return Err(DecodeError::Value);
            }
            let operation = message.next()?.ok_or(DecodeError::Truncated)?;
            let fields = Elements::new(operation.content);
            match operation.tag {
                SEARCH_RESULT_ENTRY => response.entries.push(LdapEntry::decode(fields)?),
                SEARCH_RESULT_REFERENCE => {}
                BIND_RESPONSE | SEARCH_RESULT_DONE => {
                    messages.finish()?;
                    return response.with_result(fields).map(Some);
                }
                _ => return Err(DecodeError::Value),
            }
        }
    }

    fn with_result(mut self, mut fields: Elements<'_>) -> Result<LdapResponse, DecodeError> {
        self.code = number(fields.expect(ENUMERATED)?)?;
        let _matched_name = fields.expect(OCTET_STRING)?;
        self.diagnostic = text(fields.expect(OCTET_STRING)?);
        while let Some(field) = fields.next()? {
            if field.tag == SERVER_SASL_CREDENTIALS {
                self.token = field.content.to_vec();
            }
        }
        Ok(self)
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn number(digits: &[u8]) -> Result<u32, DecodeError> {
    match digits.len() {
        1..=4 => Ok(digits.iter().fold(0, |sum, digit| sum << 8 | u32::from(*digit))),
        _ => Err(DecodeError::Length),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An entry, a reference, and the result with the long lengths that Windows writes.
    const RESPONSE: &[u8] = b"\x30\x1b\x02\x01\x07\x64\x16\x04\x04CN=j\x30\x0e\x30\x0c\x04\x02cn\x31\x06\x04\x01j\x04\x01k\
        \x30\x08\x02\x01\x07\x73\x03\x04\x01x\
        \x30\x84\0\0\0\x10\x02\x01\x07\x65\x84\0\0\0\x07\x0a\x01\0\x04\0\x04\0";

    #[test]
    fn a_response_is_complete_with_its_result() {
        let response = LdapResponse::decode(7, RESPONSE).unwrap().unwrap();
        assert_eq!((response.code, response.entries.len()), (SUCCESS, 1));
        assert_eq!(response.entries[0].values("CN"), [b"j", b"k"]);
        for length in 0..RESPONSE.len() {
            assert_eq!(LdapResponse::decode(7, &RESPONSE[..length]), Ok(None), "cut at {length}");
        }
    }

    #[test]
    fn foreign_surplus_and_oversized_responses_are_refused() {
        assert_eq!(LdapResponse::decode(8, RESPONSE), Err(DecodeError::Value));
        assert_eq!(LdapResponse::decode(7, &RESPONSE.repeat(2)), Err(DecodeError::TrailingBytes));
        let oversized = vec![0; RESPONSE_BYTES_MAX + 1];
        assert_eq!(LdapResponse::decode(7, &oversized), Err(DecodeError::Length));
    }

    #[test]
    fn message_ids_are_positive() {
        assert_eq!(bind_request(127, &[])[2..5], [INTEGER, 1, 127]);
        assert_eq!(bind_request(128, &[])[2..6], [INTEGER, 2, 0, 128]);
    }
}

//! Asks a Kerberos server for its time. A request without authentication (AS-REQ, RFC 4120 5.4.1) is refused with an error
//! (KRB-ERROR, 5.9.1) that has the time of the server.

use crate::types::{DateTime, FileTime};
use crate::wire::DecodeError;

use super::spnego::der::{self, Elements, element};

pub(super) const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
pub(super) const GENERALIZED_TIME: u8 = 0x18;
/// [APPLICATION 10]
const AS_REQ: u8 = 0x6A;
/// [APPLICATION 30]
const KRB_ERROR: u8 = 0x7E;
/// Number of the field with the time of the server in KRB-ERROR.
const SERVER_TIME: u8 = der::CONTEXT_0 + 4;

/// Encodes a field of a sequence by its number.
pub(super) fn field(number: u8, content: Vec<u8>) -> Vec<u8> {
    element(der::CONTEXT_0 + number, &[&content])
}

/// Encodes an integer below 128.
pub(super) fn small_integer(value: u8) -> Vec<u8> {
    element(INTEGER, &[&[value]])
}

/// Encodes a PrincipalName (RFC 4120 5.2.2).
pub(super) fn principal_name(name_type: u8, components: &[&str]) -> Vec<u8> {
    let components: Vec<u8> = components.iter().flat_map(|component| text(component)).collect();
    let components = element(der::SEQUENCE, &[&components]);
    element(der::SEQUENCE, &[&field(0, small_integer(name_type)), &field(1, components)])
}

fn text(text: &str) -> Vec<u8> {
    element(der::GENERAL_STRING, &[text.as_bytes()])
}

fn ticket_granting_service(realm: &str) -> Vec<u8> {
    // NT-SRV-INST
    principal_name(2, &["krbtgt", realm])
}

/// Encodes an AS-REQ of `client`, an encoded PrincipalName. `preauthentication` is an encoded PA-DATA.
pub(super) fn as_request(
    realm: &str,
    client: Vec<u8>,
    preauthentication: Option<Vec<u8>>,
) -> Vec<u8> {
    let body = element(
        der::SEQUENCE,
        &[
            &field(0, element(BIT_STRING, &[&[0; 5]])),
            &field(1, client),
            &field(2, text(realm)),
            &field(3, ticket_granting_service(realm)),
            &field(5, element(GENERALIZED_TIME, &[b"20370101000000Z"])),
            &field(7, small_integer(1)),
            // AES256 and AES128.
            &field(8, element(der::SEQUENCE, &[&small_integer(18), &small_integer(17)])),
        ],
    );
    let mut fields = [field(1, small_integer(5)), field(2, small_integer(10))].concat();
    if let Some(data) = preauthentication {
        fields.extend(field(3, element(der::SEQUENCE, &[&data])));
    }
    fields.extend(field(4, body));
    element(AS_REQ, &[&element(der::SEQUENCE, &[&fields])])
}

/// Encodes a request for a ticket that no server grants: the client is the Kerberos service itself.
pub fn time_request(realm: &str) -> Vec<u8> {
    as_request(realm, ticket_granting_service(realm), None)
}

/// The content of the field with this tag in a KRB-ERROR.
pub(super) fn error_field(answer: &[u8], tag: u8) -> Result<&[u8], DecodeError> {
    let mut fields = Elements::new(der::only(der::only(answer, KRB_ERROR)?, der::SEQUENCE)?);
    while let Some(field) = fields.next()? {
        if field.tag == tag {
            return Ok(field.content);
        }
    }
    Err(DecodeError::Value)
}

/// The time of the server in its answer, to the second.
pub fn time_in(answer: &[u8]) -> Result<FileTime, DecodeError> {
    generalized_time(der::only(error_field(answer, SERVER_TIME)?, GENERALIZED_TIME)?)
}

/// Decodes `YYYYMMDDhhmmssZ`.
fn generalized_time(text: &[u8]) -> Result<FileTime, DecodeError> {
    let digits = text.strip_suffix(b"Z").filter(|digits| digits.len() == 14);
    let digits = digits.filter(|digits| digits.iter().all(u8::is_ascii_digit));
    let digits = digits.ok_or(DecodeError::Value)?;
    let part = |from: usize, to: usize| {
        digits[from..to].iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'))
    };
    let time = DateTime {
        year: part(0, 4),
        month: part(4, 6),
        day: part(6, 8),
        hour: part(8, 10),
        minute: part(10, 12),
        second: part(12, 14),
    };
    time.to_file_time().ok_or(DecodeError::Value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_refusal_is_read() {
        let error = |time: &[u8]| {
            let time = element(SERVER_TIME, &[&element(GENERALIZED_TIME, &[time])]);
            let version = element(der::CONTEXT_0, &[&element(INTEGER, &[&[5]])]);
            element(KRB_ERROR, &[&element(der::SEQUENCE, &[&version, &time])])
        };
        let answer = error(b"19700102000001Z");
        assert_eq!(time_in(&answer), Ok(FileTime::from_unix(86_401, 0)));
        for length in 0..answer.len() {
            assert!(time_in(&answer[..length]).is_err(), "cut at {length}");
        }
        for wrong in [&b"19700102000001"[..], b"19701302000001Z", b"1970010200000xZ", b"Z"] {
            assert_eq!(time_in(&error(wrong)), Err(DecodeError::Value));
        }
        assert!(time_in(&time_request("EXAMPLE.ORG")).is_err());
    }
}

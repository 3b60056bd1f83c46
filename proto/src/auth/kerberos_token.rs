//! The framing of Kerberos messages in GSSAPI tokens (RFC 4121 4.1). Tokens for remote procedure calls have none
//! ([MS-KILE] 3.4.5.1).

use super::spnego::Mechanism;
use super::spnego::der::{self, element};
use crate::wire::DecodeError;

const INTEGER: u8 = 0x02;
/// [APPLICATION 14]
const AP_REQ: u8 = 0x6E;
/// [APPLICATION 30]
const KRB_ERROR: u8 = 0x7E;
/// Tag of e-data, the last field of KRB-ERROR (RFC 4120 5.9.1).
const ERROR_DATA: u8 = der::CONTEXT_0 + 12;
/// TOK_ID of a token with KRB_AP_REQ.
const AP_REQ_TOKEN: [u8; 2] = [1, 0];
/// TOK_ID of a token with KRB_ERROR.
const ERROR_TOKEN: [u8; 2] = [3, 0];
/// KERB_AP_ERR_TYPE_SKEW_RECOVERY ([MS-KILE] 2.2.2).
const SKEW_RECOVERY: u8 = 2;

/// The AP-REQ in the first token of a client. Fails for tokens of other mechanisms, SPNEGO included.
pub fn ap_request(token: &[u8]) -> Result<&[u8], DecodeError> {
    match token.first() {
        Some(&AP_REQ) => Ok(token),
        _ => message(token, AP_REQ_TOKEN),
    }
}

/// Adds the data to an error token that makes a client try again with the server's time ([MS-KILE] 3.4.5). The error
/// must have no e-data yet.
pub fn with_skew_recovery(error_token: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let error = der::only(message(error_token, ERROR_TOKEN)?, KRB_ERROR)?;
    let fields = der::only(error, der::SEQUENCE)?;
    let data_type = element(der::CONTEXT_1, &[&element(INTEGER, &[&[SKEW_RECOVERY]])]);
    let data = element(der::OCTET_STRING, &[&element(der::SEQUENCE, &[&data_type])]);
    let fields = element(der::SEQUENCE, &[fields, &element(ERROR_DATA, &[&data])]);
    let mechanism = element(der::OBJECT_IDENTIFIER, &[Mechanism::KERBEROS.0]);
    Ok(element(der::APPLICATION_0, &[&mechanism, &ERROR_TOKEN, &element(KRB_ERROR, &[&fields])]))
}

/// The Kerberos message behind the object identifier and the TOK_ID.
fn message(token: &[u8], token_id: [u8; 2]) -> Result<&[u8], DecodeError> {
    let content = der::only(token, der::APPLICATION_0)?;
    let behind = |mechanism: Mechanism<'_>| {
        let identifier = element(der::OBJECT_IDENTIFIER, &[mechanism.0]);
        content.strip_prefix(&*identifier)?.strip_prefix(&token_id)
    };
    behind(Mechanism::KERBEROS)
        .or_else(|| behind(Mechanism::MS_KERBEROS))
        .ok_or(DecodeError::ProtocolId)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::spnego::encode_hint;

    const OID: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";

    #[test]
    fn the_request_is_found_with_and_without_framing() {
        let request = b"\x6e\x02\x30\x00";
        let framed = [b"\x60\x11", OID, b"\x01\x00", request].concat();
        assert_eq!(ap_request(&framed), Ok(&request[..]));
        assert_eq!(ap_request(request), Ok(&request[..]));
        for length in 0..framed.len() {
            assert!(ap_request(&framed[..length]).is_err(), "cut at {length}");
        }
        assert!(ap_request(&encode_hint(&[Mechanism::KERBEROS])).is_err());
    }

    #[test]
    fn skew_recovery_is_the_last_field_of_the_error() {
        let code = b"\xa6\x03\x02\x01\x25";
        let plain = [b"\x60\x16", OID, b"\x03\x00\x7e\x07\x30\x05", code].concat();
        let data = b"\xac\x09\x04\x07\x30\x05\xa1\x03\x02\x01\x02";
        let expected = [b"\x60\x21", OID, b"\x03\x00\x7e\x12\x30\x10", code, data].concat();
        assert_eq!(with_skew_recovery(&plain), Ok(expected));
    }
}

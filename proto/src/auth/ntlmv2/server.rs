//! The server's verification of an AUTHENTICATE_MESSAGE ([MS-NLMP] 3.2.5.1.2, 3.3.2).
//!
//! Invariant: a session key is returned only after NTProofStr was compared. The client declares
//! under that proof whether there is a MIC. The MIC is an additional check, and never a substitute.

use subtle::ConstantTimeEq;

use super::{NtHash, exchanges_key, hmac_md5, mic, rc4_key};
use crate::auth::ntlmssp::{Authenticate, NtlmV2Response};
use crate::crypto::Key128;

/// The three messages as they were sent, without SPNEGO.
#[derive(Clone, Copy)]
pub struct Exchange<'a> {
    /// The client's first message.
    pub negotiate: &'a [u8],
    /// The server's response.
    pub challenge: &'a [u8],
    /// The client's second message.
    pub authenticate: &'a [u8],
    /// ServerChallenge, as in `challenge`.
    pub server_challenge: &'a [u8; 8],
}

/// Result of a successful logon.
#[derive(Clone, Debug)]
pub struct AcceptedLogon {
    /// ExportedSessionKey: Session.SessionKey of SMB, from which the keys for signing SPNEGO's list are derived.
    pub session_key: Key128,
}

/// Reason why a response is not accepted. All except the wrong password are violations of the
/// protocol. The peer gets the same error for all of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LogonRefusal {
    /// NTProofStr does not match the password.
    #[error("the password is wrong")]
    WrongPassword,
    /// The client declares a signature, but the message has no space for one.
    #[error("the message integrity code is missing")]
    MicMissing,
    /// One of the three messages was changed in transit.
    #[error("the message integrity code is wrong")]
    MicWrong,
    /// Key exchange was negotiated, but the key does not have 16 bytes.
    #[error("the encrypted session key is malformed")]
    SessionKeyMalformed,
}

/// Verifies the proof, and then the MIC if the client declares one. Returns the session key.
/// `message` is the decoded `exchange.authenticate`, `response` its NTLMv2 response.
///
/// For an unknown user, call this with a hash of random bytes, so that the response takes as long as for a known one.
pub fn verify(
    hash: &NtHash,
    exchange: &Exchange<'_>,
    message: &Authenticate<'_>,
    response: &NtlmV2Response<'_>,
) -> Result<AcceptedLogon, LogonRefusal> {
    let prove = |key: Key128| {
        let proof = hmac_md5(key.expose(), &[exchange.server_challenge, response.signed]);
        bool::from(proof.ct_eq(&response.proof)).then_some((key, proof))
    };
    // Some clients name a domain, but compute their proof without it (3.2.5.1.2), or with its upper case.
    let domains = [message.domain.as_str(), "", &message.domain.to_uppercase()];
    // All are computed, so that a refusal takes the same time for every name.
    let proven = domains.map(|domain| {
        let windows = prove(hash.v2(&message.user, domain));
        let unicode = prove(hash.v2_of_unicode(&message.user, domain));
        windows.or(unicode)
    });
    let (key, proof) = proven.into_iter().flatten().next().ok_or(LogonRefusal::WrongPassword)?;
    // With NTLMv2 the key exchange key is the session base key.
    verify_with_key(Key128::new(hmac_md5(key.expose(), &[&proof])), exchange, message, response)
}

/// Verifies a message whose proof a domain controller has verified. `base_key` is the SessionBaseKey that the controller
/// has returned.
pub fn verify_with_key(
    base_key: Key128,
    exchange: &Exchange<'_>,
    message: &Authenticate<'_>,
    response: &NtlmV2Response<'_>,
) -> Result<AcceptedLogon, LogonRefusal> {
    let session_key = if exchanges_key(message.flags) {
        let encrypted = message
            .encrypted_session_key
            .try_into()
            .map_err(|_| LogonRefusal::SessionKeyMalformed)?;
        Key128::new(rc4_key(&base_key, encrypted))
    } else {
        base_key
    };
    if response.has_mic() {
        let found = message.mic.ok_or(LogonRefusal::MicMissing)?;
        let expected =
            mic(&session_key, exchange.negotiate, exchange.challenge, exchange.authenticate);
        if !bool::from(expected.ct_eq(&found)) {
            return Err(LogonRefusal::MicWrong);
        }
    }
    Ok(AcceptedLogon { session_key })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::ntlmssp::{AUTHENTICATE_EXAMPLE, ResponseKind};
    use crate::crypto::vectors::{hex, hex_vec};

    fn judge(bytes: &[u8], password: &str) -> Result<AcceptedLogon, LogonRefusal> {
        let message = Authenticate::decode(bytes).unwrap();
        let Ok(ResponseKind::NtlmV2(response)) = message.kind() else { panic!("not v2") };
        let exchange = Exchange {
            negotiate: &[],
            challenge: &[],
            authenticate: bytes,
            server_challenge: &hex("0123456789abcdef"),
        };
        verify(&NtHash::of_password(password), &exchange, &message, &response)
    }

    /// [MS-NLMP] 4.2.4.3, whose random session key is 0x55 sixteen times.
    #[test]
    fn published_message() {
        let bytes = hex_vec(AUTHENTICATE_EXAMPLE);
        let accepted = judge(&bytes, "Password").unwrap();
        assert_eq!(accepted.session_key.expose(), &[0x55; 16]);
        assert_eq!(judge(&bytes, "password").unwrap_err(), LogonRefusal::WrongPassword);
    }

    #[test]
    fn every_changed_byte_of_the_response_is_noticed() {
        let bytes = hex_vec(AUTHENTICATE_EXAMPLE);
        // Every byte of the proof and of the data that it covers is changed once.
        for position in 0x84..0xD8 {
            let mut changed = bytes.clone();
            changed[position] ^= 0x01;
            let message = Authenticate::decode(&changed).unwrap();
            if let Ok(ResponseKind::NtlmV2(_)) = message.kind() {
                let refusal = judge(&changed, "Password").unwrap_err();
                assert_eq!(refusal, LogonRefusal::WrongPassword, "byte {position:#x}");
            }
        }
    }
}

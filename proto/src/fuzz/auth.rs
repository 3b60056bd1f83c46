//! Tokens of SESSION_SETUP: SPNEGO, the messages of NTLM, and the authorization data of Kerberos.

use crate::auth::kdc_time::time_in;
use crate::auth::kerberos_token::{ap_request, with_skew_recovery};
use crate::auth::ldap::LdapResponse;
use crate::auth::ntlmssp::{Authenticate, Challenge, Negotiate, NegotiateFlags, ResponseKind};
use crate::auth::ntlmv2::{Exchange, NtHash, verify};
use crate::auth::pac::LogonInformation;
use crate::auth::spnego::{self, NegTokenInit, NegTokenResp, Token};

/// Decodes any token, and the message in it.
pub(super) fn tokens(bytes: &[u8]) {
    let _ = LogonInformation::decode(bytes);
    let _ = time_in(bytes);
    let _ = LdapResponse::decode(1, bytes);
    let _ = ap_request(bytes);
    let _ = with_skew_recovery(bytes);
    match spnego::decode(bytes) {
        Ok(Token::Init(init)) => {
            let encoded = init.encode();
            let again = NegTokenInit::decode(&encoded).expect("what was encoded");
            assert_eq!(again.mech_types, init.mech_types);
            assert_eq!(again.mech_token, init.mech_token);
            assert_eq!(again.mech_list_mic, init.mech_list_mic);
            ntlm(init.mech_token.unwrap_or_default());
        }
        Ok(Token::Resp(resp)) => {
            assert_eq!(NegTokenResp::decode(&resp.encode()), Ok(resp));
            ntlm(resp.response_token.unwrap_or_default());
        }
        Ok(Token::RawNtlm(message)) => ntlm(message),
        Err(_) => ntlm(bytes),
    }
}

/// Removes the flag for a version. Encoding sets it if there is a version.
fn plain(flags: NegotiateFlags) -> NegotiateFlags {
    flags.without(NegotiateFlags::VERSION)
}

fn ntlm(message: &[u8]) {
    if let Ok(negotiate) = Negotiate::decode(message) {
        let again = Negotiate::decode(&negotiate.encode()).expect("what was encoded");
        assert_eq!(plain(again.flags), plain(negotiate.flags));
        assert_eq!(again.version, negotiate.version);
    }
    if let Ok(challenge) = Challenge::decode(message) {
        assert_eq!(Challenge::decode(&challenge.encode()), Ok(challenge));
    }
    if let Ok(authenticate) = Authenticate::decode(message) {
        let again = authenticate.encode();
        let again = Authenticate::decode(&again).expect("what was encoded");
        assert_eq!(plain(again.flags), plain(authenticate.flags));
        assert_eq!(again.user, authenticate.user);
        assert_eq!(again.nt_response, authenticate.nt_response);
        assert_eq!(again.mic, authenticate.mic);
        judge(message, &authenticate);
    }
}

/// No logon may succeed without the password.
fn judge(message: &[u8], authenticate: &Authenticate<'_>) {
    let Ok(ResponseKind::NtlmV2(response)) = authenticate.kind() else { return };
    let exchange = Exchange {
        negotiate: &[],
        challenge: &[],
        authenticate: message,
        server_challenge: &[0x42; 8],
    };
    let hash = NtHash::from_bytes([0x17; 16]);
    assert!(verify(&hash, &exchange, authenticate, &response).is_err());
}

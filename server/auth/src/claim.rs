//! Verification of a user's claim ([MS-NLMP] 3.2.5.1.2, [MS-SPNG] 3.3.5.2).

use holdfast_proto::auth::ntlmssp::{Authenticate, NegotiateFlags, NtlmV2Response, ResponseKind};
use holdfast_proto::auth::ntlmv2::{
    AcceptedLogon, Direction, Exchange, LogonRefusal, NtHash, SessionSecurity, verify,
    verify_with_key,
};
use holdfast_proto::auth::spnego::{NegState, NegTokenResp};
use holdfast_proto::crypto::{Key128, SessionKey};

use super::AuthError;
use super::domain_passwords::PasswordRequest;

/// The first two messages of NTLM.
#[derive(Debug)]
pub(super) struct NtlmMessages {
    pub(super) negotiate: Vec<u8>,
    pub(super) challenge: Vec<u8>,
    pub(super) server_challenge: [u8; 8],
    /// The flags of `challenge`.
    pub(super) flags: NegotiateFlags,
}

/// The client's list of mechanisms in SPNEGO, with its signature.
#[derive(Debug)]
pub(super) struct MechList {
    /// The client's list, which the signature covers.
    pub(super) mech_types: Vec<u8>,
    /// True if the signature is required.
    pub(super) mic_needed: bool,
    /// The client's signature.
    pub(super) mic: Option<Vec<u8>>,
}

/// The claim of a client to be a user, with everything that its verification needs.
#[derive(Debug)]
pub struct NtlmClaim {
    user: String,
    domain: String,
    messages: NtlmMessages,
    authenticate: Vec<u8>,
    /// `None` for NTLM without SPNEGO.
    mech_list: Option<MechList>,
}

/// A claim that was verified.
#[derive(Debug)]
pub struct VerifiedAuth {
    pub session_key: SessionKey,
    /// The last token. Empty for NTLM without SPNEGO.
    pub token: Vec<u8>,
}

impl NtlmClaim {
    pub(super) fn new(
        user: String,
        domain: String,
        messages: NtlmMessages,
        authenticate: Vec<u8>,
        mech_list: Option<MechList>,
    ) -> NtlmClaim {
        NtlmClaim { user, domain, messages, authenticate, mech_list }
    }

    /// Name of the user, as the client spelt it.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Name of the user's domain, as the client spelt it. May be empty.
    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// What a domain controller needs to verify the claim.
    pub fn domain_request(&self) -> Result<PasswordRequest, AuthError> {
        let message = Authenticate::decode_answer(&self.authenticate, self.messages.flags)?;
        Ok(PasswordRequest {
            user: message.user,
            domain: message.domain,
            challenge: self.messages.server_challenge,
            response: message.nt_response.to_vec(),
        })
    }

    /// Verifies the claim. For an unknown user, call this with a hash of random bytes and ignore
    /// the result. The response then takes as long as for a known user.
    pub fn verify(&self, hash: &NtHash) -> Result<VerifiedAuth, AuthError> {
        self.verify_with(|exchange, message, response| verify(hash, exchange, message, response))
    }

    /// Verifies the rest of a claim after a domain controller has accepted its response and
    /// returned this key.
    pub fn verify_with_key(&self, key: &Key128) -> Result<VerifiedAuth, AuthError> {
        self.verify_with(|exchange, message, response| {
            verify_with_key(key.clone(), exchange, message, response)
        })
    }

    /// Keys for packets of the client, and for those to the client, after the claim was verified.
    /// `None` without extended session security, or if the client does not sign.
    pub fn packet_security(
        &self,
        verified: &VerifiedAuth,
    ) -> Option<(SessionSecurity, SessionSecurity)> {
        let flags =
            Authenticate::decode_answer(&self.authenticate, self.messages.flags).ok()?.flags;
        if !flags.contains(NegotiateFlags::SIGN) {
            return None;
        }
        // [MS-SPNG] 3.3.5.1: the signatures of the list of mechanisms count, but their cipher
        // begins anew.
        let signed = self.mech_list.as_ref().is_some_and(|list| list.mic.is_some());
        let security = |direction| {
            let security = SessionSecurity::new(&verified.session_key.short(), flags, direction)?;
            Some(security.starting_at(u32::from(signed)))
        };
        Some((security(Direction::ClientToServer)?, security(Direction::ServerToClient)?))
    }

    fn verify_with(
        &self,
        verify: impl FnOnce(
            &Exchange<'_>,
            &Authenticate<'_>,
            &NtlmV2Response<'_>,
        ) -> Result<AcceptedLogon, LogonRefusal>,
    ) -> Result<VerifiedAuth, AuthError> {
        let message = Authenticate::decode_answer(&self.authenticate, self.messages.flags)?;
        let ResponseKind::NtlmV2(response) = message.kind()? else {
            return Err(AuthError::WeakResponse);
        };
        let exchange = Exchange {
            negotiate: &self.messages.negotiate,
            challenge: &self.messages.challenge,
            authenticate: &self.authenticate,
            server_challenge: &self.messages.server_challenge,
        };
        let session_key = verify(&exchange, &message, &response)?.session_key;
        let token = match &self.mech_list {
            None => Vec::new(),
            Some(list) => {
                let direction = |d| SessionSecurity::new(&session_key, message.flags, d);
                let client = direction(Direction::ClientToServer);
                let server = direction(Direction::ServerToClient);
                last_token(list, client, server)?
            }
        };
        Ok(VerifiedAuth { session_key: SessionKey::from(&session_key), token })
    }
}

/// Checks the client's signature of the list. Adds the server's signature if there was one.
fn last_token(
    list: &MechList,
    client: Option<SessionSecurity>,
    server: Option<SessionSecurity>,
) -> Result<Vec<u8>, AuthError> {
    let own_mic = match (&list.mic, client, server) {
        (Some(mic), Some(mut client), Some(mut server)) => {
            if !client.verify(&list.mech_types, mic) {
                return Err(AuthError::MechListMic);
            }
            Some(server.sign(&list.mech_types))
        }
        (None, _, _) if !list.mic_needed => None,
        (None, _, _) | (Some(_), _, _) => return Err(AuthError::MechListMic),
    };
    let resp = NegTokenResp {
        state: Some(NegState::AcceptCompleted),
        mechanism: None,
        response_token: None,
        mech_list_mic: own_mic.as_ref().map(<[u8; 16]>::as_slice),
    };
    Ok(resp.encode())
}

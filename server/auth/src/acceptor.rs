//! The server's side of one authentication: Kerberos or NTLM, with or without SPNEGO
//! ([MS-SMB2] 3.3.5.5.3, [MS-SPNG] 3.3.5, [MS-NLMP] 3.2.5.1).

use holdfast_proto::auth::kerberos_token;
use holdfast_proto::auth::ntlmssp::{
    Authenticate, AvId, AvPairs, Challenge, Negotiate, ResponseKind, Version, challenge_flags,
};
use holdfast_proto::auth::ntlmv2::LogonRefusal;
use holdfast_proto::auth::spnego::{self, Mechanism, NegState, NegTokenInit, NegTokenResp, Token};
use holdfast_proto::types::FileTime;
use holdfast_proto::wire::DecodeError;

use super::claim::{MechList, NtlmClaim, NtlmMessages};
use super::domain_passwords::DomainServiceError;
use super::kerberos::{KerberosTicket, TicketError, UnfinishedTicket};
use crate::limits;

/// Names of the cluster. They are the same on all nodes, because clients compare them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerNames {
    /// NetBIOS name, upper case, 15 characters at most.
    pub netbios: String,
    /// DNS name.
    pub dns: String,
    /// NetBIOS name of the domain whose users can log on with NTLM; otherwise the server's own
    /// name.
    pub domain: String,
}

/// Reason why an authentication fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    #[error("the token is malformed: {0}")]
    Malformed(#[from] DecodeError),
    #[error("the server supports no authentication mechanism of the client")]
    NoMechanism,
    #[error("the client sent an authentication token out of order")]
    OutOfOrder,
    #[error("the logon takes too many messages")]
    TooManyRounds,
    #[error("the first token is too long")]
    TooLong,
    #[error("anonymous logons are not accepted")]
    Anonymous,
    #[error("LM and NTLMv1 are not accepted")]
    WeakResponse,
    #[error("{0}")]
    Refused(#[from] LogonRefusal),
    #[error("the signature of the list of mechanisms is wrong or missing")]
    MechListMic,
    #[error("the Kerberos ticket was not accepted: {0}")]
    Ticket(#[from] TicketError),
    #[error("{0}")]
    Domain(#[from] DomainLogonError),
    #[error("NTLM is switched off in this cluster")]
    NtlmOff,
    #[error("the cluster has no user of this name")]
    UnknownUser,
    #[error("the user is disabled")]
    DisabledUser,
    #[error(
        "NTLM is switched off for users of the domain: connect by a name of the cluster's account, or see `holdfast domain set --ntlm`"
    )]
    DomainNtlmOff,
    #[error(
        "the password is not that of the cluster's user of this name, and NTLM is switched off for users of the domain"
    )]
    WrongPasswordOrDomainNtlmOff,
    #[error("the Kerberos token is a replay: it was accepted before")]
    Replayed,
    #[error(
        "the Kerberos token is older than the replay cache reaches back: compare the clocks of the nodes"
    )]
    OlderThanReplayCache,
    #[error("the Kerberos replay cache is full: too many logons in the last minutes")]
    ReplayCacheFull,
}

/// Reason why the user of a valid ticket, or a user whom a domain controller would have to verify,
/// cannot log on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DomainLogonError {
    #[error("the cluster is in no domain any more")]
    NoDomain,
    #[error(
        "the ticket of {0} does not say which SID the user has (see `holdfast domain keytab --map-names`)"
    )]
    NoSid(String),
    #[error("{0} is of another realm than the cluster, {1}")]
    OtherRealm(String, String),
    #[error("the cluster has no enabled user with the name of {0}")]
    NoUser(String),
    #[error("{0}")]
    Winbind(DomainServiceError),
}

impl AuthError {
    /// True if the client did not send a valid token; false if the logon itself failed.
    pub fn is_malformed(&self) -> bool {
        match self {
            AuthError::Malformed(_)
            | AuthError::OutOfOrder
            | AuthError::TooManyRounds
            | AuthError::TooLong => true,
            AuthError::NoMechanism
            | AuthError::Anonymous
            | AuthError::WeakResponse
            | AuthError::Refused(_)
            | AuthError::Ticket(_)
            | AuthError::Domain(_)
            | AuthError::NtlmOff
            | AuthError::UnknownUser
            | AuthError::DisabledUser
            | AuthError::DomainNtlmOff
            | AuthError::WrongPasswordOrDomainNtlmOff
            | AuthError::Replayed
            | AuthError::OlderThanReplayCache
            | AuthError::ReplayCacheFull
            | AuthError::MechListMic => false,
        }
    }

    /// True if the replay cache has refused a valid token. Its sender need not be the owner of a
    /// session that it names.
    pub fn is_replay_cache_error(&self) -> bool {
        matches!(
            self,
            AuthError::Replayed | AuthError::OlderThanReplayCache | AuthError::ReplayCacheFull
        )
    }
}

/// Result of processing one token.
#[derive(Debug)]
pub enum AuthStep {
    /// Send this token, and wait for the client's next one.
    Continue(Vec<u8>),
    /// The ticket was refused for this reason. Send this token, with which the client can try
    /// again.
    Retry(AuthError, Vec<u8>),
    /// The client claims to be a user. The caller must find the hash of the password and verify the
    /// claim.
    Claim(NtlmClaim),
    /// The client logs on anonymously. This is the last token, if the caller accepts that.
    Anonymous(Vec<u8>),
    /// The client sent a Kerberos ticket. The caller must verify it and continue with
    /// [`AuthAcceptor::continue_with_ticket`].
    Ticket(Vec<u8>),
    /// The client has proven to be the user of this ticket. The second value is the last token, which may be empty.
    Authenticated(Box<KerberosTicket>, Vec<u8>),
}

/// The mechanisms that the server offers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OfferedMechanisms {
    pub kerberos: bool,
    pub ntlm: bool,
}

/// Object identifiers of Kerberos. Windows clients list both, the wrong one first.
const KERBEROS: [Mechanism<'static>; 2] = [Mechanism::MS_KERBEROS, Mechanism::KERBEROS];

impl OfferedMechanisms {
    /// Only the cluster's own users can log on.
    pub const NTLM: OfferedMechanisms = OfferedMechanisms { kerberos: false, ntlm: true };

    fn mechanisms(self) -> impl Iterator<Item = Mechanism<'static>> {
        let ntlm = self.ntlm.then_some(Mechanism::NTLMSSP);
        KERBEROS.into_iter().filter(move |_| self.kerberos).chain(ntlm)
    }

    /// The security buffer of a NEGOTIATE response.
    pub fn hint(self) -> Vec<u8> {
        let mechanisms: Vec<_> = self.mechanisms().collect();
        // The list must not be empty. If neither is offered, every logon is refused.
        spnego::encode_hint(if mechanisms.is_empty() { &KERBEROS } else { &mechanisms })
    }

    /// The client's most preferred mechanism that is offered, and its position in the client's
    /// list.
    fn choose(self, requested: &[Mechanism<'_>]) -> Option<(usize, Mechanism<'static>)> {
        let offered =
            |requested: &Mechanism<'_>| self.mechanisms().find(|offered| offered == requested);
        requested.iter().enumerate().find_map(|(at, requested)| Some((at, offered(requested)?)))
    }
}

/// An authentication that is not finished.
#[derive(Debug, Default)]
pub struct AuthAcceptor {
    rounds: u32,
    envelope: TokenEnvelope,
    stage: AuthStage,
    /// The signature of the list of mechanisms that came with the ticket.
    early_mic: Option<Vec<u8>>,
    /// The client has got an error token. Samba's client then expects both sides to sign the list
    /// of mechanisms.
    is_retry: bool,
}

/// The format in which the messages of the mechanism are sent.
#[derive(Debug, Default)]
enum TokenEnvelope {
    /// No token was received yet.
    #[default]
    Unknown,
    RawNtlm,
    RawKerberos,
    Spnego {
        /// The client's list of mechanisms, which mechListMIC signs.
        mech_types: Vec<u8>,
        mechanism: Mechanism<'static>,
        /// The client prefers another mechanism, so that its signature of the list is required.
        mic_needed: bool,
        /// The mechanism was sent to the client.
        mechanism_sent: bool,
    },
}

#[derive(Debug, Default)]
enum AuthStage {
    #[default]
    Start,
    Challenged(NtlmMessages),
    /// The client has got an error token. It may send another ticket, or begin a new
    /// authentication.
    Refused,
    /// The ticket is valid, and the server has signed. The client still has to sign the list of
    /// mechanisms.
    AwaitingMechListMic(Box<KerberosTicket>),
    /// The client has to answer a token of Kerberos.
    AwaitingKerberosReply(Box<dyn UnfinishedTicket>),
    /// The claim or the ticket was returned to the caller.
    Finished,
}

/// What a token has inside its envelope.
struct TokenContent<'a> {
    /// The message of the chosen mechanism.
    message: Option<&'a [u8]>,
    list_mic: Option<&'a [u8]>,
    /// The client says "accept-completed": it expects no further token (RFC 4178 4.2.2).
    is_last: bool,
}

impl AuthAcceptor {
    /// Processes the client's next token. `server_challenge` must be random, and used only once.
    /// `now` is the time of the wall clock.
    pub fn step(
        &mut self,
        token: &[u8],
        offer: OfferedMechanisms,
        names: &ServerNames,
        server_challenge: [u8; 8],
        now: FileTime,
    ) -> Result<AuthStep, AuthError> {
        if matches!(self.stage, AuthStage::Refused) {
            match spnego::decode(token) {
                Ok(Token::Resp(_)) => self.stage = AuthStage::Start,
                _ => *self = AuthAcceptor::default(),
            }
        }
        self.rounds += 1;
        if self.rounds > limits::LOGON_ROUNDS_MAX {
            return Err(AuthError::TooManyRounds);
        }
        let TokenContent { message, list_mic, is_last } = self.unwrap_token(token, offer)?;
        let list_mic = list_mic.filter(|mic| !mic.is_empty()).map(<[u8]>::to_vec);
        match (message, std::mem::replace(&mut self.stage, AuthStage::Finished)) {
            (Some(message), AuthStage::Start) if self.uses_kerberos() => {
                let mic_length = list_mic.as_ref().map_or(0, Vec::len);
                if message.len() > limits::KERBEROS_TOKEN_MAX
                    || mic_length > limits::FIRST_TOKEN_MAX
                {
                    return Err(AuthError::TooLong);
                }
                self.early_mic = list_mic;
                Ok(AuthStep::Ticket(message.to_vec()))
            }
            // There is no key yet with which the client could have signed.
            (_, AuthStage::Start) if list_mic.is_some() => Err(AuthError::MechListMic),
            (None, AuthStage::Start) => {
                self.stage = AuthStage::Start;
                Ok(AuthStep::Continue(self.wrap(None)))
            }
            (Some(message), AuthStage::Start) => {
                let challenged = challenge(message, names, server_challenge, now)?;
                let token = self.wrap(Some(&challenged.challenge));
                self.stage = AuthStage::Challenged(challenged);
                Ok(AuthStep::Continue(token))
            }
            (Some(message), AuthStage::Challenged(messages)) => {
                self.claim(message, messages, list_mic)
            }
            (None, AuthStage::AwaitingMechListMic(mut ticket)) => {
                self.verify_mech_list_mic(&mut ticket, list_mic.as_deref())?;
                // Windows with IAKerb fails the logon if a token follows its last one.
                let token = if is_last { Vec::new() } else { self.final_token_without_mic() };
                Ok(AuthStep::Authenticated(ticket, token))
            }
            (Some(message), AuthStage::AwaitingKerberosReply(unfinished)) => {
                let ticket = Box::new(unfinished.finish(message)?);
                let list_mic = list_mic.or(self.early_mic.take());
                self.finish(ticket, &[], list_mic)
            }
            (None, AuthStage::Challenged(_) | AuthStage::AwaitingKerberosReply(_))
            | (Some(_), AuthStage::AwaitingMechListMic(_))
            | (_, AuthStage::Refused | AuthStage::Finished) => Err(AuthError::OutOfOrder),
        }
    }

    /// Takes a token out of its envelope. The first token decides on envelope and mechanism.
    fn unwrap_token<'a>(
        &mut self,
        token: &'a [u8],
        offer: OfferedMechanisms,
    ) -> Result<TokenContent<'a>, AuthError> {
        let bare =
            |message| TokenContent { message: Some(message), list_mic: None, is_last: false };
        if matches!(self.envelope, TokenEnvelope::Unknown)
            && kerberos_token::ap_request(token).is_ok()
        {
            if !offer.kerberos {
                return Err(AuthError::NoMechanism);
            }
            self.envelope = TokenEnvelope::RawKerberos;
        }
        if matches!(self.envelope, TokenEnvelope::RawKerberos) {
            return Ok(bare(token));
        }
        match (spnego::decode(token)?, &mut self.envelope) {
            (Token::RawNtlm(_), TokenEnvelope::Unknown) if !offer.ntlm => Err(AuthError::NtlmOff),
            (Token::RawNtlm(message), envelope @ TokenEnvelope::Unknown) => {
                *envelope = TokenEnvelope::RawNtlm;
                Ok(bare(message))
            }
            // Some clients of SPNEGO send the bare message in the second round.
            (
                Token::RawNtlm(message),
                TokenEnvelope::RawNtlm
                | TokenEnvelope::Spnego { mechanism: Mechanism::NTLMSSP, .. },
            ) => Ok(bare(message)),
            (Token::Init(init), envelope @ TokenEnvelope::Unknown) => {
                let (position, mechanism) = choose(offer, &init)?;
                let mech_types = init.mech_types_der.to_vec();
                let mic_needed = position > 0;
                *envelope = TokenEnvelope::Spnego {
                    mech_types,
                    mechanism,
                    mic_needed,
                    mechanism_sent: false,
                };
                // Token and signature belong to the client's first choice.
                Ok(TokenContent {
                    message: init.mech_token.filter(|_| !mic_needed),
                    list_mic: init.mech_list_mic.filter(|_| !mic_needed),
                    is_last: false,
                })
            }
            (Token::Resp(resp), TokenEnvelope::Spnego { .. }) => {
                let message = match &self.stage {
                    AuthStage::AwaitingMechListMic(_) => None,
                    _ => Some(resp.response_token.ok_or(AuthError::OutOfOrder)?),
                };
                let is_last = resp.state == Some(NegState::AcceptCompleted);
                Ok(TokenContent { message, list_mic: resp.mech_list_mic, is_last })
            }
            (Token::RawNtlm(_) | Token::Init(_) | Token::Resp(_), _) => Err(AuthError::OutOfOrder),
        }
    }

    /// Continues after [`AuthStep::Ticket`], once the ticket was verified.
    pub fn continue_with_ticket(&mut self, ticket: KerberosTicket) -> Result<AuthStep, AuthError> {
        let mut ticket = Box::new(ticket);
        let reply = ticket.reply.clone();
        let list_mic = self.early_mic.take();
        if list_mic.is_some() || !(self.needs_mic() || self.is_retry) {
            return self.finish(ticket, &reply, list_mic);
        }
        // RFC 4178 5: whoever sends the last token of the mechanism sends its signature with it.
        let own_mic = self.sign_mech_list(&mut ticket)?;
        let token = self.response(NegState::AcceptIncomplete, &reply, Some(&own_mic));
        self.stage = AuthStage::AwaitingMechListMic(ticket);
        Ok(AuthStep::Continue(token))
    }

    /// Continues after [`AuthStep::Ticket`], if the client can try again with this error token.
    pub fn continue_with_error(&mut self, error: TicketError, error_token: &[u8]) -> AuthStep {
        self.stage = AuthStage::Refused;
        self.is_retry = true;
        AuthStep::Retry(error.into(), self.wrap(Some(error_token)))
    }

    /// Continues after [`AuthStep::Ticket`], if the client has to answer a token first.
    pub fn continue_with_reply(
        &mut self,
        reply: &[u8],
        unfinished: Box<dyn UnfinishedTicket>,
    ) -> AuthStep {
        let token = self.wrap(Some(reply));
        self.stage = AuthStage::AwaitingKerberosReply(unfinished);
        AuthStep::Continue(token)
    }

    /// Ends an exchange with Kerberos. If the client has signed the list of mechanisms, the server
    /// does so, too.
    fn finish(
        &mut self,
        mut ticket: Box<KerberosTicket>,
        reply: &[u8],
        list_mic: Option<Vec<u8>>,
    ) -> Result<AuthStep, AuthError> {
        let mut own_mic = None;
        if list_mic.is_some() || self.needs_mic() {
            self.verify_mech_list_mic(&mut ticket, list_mic.as_deref())?;
            own_mic = Some(self.sign_mech_list(&mut ticket)?);
        }
        let token = self.response(NegState::AcceptCompleted, reply, own_mic.as_deref());
        Ok(AuthStep::Authenticated(ticket, token))
    }

    fn uses_kerberos(&self) -> bool {
        match &self.envelope {
            TokenEnvelope::Spnego { mechanism, .. } => KERBEROS.contains(mechanism),
            TokenEnvelope::RawKerberos => true,
            TokenEnvelope::Unknown | TokenEnvelope::RawNtlm => false,
        }
    }

    fn needs_mic(&self) -> bool {
        matches!(self.envelope, TokenEnvelope::Spnego { mic_needed: true, .. })
    }

    fn mech_types(&self) -> Result<&[u8], AuthError> {
        match &self.envelope {
            TokenEnvelope::Spnego { mech_types, .. } => Ok(mech_types),
            _ => Err(AuthError::OutOfOrder),
        }
    }

    /// Checks that nobody has changed the client's list of mechanisms.
    fn verify_mech_list_mic(
        &self,
        ticket: &mut KerberosTicket,
        mic: Option<&[u8]>,
    ) -> Result<(), AuthError> {
        let list = self.mech_types()?;
        match mic.is_some_and(|mic| ticket.signer.verify(list, mic)) {
            true => Ok(()),
            false => Err(AuthError::MechListMic),
        }
    }

    fn sign_mech_list(&self, ticket: &mut KerberosTicket) -> Result<Vec<u8>, AuthError> {
        ticket.signer.sign(self.mech_types()?).ok_or(AuthError::MechListMic)
    }

    /// Converts a message, which is not the last one, to the format that the client uses.
    fn wrap(&mut self, message: Option<&[u8]>) -> Vec<u8> {
        // Only the first response may ask for a signature.
        let state = match self.envelope {
            TokenEnvelope::Spnego { mic_needed: true, mechanism_sent: false, .. } => {
                NegState::RequestMic
            }
            _ => NegState::AcceptIncomplete,
        };
        self.response(state, message.unwrap_or_default(), None)
    }

    /// Encodes a response in the format that the client uses. `message` may be empty.
    fn response(&mut self, state: NegState, message: &[u8], mic: Option<&[u8]>) -> Vec<u8> {
        let TokenEnvelope::Spnego { mechanism, mechanism_sent, .. } = &mut self.envelope else {
            return message.to_vec();
        };
        let is_first = !std::mem::replace(mechanism_sent, true);
        NegTokenResp {
            state: Some(state),
            mechanism: is_first.then_some(*mechanism),
            response_token: Some(message).filter(|message| !message.is_empty()),
            mech_list_mic: mic,
        }
        .encode()
    }

    /// A last token without a signature: the logon has no key, or the server has signed before.
    fn final_token_without_mic(&self) -> Vec<u8> {
        match &self.envelope {
            TokenEnvelope::Spnego { .. } => {
                let state = Some(NegState::AcceptCompleted);
                NegTokenResp { state, ..NegTokenResp::default() }.encode()
            }
            TokenEnvelope::Unknown | TokenEnvelope::RawNtlm | TokenEnvelope::RawKerberos => {
                Vec::new()
            }
        }
    }

    fn claim(
        &self,
        message: &[u8],
        messages: NtlmMessages,
        list_mic: Option<Vec<u8>>,
    ) -> Result<AuthStep, AuthError> {
        let authenticate = Authenticate::decode_answer(message, messages.flags)?;
        match authenticate.kind()? {
            ResponseKind::Anonymous => {
                return Ok(AuthStep::Anonymous(self.final_token_without_mic()));
            }
            ResponseKind::Lm | ResponseKind::NtlmV1 => return Err(AuthError::WeakResponse),
            ResponseKind::NtlmV2(_) => {}
        }
        let list = match &self.envelope {
            TokenEnvelope::Spnego { mech_types, mic_needed, .. } => Some(MechList {
                mech_types: mech_types.clone(),
                mic_needed: *mic_needed,
                mic: list_mic,
            }),
            TokenEnvelope::Unknown | TokenEnvelope::RawNtlm | TokenEnvelope::RawKerberos => None,
        };
        let user = authenticate.user.clone();
        let domain = authenticate.domain.clone();
        Ok(AuthStep::Claim(NtlmClaim::new(user, domain, messages, message.to_vec(), list)))
    }
}

/// Chooses a mechanism from the client's list, which is stored until the logon is finished.
fn choose(
    offer: OfferedMechanisms,
    init: &NegTokenInit<'_>,
) -> Result<(usize, Mechanism<'static>), AuthError> {
    let wants_ntlm = init.mech_types.contains(&Mechanism::NTLMSSP);
    let chosen = offer.choose(&init.mech_types).ok_or(match wants_ntlm && !offer.ntlm {
        true => AuthError::NtlmOff,
        false => AuthError::NoMechanism,
    })?;
    match init.mech_types_der.len() > limits::FIRST_TOKEN_MAX {
        true => Err(AuthError::TooLong),
        false => Ok(chosen),
    }
}

fn challenge(
    message: &[u8],
    names: &ServerNames,
    server_challenge: [u8; 8],
    now: FileTime,
) -> Result<NtlmMessages, AuthError> {
    if message.len() > limits::FIRST_TOKEN_MAX {
        return Err(AuthError::TooLong);
    }
    let negotiate = Negotiate::decode(message)?;
    let mut target_info = AvPairs::new();
    target_info.set_text(AvId::NB_DOMAIN_NAME, &names.domain);
    target_info.set_text(AvId::NB_COMPUTER_NAME, &names.netbios);
    target_info.set_text(AvId::DNS_DOMAIN_NAME, &names.dns);
    target_info.set_text(AvId::DNS_COMPUTER_NAME, &names.dns);
    target_info.set_timestamp(now);
    let challenge = Challenge {
        flags: challenge_flags(negotiate.flags),
        server_challenge,
        target_name: names.netbios.clone(),
        target_info,
        version: Some(Version::DEFAULT),
    };
    Ok(NtlmMessages {
        negotiate: message.to_vec(),
        challenge: challenge.encode(),
        flags: challenge.flags,
        server_challenge,
    })
}

#[cfg(test)]
mod tests;

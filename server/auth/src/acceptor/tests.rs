//! Exchanges of NTLM and Kerberos tokens, with and without SPNEGO.

use holdfast_proto::auth::ntlmssp::NegotiateFlags;
use holdfast_proto::auth::ntlmv2::{ClientLogon, ClientRandom, Direction, NtHash, SessionSecurity};
use holdfast_proto::crypto::{Key128, SessionKey};

use super::*;
use crate::TicketSigner;

const NOW: FileTime = FileTime(133_000_000_000_000_000);

fn names() -> ServerNames {
    let netbios = "HOLDFAST".to_owned();
    ServerNames { domain: netbios.clone(), netbios, dns: "holdfast".to_owned() }
}

fn logon(user: &str, password: &str) -> ClientLogon<'static> {
    ClientLogon {
        user: Box::leak(user.to_owned().into_boxed_str()),
        domain: "",
        workstation: "CLIENT",
        target_name: "cifs/holdfast",
        hash: NtHash::of_password(password),
    }
}

/// UNICODE, NTLM, SIGN, KEY_EXCH, KEY_128 and EXTENDED_SESSION_SECURITY.
const FLAGS: NegotiateFlags = NegotiateFlags(0x6008_0211);

fn first() -> Vec<u8> {
    Negotiate { flags: FLAGS, version: None }.encode()
}

/// Runs both sides. Returns the key of the server and that of the client.
fn run(raw: bool, prefers_ntlm: bool, password: &str) -> Result<(Key128, Key128), AuthError> {
    let mut acceptor = AuthAcceptor::default();
    let mech_types = if prefers_ntlm {
        vec![Mechanism::NTLMSSP, Mechanism::KERBEROS]
    } else {
        vec![Mechanism::KERBEROS, Mechanism::NTLMSSP]
    };
    let negotiate = first();
    let init = NegTokenInit {
        mech_types: mech_types.clone(),
        mech_types_der: &[],
        mech_token: Some(if prefers_ntlm { &negotiate } else { b"kerberos" }),
        mech_list_mic: None,
    };
    let token = if raw { negotiate.clone() } else { init.encode() };
    let mut step = acceptor.step(&token, OfferedMechanisms::NTLM, &names(), [7; 8], NOW)?;
    if !raw && !prefers_ntlm {
        let resp = NegTokenResp { response_token: Some(&negotiate), ..Default::default() };
        step = acceptor.step(&resp.encode(), OfferedMechanisms::NTLM, &names(), [7; 8], NOW)?;
    }
    let AuthStep::Continue(answer) = step else { panic!("too early") };
    let challenge = match spnego::decode(&answer)? {
        Token::RawNtlm(message) => message.to_vec(),
        Token::Resp(resp) => resp.response_token.unwrap().to_vec(),
        Token::Init(_) => panic!("not from a server"),
    };
    let random = ClientRandom { challenge: [3; 8], session_key: Key128::new([5; 16]) };
    let client = logon("alice", password).answer(FLAGS, &negotiate, &challenge, NOW, &random)?;
    let list = spnego::encode_mech_types(&mech_types);
    let mic = SessionSecurity::new(&client.session_key, client.flags, Direction::ClientToServer)
        .map(|mut security| security.sign(&list));
    let resp = NegTokenResp {
        response_token: Some(&client.message),
        mech_list_mic: mic.as_ref().map(<[u8; 16]>::as_slice),
        ..Default::default()
    };
    let token = if raw { client.message.clone() } else { resp.encode() };
    let AuthStep::Claim(claim) =
        acceptor.step(&token, OfferedMechanisms::NTLM, &names(), [0; 8], NOW)?
    else {
        panic!("no claim")
    };
    assert_eq!(claim.user(), "alice");
    let verified = claim.verify(&NtHash::of_password("secret"))?;
    Ok((verified.session_key.short(), client.session_key))
}

#[test]
fn client_and_server_derive_the_same_key() {
    for (raw, prefers_ntlm) in [(true, true), (false, true), (false, false)] {
        let (server, client) = run(raw, prefers_ntlm, "secret").unwrap();
        assert_eq!(server, client);
    }
}

/// Logs on with a proof for `proof_domain`, after `alter` has changed the AUTHENTICATE_MESSAGE.
fn run_altered(
    proof_domain: &'static str,
    password: &str,
    alter: impl FnOnce(Authenticate<'_>) -> Vec<u8>,
) -> Result<(), AuthError> {
    let mut acceptor = AuthAcceptor::default();
    let mut step =
        |token: &[u8]| acceptor.step(token, OfferedMechanisms::NTLM, &names(), [7; 8], NOW);
    let AuthStep::Continue(challenge) = step(&first())? else { panic!("no challenge") };
    // Without the server's time the client adds no MIC, which would cover the changed fields.
    let challenge = Challenge { target_info: AvPairs::new(), ..Challenge::decode(&challenge)? };
    let random = ClientRandom { challenge: [3; 8], session_key: Key128::new([5; 16]) };
    let client = ClientLogon { domain: proof_domain, ..logon("alice", password) };
    let answer = client.answer(FLAGS, &first(), &challenge.encode(), NOW, &random)?;
    let message = alter(Authenticate::decode(&answer.message)?);
    let AuthStep::Claim(claim) = step(&message)? else { panic!("no claim") };
    assert_eq!(claim.user(), "alice");
    let verified = claim.verify(&NtHash::of_password("secret"))?;
    assert_eq!(verified.session_key.short(), answer.session_key);
    Ok(())
}

#[test]
fn the_negotiated_flags_apply_to_an_answer_without_flags() {
    let without_flags = |message: Authenticate<'_>| {
        let mut bytes = message.encode();
        bytes[60..64].fill(0);
        bytes
    };
    assert_eq!(run_altered("Work", "secret", without_flags), Ok(()));
}

#[test]
fn a_proof_may_omit_the_named_domain_or_have_it_in_upper_case() {
    let in_work =
        |message: Authenticate<'_>| Authenticate { domain: "Work".to_owned(), ..message }.encode();
    let refused = Err(AuthError::Refused(LogonRefusal::WrongPassword));
    for proof_domain in ["Work", "WORK", ""] {
        assert_eq!(run_altered(proof_domain, "secret", in_work), Ok(()), "{proof_domain}");
        assert_eq!(run_altered(proof_domain, "wrong", in_work), refused, "{proof_domain}");
    }
    assert_eq!(run_altered("Other", "secret", in_work), refused);
}

#[test]
fn a_wrong_password_is_refused() {
    let error = run(false, true, "Secret").unwrap_err();
    assert_eq!(error, AuthError::Refused(LogonRefusal::WrongPassword));
}

#[test]
fn tokens_out_of_order_are_refused() {
    let mut acceptor = AuthAcceptor::default();
    let resp = NegTokenResp { response_token: Some(b"x"), ..Default::default() }.encode();
    let error = acceptor.step(&resp, OfferedMechanisms::NTLM, &names(), [0; 8], NOW).unwrap_err();
    assert_eq!(error, AuthError::OutOfOrder);
    assert!(acceptor.step(b"", OfferedMechanisms::NTLM, &names(), [0; 8], NOW).is_err());
}

#[test]
fn no_first_token_is_kept_that_is_too_long() {
    let mut negotiate = first();
    negotiate.resize(limits::FIRST_TOKEN_MAX, 0);
    assert!(
        AuthAcceptor::default()
            .step(&negotiate, OfferedMechanisms::NTLM, &names(), [0; 8], NOW)
            .is_ok()
    );
    negotiate.push(0);
    let mut acceptor = AuthAcceptor::default();
    let error =
        acceptor.step(&negotiate, OfferedMechanisms::NTLM, &names(), [0; 8], NOW).unwrap_err();
    assert_eq!(error, AuthError::TooLong);
}

/// Signs with the last byte of the message.
#[derive(Debug)]
struct LastByteSigner;

impl TicketSigner for LastByteSigner {
    fn sign(&mut self, message: &[u8]) -> Option<Vec<u8>> {
        message.last().map(|byte| vec![*byte])
    }

    fn verify(&mut self, message: &[u8], signature: &[u8]) -> bool {
        message.ends_with(signature)
    }
}

fn ticket() -> KerberosTicket {
    KerberosTicket {
        client: "jane@EXAMPLE.ORG".to_owned(),
        session_key: SessionKey::from_bytes(&[7; 32]).unwrap(),
        pac: None,
        expires_at: std::time::Duration::ZERO,
        reply: b"reply".to_vec(),
        signer: Box::new(LastByteSigner),
    }
}

/// Sends the list of mechanisms with a Kerberos token, and presents the ticket.
fn with_ticket(mech_types: &[Mechanism<'_>], token: &[u8]) -> (AuthAcceptor, AuthStep) {
    let offer = OfferedMechanisms { kerberos: true, ntlm: true };
    let mut acceptor = AuthAcceptor::default();
    let init = NegTokenInit {
        mech_types: mech_types.to_vec(),
        mech_types_der: &[],
        mech_token: Some(token),
        mech_list_mic: None,
    };
    let mut step = acceptor.step(&init.encode(), offer, &names(), [0; 8], NOW).unwrap();
    if let AuthStep::Continue(_) = &step {
        let resp = NegTokenResp { response_token: Some(token), ..Default::default() };
        step = acceptor.step(&resp.encode(), offer, &names(), [0; 8], NOW).unwrap();
    }
    assert!(matches!(&step, AuthStep::Ticket(sent) if sent == token), "{step:?}");
    let step = acceptor.continue_with_ticket(ticket()).unwrap();
    (acceptor, step)
}

#[test]
fn a_preferred_ticket_completes_the_logon_under_either_oid() {
    for first in KERBEROS {
        let (_, step) = with_ticket(&[first, Mechanism::NTLMSSP], b"ticket");
        let AuthStep::Authenticated(_, token) = step else { panic!("{step:?}") };
        let resp = NegTokenResp::decode(&token).unwrap();
        assert_eq!((resp.state, resp.mechanism), (Some(NegState::AcceptCompleted), Some(first)));
        assert_eq!(resp.response_token, Some(&b"reply"[..]));
    }
}

#[test]
fn a_signature_in_the_first_token_is_verified() {
    let begin = |mechanism: Mechanism<'_>, mic: &[u8]| {
        let negotiate = first();
        let init = NegTokenInit {
            mech_types: vec![mechanism],
            mech_types_der: &[],
            mech_token: Some(&negotiate),
            mech_list_mic: Some(mic),
        };
        let offer = OfferedMechanisms { kerberos: true, ntlm: true };
        let mut acceptor = AuthAcceptor::default();
        match acceptor.step(&init.encode(), offer, &names(), [0; 8], NOW)? {
            AuthStep::Ticket(_) => acceptor.continue_with_ticket(ticket()),
            step => Ok(step),
        }
    };
    let right = &Mechanism::KERBEROS.0[8..];
    let Ok(AuthStep::Authenticated(_, token)) = begin(Mechanism::KERBEROS, right) else {
        panic!("not accepted")
    };
    assert_eq!(NegTokenResp::decode(&token).unwrap().mech_list_mic, Some(right));
    for mechanism in [Mechanism::KERBEROS, Mechanism::NTLMSSP] {
        assert_eq!(begin(mechanism, b"wrong").unwrap_err(), AuthError::MechListMic);
    }
}

#[test]
fn a_ticket_that_was_not_preferred_needs_a_signed_list() {
    let list = [Mechanism::NEGOEX, Mechanism::KERBEROS];
    let der = spnego::encode_mech_types(&list);
    let sign = |signature: Option<&[u8]>| {
        let (mut acceptor, step) = with_ticket(&list, b"ticket");
        let AuthStep::Continue(token) = step else { panic!("{step:?}") };
        let with_reply = NegTokenResp::decode(&token).unwrap();
        assert_eq!(with_reply.response_token, Some(&b"reply"[..]));
        assert_eq!(with_reply.mech_list_mic, der.last_chunk().map(<[u8; 1]>::as_slice));
        let resp = NegTokenResp { mech_list_mic: signature, ..Default::default() };
        acceptor.step(&resp.encode(), OfferedMechanisms::NTLM, &names(), [0; 8], NOW)
    };
    let Ok(AuthStep::Authenticated(_, token)) =
        sign(der.last_chunk::<1>().map(<[u8; 1]>::as_slice))
    else {
        panic!("not accepted")
    };
    let last = NegTokenResp::decode(&token).unwrap();
    assert_eq!((last.state, last.mech_list_mic), (Some(NegState::AcceptCompleted), None));
    assert_eq!(sign(Some(b"\0\0")).unwrap_err(), AuthError::MechListMic);
    assert_eq!(sign(None).unwrap_err(), AuthError::MechListMic);
}

#[test]
fn no_token_follows_a_signature_with_which_the_client_has_completed() {
    let list = [Mechanism::NEGOEX, Mechanism::KERBEROS];
    let der = spnego::encode_mech_types(&list);
    let finish = |state, signature: &[u8]| {
        let (mut acceptor, _) = with_ticket(&list, b"ticket");
        let resp = NegTokenResp {
            state: Some(state),
            mech_list_mic: Some(signature),
            ..Default::default()
        };
        match acceptor.step(&resp.encode(), OfferedMechanisms::NTLM, &names(), [0; 8], NOW)? {
            AuthStep::Authenticated(_, token) => Ok(token),
            step => panic!("{step:?}"),
        }
    };
    assert_eq!(finish(NegState::AcceptCompleted, &der), Ok(Vec::new()));
    assert_eq!(finish(NegState::AcceptCompleted, b"\0\0"), Err(AuthError::MechListMic));
    let token = finish(NegState::AcceptIncomplete, &der).unwrap();
    assert_eq!(NegTokenResp::decode(&token).unwrap().state, Some(NegState::AcceptCompleted));
}

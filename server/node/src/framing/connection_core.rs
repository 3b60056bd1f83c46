//! Wire state of a connection: message ids, the result of the negotiation, and the hash chains of
//! negotiation and logons.
//!
//! All calls are short, because they are made under a lock. Decryption and signatures take longer.
//! They work on values that were taken out of this state.

use std::collections::BTreeMap;

use holdfast_proto::crypto::{Cipher, KeySchedule, PreauthHash, SigningAlgorithm};
use holdfast_proto::fsctl::{ValidateNegotiateInfoRequest, ValidateNegotiateInfoResponse};
use holdfast_proto::msg::negotiate::GlobalCapabilities;
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{ClientGuid, Dialect, SessionId};

use super::{Inbound, MessageWindow, Violation};
use crate::limits;

/// Result of NEGOTIATE ([MS-SMB2] 3.3.1.7).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Negotiated {
    pub dialect: Dialect,
    /// The client to which leases and sessions belong. 2.0.2 has no ClientGuid, so that each of its
    /// connections counts as a client of its own.
    pub client_guid: ClientGuid,
    pub signing: SigningAlgorithm,
    /// `None`: the client offered no cipher that the server supports.
    pub cipher: Option<Cipher>,
    /// Connection.ServerCapabilities: the capabilities that were sent to the client.
    pub capabilities: GlobalCapabilities,
    /// True if the client may request leases: 2.1 and later.
    pub leasing: bool,
    /// The client offered SMB2_GLOBAL_CAP_PERSISTENT_HANDLES, and its dialect has them.
    pub persistent_handles: bool,
}

impl Negotiated {
    /// The dialect belongs to the SMB 3.x family.
    pub fn is_smb3(&self) -> bool {
        self.dialect >= Dialect::SMB_3_0
    }

    /// Connection.SupportsMultiCredit: a request may cost more than one credit.
    pub fn has_multi_credit(&self) -> bool {
        self.dialect >= Dialect::SMB_2_1
    }

    /// How keys are derived from the result of an authentication. `preauth` is the hash of its messages.
    pub fn key_schedule(self, preauth: &PreauthHash) -> KeySchedule<'_> {
        match self.dialect {
            Dialect::SMB_3_1_1 => KeySchedule::Smb311(preauth),
            dialect if dialect >= Dialect::SMB_3_0 => KeySchedule::Smb30,
            _ => KeySchedule::Smb2,
        }
    }
}

/// The values that FSCTL_VALIDATE_NEGOTIATE_INFO must repeat, and the response to it ([MS-SMB2] 3.3.5.15.12).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Negotiation {
    pub offered: ValidateNegotiateInfoRequest,
    pub chosen: ValidateNegotiateInfoResponse,
}

/// The hash chain of one session that is being set up ([MS-SMB2] 3.3.5.5).
#[derive(Clone, Debug)]
pub struct Exchange {
    pub preauth: PreauthHash,
}

#[derive(Debug, Default)]
enum Stage {
    /// No message was received yet.
    #[default]
    Fresh,
    /// The NEGOTIATE of SMB1 was answered. That of SMB2 must follow.
    Asked,
    Negotiated(Negotiated),
}

/// The wire state of one connection.
#[derive(Debug, Default)]
pub struct ConnectionCore {
    stage: Stage,
    /// `None` in 3.1.1, where the hash chain protects the negotiation.
    negotiation: Option<Negotiation>,
    window: MessageWindow,
    /// Connection.PreauthIntegrityHashValue.
    preauth: PreauthHash,
    /// Session.PreauthIntegrityHashValue of sessions that are being set up.
    exchanges: BTreeMap<SessionId, Exchange>,
    /// True after a logon has succeeded.
    authenticated: bool,
}

impl ConnectionCore {
    /// A connection that was just accepted.
    pub fn new() -> ConnectionCore {
        ConnectionCore::default()
    }

    /// Result of NEGOTIATE. `None` before it.
    pub fn negotiated(&self) -> Option<Negotiated> {
        match self.stage {
            Stage::Negotiated(negotiated) => Some(negotiated),
            Stage::Fresh | Stage::Asked => None,
        }
    }

    /// The largest frame that is accepted now.
    pub fn frame_max(&self) -> usize {
        if self.authenticated { limits::FRAME_MAX } else { limits::FRAME_MAX_UNAUTHENTICATED }
    }

    /// Accepts the NEGOTIATE of SMB1, which counts as message 0.
    pub fn admit_smb1_negotiate(&mut self) -> Result<(), Violation> {
        if !matches!(self.stage, Stage::Fresh) || !self.window.take(0, 1) {
            return Err(Violation::NegotiatedTwice);
        }
        self.stage = Stage::Asked;
        Ok(())
    }

    /// Accepts a request, and marks its message ids as used. CANCEL uses none ([MS-SMB2] 3.3.5.16).
    /// In dialects where every request costs one credit, the CreditCharge is set to 0.
    pub fn admit(&mut self, request: &mut Inbound) -> Result<(), Violation> {
        let opcode = request.header.command;
        let multi_credit = match (&self.stage, opcode) {
            (Stage::Negotiated(_), Opcode::NEGOTIATE) => return Err(Violation::NegotiatedTwice),
            (Stage::Negotiated(negotiated), _) => negotiated.has_multi_credit(),
            (Stage::Fresh | Stage::Asked, Opcode::NEGOTIATE) => false,
            (Stage::Fresh | Stage::Asked, _) => return Err(Violation::NotNegotiated(opcode)),
        };
        if !multi_credit {
            // 3.3.5.2.
            if request.message.len() > limits::MESSAGE_MAX_WITHOUT_DATA {
                return Err(Violation::TooLong(opcode, request.message.len()));
            }
            request.header.credit_charge = 0;
        }
        let id = request.header.message_id;
        let charge = request.header.credit_charge;
        if opcode == Opcode::CANCEL || self.window.take(id, charge) {
            return Ok(());
        }
        Err(Violation::MessageId { id, charge })
    }

    /// Credits for the response to a request that asked for `requested`. The client is left with at most `unused_max`.
    pub fn grant(&mut self, requested: u16, unused_max: u16) -> u16 {
        let limit = match self.authenticated {
            true => unused_max,
            false => limits::CREDITS_MAX_UNAUTHENTICATED,
        };
        self.window.grant(requested, limit)
    }

    /// Stores the result of NEGOTIATE. `request` is its message.
    pub fn set_negotiated(
        &mut self,
        negotiated: Negotiated,
        negotiation: Option<Negotiation>,
        request: &[u8],
    ) {
        self.stage = Stage::Negotiated(negotiated);
        self.negotiation = negotiation;
        self.preauth.update(request);
    }

    /// The offered and the chosen values, if the client may ask the server to confirm them.
    pub fn negotiation(&self) -> Option<&Negotiation> {
        self.negotiation.as_ref()
    }

    /// Adds the response to NEGOTIATE to the hash chain, as it is sent.
    pub fn note_negotiate_response(&mut self, message: &[&[u8]]) {
        self.preauth.update_parts(message);
    }

    /// Adds a request of a logon to its hash chain. `fresh` is true for the first request. The
    /// chain then begins with that of the connection.
    pub fn note_setup_request(&mut self, session: SessionId, fresh: bool, message: &[u8]) {
        if fresh {
            self.exchanges.insert(session, Exchange { preauth: self.preauth.clone() });
        }
        if let Some(exchange) = self.exchanges.get_mut(&session) {
            exchange.preauth.update(message);
        }
    }

    /// Adds a response that continues a logon to its hash chain, as it is sent. The response that
    /// ends a logon is not part of the chain.
    pub fn note_setup_response(&mut self, session: SessionId, message: &[&[u8]]) {
        if let Some(exchange) = self.exchanges.get_mut(&session) {
            exchange.preauth.update_parts(message);
        }
    }

    /// Ends a logon, and returns the hash of its messages for the derivation of keys.
    pub fn end_exchange(&mut self, session: SessionId) -> Option<PreauthHash> {
        self.exchanges.remove(&session).map(|exchange| exchange.preauth)
    }

    /// Number of sessions that are being set up.
    pub fn exchange_count(&self) -> usize {
        self.exchanges.len()
    }

    /// Records that a logon has succeeded.
    pub fn set_authenticated(&mut self) {
        self.authenticated = true;
    }

    /// True once a logon succeeded.
    pub fn is_authenticated(&self) -> bool {
        self.authenticated
    }
}

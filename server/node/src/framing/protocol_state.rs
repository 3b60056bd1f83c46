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

use super::{InboundRequest, MessageWindow, ProtocolViolation};
use crate::limits;

/// Result of NEGOTIATE ([MS-SMB2] 3.3.1.7).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConnectionParameters {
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
    /// The client has sent the negotiate context of the POSIX extensions, as Linux always does with 3.1.1.
    pub offers_posix_extensions: bool,
}

impl ConnectionParameters {
    /// The dialect belongs to the SMB 3.x family.
    pub fn is_smb3(&self) -> bool {
        self.dialect >= Dialect::SMB_3_0
    }

    /// Connection.SupportsMultiCredit: a request may cost more than one credit.
    pub fn has_multi_credit(&self) -> bool {
        self.dialect >= Dialect::SMB_2_1
    }

    /// How keys are derived from the result of an authentication. `preauth` is the hash of its
    /// messages.
    pub fn key_schedule(self, preauth: &PreauthHash) -> KeySchedule<'_> {
        match self.dialect {
            Dialect::SMB_3_1_1 => KeySchedule::Smb311(preauth),
            dialect if dialect >= Dialect::SMB_3_0 => KeySchedule::Smb30,
            _ => KeySchedule::Smb2,
        }
    }
}

/// The values that FSCTL_VALIDATE_NEGOTIATE_INFO must repeat, and the response to it
/// ([MS-SMB2] 3.3.5.15.12).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NegotiateValidation {
    pub offered: ValidateNegotiateInfoRequest,
    pub chosen: ValidateNegotiateInfoResponse,
}

/// The hash chain of one session that is being set up ([MS-SMB2] 3.3.5.5).
#[derive(Clone, Debug)]
pub struct PreauthChain {
    pub preauth: PreauthHash,
}

#[derive(Debug, Default)]
pub(super) enum NegotiateStage {
    /// No message was received yet.
    #[default]
    Initial,
    /// The NEGOTIATE of SMB1 was answered. That of SMB2 must follow.
    AwaitingSmb2Negotiate,
    Negotiated(ConnectionParameters),
}

/// The wire state of one connection.
#[derive(Debug, Default)]
pub struct ProtocolState {
    pub(super) stage: NegotiateStage,
    /// `None` in 3.1.1, where the hash chain protects the negotiation.
    pub(super) validation: Option<NegotiateValidation>,
    pub(super) window: MessageWindow,
    /// Connection.PreauthIntegrityHashValue.
    pub(super) preauth: PreauthHash,
    /// Session.PreauthIntegrityHashValue of sessions that are being set up.
    pub(super) preauth_chains: BTreeMap<SessionId, PreauthChain>,
    /// True after a logon has succeeded.
    pub(super) authenticated: bool,
}

impl ProtocolState {
    /// A connection that was just accepted.
    pub fn new() -> ProtocolState {
        ProtocolState::default()
    }

    /// Result of NEGOTIATE. `None` before it.
    pub fn negotiated(&self) -> Option<ConnectionParameters> {
        match self.stage {
            NegotiateStage::Negotiated(negotiated) => Some(negotiated),
            NegotiateStage::Initial | NegotiateStage::AwaitingSmb2Negotiate => None,
        }
    }

    /// The largest frame that is accepted now.
    pub fn frame_max(&self) -> usize {
        if self.authenticated { limits::FRAME_MAX } else { limits::FRAME_MAX_UNAUTHENTICATED }
    }

    /// Accepts the NEGOTIATE of SMB1, which counts as message 0.
    pub fn admit_smb1_negotiate(&mut self) -> Result<(), ProtocolViolation> {
        if !matches!(self.stage, NegotiateStage::Initial) || !self.window.consume(0, 1) {
            return Err(ProtocolViolation::NegotiatedTwice);
        }
        self.stage = NegotiateStage::AwaitingSmb2Negotiate;
        Ok(())
    }

    /// Accepts a request, and marks its message ids as used. CANCEL uses none ([MS-SMB2] 3.3.5.16).
    /// In dialects where every request costs one credit, the CreditCharge is set to 0.
    pub fn admit(&mut self, request: &mut InboundRequest) -> Result<(), ProtocolViolation> {
        let opcode = request.header.command;
        let multi_credit = match (&self.stage, opcode) {
            (NegotiateStage::Negotiated(_), Opcode::NEGOTIATE) => {
                return Err(ProtocolViolation::NegotiatedTwice);
            }
            (NegotiateStage::Negotiated(negotiated), _) => negotiated.has_multi_credit(),
            (
                NegotiateStage::Initial | NegotiateStage::AwaitingSmb2Negotiate,
                Opcode::NEGOTIATE,
            ) => false,
            (NegotiateStage::Initial | NegotiateStage::AwaitingSmb2Negotiate, _) => {
                return Err(ProtocolViolation::NotNegotiated(opcode));
            }
        };
        if !multi_credit {
            // 3.3.5.2.
            if request.message.len() > limits::MESSAGE_MAX_WITHOUT_DATA {
                return Err(ProtocolViolation::TooLong(opcode, request.message.len()));
            }
            request.header.credit_charge = 0;
        }
        let id = request.header.message_id;
        let charge = request.header.credit_charge;
        if opcode == Opcode::CANCEL || self.window.consume(id, charge) {
            return Ok(());
        }
        Err(ProtocolViolation::MessageId { id, charge })
    }

    /// Credits for the response to a request that asked for `requested`. The client is left with at
    /// most `unused_max`.
    pub fn grant_credits(&mut self, requested: u16, unused_max: u16) -> u16 {
        let limit = match self.authenticated {
            true => unused_max,
            false => limits::CREDITS_MAX_UNAUTHENTICATED,
        };
        self.window.grant(requested, limit)
    }

    /// See [`MessageWindow::expect_skipped_ids`].
    pub fn expect_skipped_ids(&mut self) {
        self.window.expect_skipped_ids();
    }

    /// Stores the result of NEGOTIATE. `request` is its message.
    pub fn set_negotiated(
        &mut self,
        negotiated: ConnectionParameters,
        validation: Option<NegotiateValidation>,
        request: &[u8],
    ) {
        self.stage = NegotiateStage::Negotiated(negotiated);
        self.validation = validation;
        self.preauth.update(request);
    }

    /// The offered and the chosen values, if the client may ask the server to confirm them.
    pub fn validation(&self) -> Option<&NegotiateValidation> {
        self.validation.as_ref()
    }

    /// Adds the response to NEGOTIATE to the hash chain, as it is sent.
    pub fn hash_negotiate_response(&mut self, message: &[&[u8]]) {
        self.preauth.update_parts(message);
    }

    /// Starts the hash chain of a logon with that of the connection.
    pub fn start_preauth_chain(&mut self, session: SessionId) {
        self.preauth_chains.insert(session, PreauthChain { preauth: self.preauth.clone() });
    }

    /// Adds a request of a logon to its hash chain, if one was started.
    pub fn hash_setup_request(&mut self, session: SessionId, message: &[u8]) {
        if let Some(chain) = self.preauth_chains.get_mut(&session) {
            chain.preauth.update(message);
        }
    }

    /// Adds a response that continues a logon to its hash chain, as it is sent. The response that
    /// ends a logon is not part of the chain.
    pub fn hash_setup_response(&mut self, session: SessionId, message: &[&[u8]]) {
        if let Some(chain) = self.preauth_chains.get_mut(&session) {
            chain.preauth.update_parts(message);
        }
    }

    /// Ends a logon, and returns the hash of its messages for the derivation of keys.
    pub fn finish_preauth_chain(&mut self, session: SessionId) -> Option<PreauthHash> {
        self.preauth_chains.remove(&session).map(|chain| chain.preauth)
    }

    /// Number of sessions that are being set up.
    pub fn preauth_chain_count(&self) -> usize {
        self.preauth_chains.len()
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

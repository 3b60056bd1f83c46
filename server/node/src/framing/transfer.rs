//! The wire state of a connection and the keys of its sessions, as a handover carries them. Decoding returns None for values that
//! no node can have sent.

use std::collections::BTreeMap;

use holdfast_proto::crypto::{
    Cipher, CipherKeys, PreauthHash, Secret, SessionKeys, SigningAlgorithm,
};
use holdfast_proto::fsctl::FsctlPayload;
use holdfast_proto::header::Header;
use holdfast_proto::msg::negotiate::GlobalCapabilities;
use holdfast_proto::pb::handover as pb;
use holdfast_proto::types::{Dialect, Guid, SessionId};

use super::protocol_state::NegotiateStage;
use super::{
    ConnectionParameters, InboundProtection, InboundRequest, MessageWindow, NegotiateValidation,
    ProtocolState, SecurityTerms, SessionSecurity,
};

impl ProtocolState {
    /// Leaves out logons that are under way.
    pub(crate) fn to_pb(&self) -> pb::Protocol {
        let validation = self.validation.as_ref();
        pb::Protocol {
            negotiated: self.negotiated().map(ConnectionParameters::to_pb),
            awaits_smb2_negotiate: matches!(self.stage, NegotiateStage::AwaitingSmb2Negotiate),
            validation_request: validation.map_or_default(|both| both.offered.to_bytes().into()),
            validation_response: validation.map_or_default(|both| both.chosen.to_bytes().into()),
            preauth_hash: self.preauth.as_bytes().into(),
            is_authenticated: self.authenticated,
            ..self.window.to_pb()
        }
    }

    pub(crate) fn from_pb(protocol: &pb::Protocol) -> Option<ProtocolState> {
        let stage = match &protocol.negotiated {
            Some(agreed) => NegotiateStage::Negotiated(ConnectionParameters::from_pb(agreed)?),
            None if protocol.awaits_smb2_negotiate => NegotiateStage::AwaitingSmb2Negotiate,
            None => NegotiateStage::Initial,
        };
        let validation = match &protocol.validation_request[..] {
            [] => None,
            request => Some(NegotiateValidation {
                offered: FsctlPayload::decode(request).ok()?,
                chosen: FsctlPayload::decode(&protocol.validation_response).ok()?,
            }),
        };
        Some(ProtocolState {
            stage,
            validation,
            window: MessageWindow::restore(protocol)?,
            preauth: PreauthHash::from_bytes(protocol.preauth_hash[..].try_into().ok()?),
            preauth_chains: BTreeMap::new(),
            authenticated: protocol.is_authenticated,
        })
    }
}

impl ConnectionParameters {
    fn to_pb(self) -> pb::Negotiated {
        pb::Negotiated {
            dialect: self.dialect.0.into(),
            client_guid: self.client_guid.0.into(),
            signing: self.signing.to_wire().into(),
            cipher: self.cipher.map(|cipher| cipher.to_wire().into()),
            capabilities: self.capabilities.0,
            leasing: self.leasing,
            persistent_handles: self.persistent_handles,
            offers_posix_extensions: self.offers_posix_extensions,
        }
    }

    fn from_pb(negotiated: &pb::Negotiated) -> Option<ConnectionParameters> {
        Some(ConnectionParameters {
            dialect: Dialect(negotiated.dialect.try_into().ok()?),
            client_guid: Guid(negotiated.client_guid[..].try_into().ok()?),
            signing: signing_algorithm(negotiated.signing)?,
            cipher: negotiated.cipher.map(known_cipher).transpose().ok()?,
            capabilities: GlobalCapabilities(negotiated.capabilities),
            leasing: negotiated.leasing,
            persistent_handles: negotiated.persistent_handles,
            offers_posix_extensions: negotiated.offers_posix_extensions,
        })
    }
}

impl SessionSecurity {
    pub(crate) fn to_pb(&self) -> pb::Keys {
        let terms = self.terms();
        let keys = self.secrets();
        let ciphers = keys.ciphers.as_ref();
        pb::Keys {
            dialect: terms.dialect.0.into(),
            signing: terms.signing.to_wire().into(),
            cipher: terms.cipher.map(|cipher| cipher.to_wire().into()),
            encrypt_data: terms.encrypt_data,
            signing_key: keys.signing.expose().into(),
            application_key: keys.application.expose().into(),
            client_to_server_key: ciphers
                .map_or_default(|keys| keys.client_to_server.expose().into()),
            server_to_client_key: ciphers
                .map_or_default(|keys| keys.server_to_client.expose().into()),
        }
    }

    /// `moves` counts the handover that brings the keys.
    pub(crate) fn from_pb(id: SessionId, keys: &pb::Keys, moves: u32) -> Option<SessionSecurity> {
        let terms = SecurityTerms {
            dialect: Dialect(keys.dialect.try_into().ok()?),
            signing: signing_algorithm(keys.signing)?,
            cipher: keys.cipher.map(known_cipher).transpose().ok()?,
            encrypt_data: keys.encrypt_data,
        };
        let ciphers = match terms.cipher {
            Some(cipher) => Some(CipherKeys {
                cipher,
                client_to_server: secret(&keys.client_to_server_key)?,
                server_to_client: secret(&keys.server_to_client_key)?,
            }),
            None => None,
        };
        let signing = secret(&keys.signing_key)?;
        let secrets = SessionKeys { signing, application: secret(&keys.application_key)?, ciphers };
        Some(SessionSecurity::after_moves(id, terms, &secrets, moves))
    }

    pub(crate) fn channel_to_pb(&self) -> pb::Channel {
        pb::Channel {
            session: self.id().0,
            signing: self.terms().signing.to_wire().into(),
            signing_key: self.secrets().signing.expose().into(),
        }
    }

    /// The keys of this session on one of its connections.
    pub(crate) fn channel_from_pb(&self, channel: &pb::Channel) -> Option<SessionSecurity> {
        Some(self.for_channel(signing_algorithm(channel.signing)?, &secret(&channel.signing_key)?))
    }
}

impl InboundRequest {
    pub(crate) fn into_pb(self) -> pb::SuspendedRequest {
        pb::SuspendedRequest {
            message: self.message,
            credit_charge: self.header.credit_charge.into(),
            encrypted_for: match self.protection {
                InboundProtection::Clear => None,
                InboundProtection::Encrypted(session) => Some(session.0),
            },
        }
    }

    pub(crate) fn from_pb(request: pb::SuspendedRequest) -> Option<InboundRequest> {
        let credit_charge = request.credit_charge.try_into().ok()?;
        let header = Header { credit_charge, ..Header::decode(&request.message).ok()? };
        let session = request.encrypted_for.map(SessionId);
        let protection = session.map_or(InboundProtection::Clear, InboundProtection::Encrypted);
        // A request that waits must not keep the whole parcel in memory.
        Some(InboundRequest::new(header, request.message.to_vec().into(), protection))
    }
}

fn signing_algorithm(number: u32) -> Option<SigningAlgorithm> {
    SigningAlgorithm::from_wire(number.try_into().ok()?)
}

/// The error is the number that names no cipher.
fn known_cipher(number: u32) -> Result<Cipher, u32> {
    number.try_into().ok().and_then(Cipher::from_wire).ok_or(number)
}

fn secret<const N: usize>(bytes: &[u8]) -> Option<Secret<N>> {
    bytes.try_into().ok().map(Secret::new)
}

//! Conversion of a frame to requests: decryption, compounds, headers ([MS-SMB2] 3.3.5.2).
//!
//! Signatures are checked later for each request, because a related request takes its session from
//! the one before it.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use holdfast_proto::crypto::Sender;
use holdfast_proto::frame::compound;
use holdfast_proto::frame::transform::TransformFlags;
use holdfast_proto::frame::{FrameKind, Smb1Negotiate, TRANSFORM_HEADER_SIZE, TransformHeader};
use holdfast_proto::header::{HEADER_SIZE, Header, HeaderFlags};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::SessionId;
use holdfast_proto::wire::DecodeError;

use super::{ProtocolViolation, SessionSecurity};
use crate::limits;

/// How a request was protected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InboundProtection {
    /// Not encrypted. If the header announces a signature, that must still be checked.
    Clear,
    /// Encrypted with the key of this session.
    Encrypted(SessionId),
}

/// One request.
#[derive(Clone, Debug)]
pub struct InboundRequest {
    pub header: Header,
    /// Header, body and padding. Offsets count from its beginning, and signatures cover all of it.
    /// It has an allocation of its own, so that a waiting request keeps no other part of the frame
    /// in memory.
    pub message: Bytes,
    pub protection: InboundProtection,
    /// The keys with which the signature was already found to be right.
    pub verified_with: Option<Arc<SessionSecurity>>,
}

/// Content of a frame.
#[derive(Debug)]
pub enum InboundFrame {
    /// The NEGOTIATE of SMB1.
    Smb1Negotiate(Smb1Negotiate),
    /// Requests, in order; at least one.
    Requests(Vec<InboundRequest>),
}

impl InboundRequest {
    /// A request whose signature is yet to be checked.
    pub fn new(header: Header, message: Bytes, protection: InboundProtection) -> InboundRequest {
        InboundRequest { header, message, protection, verified_with: None }
    }

    /// True if the header announces a signature.
    pub fn is_signed(&self) -> bool {
        self.header.flags.contains(HeaderFlags::SIGNED)
    }

    /// True if the request continues the one before it.
    pub fn is_related(&self) -> bool {
        self.header.flags.contains(HeaderFlags::RELATED_OPERATIONS)
    }

    /// The charge that this request counts for: its CreditCharge, or the charge that its length
    /// requires, if that is higher. The limit on charges in flight therefore also limits the memory
    /// that a client can use ([MS-SMB2] 3.3.5.2.5).
    pub fn charge(&self) -> u32 {
        let payload = self.message.len().saturating_sub(limits::MESSAGE_OVERHEAD);
        let needed = payload.div_ceil(limits::CREDIT_UNIT as usize) as u32;
        u32::from(self.header.credit_charge.max(1)).max(needed)
    }

    /// True if the signature is right.
    #[must_use]
    pub fn verify(&self, security: &SessionSecurity) -> bool {
        self.verified_with.as_deref().is_some_and(|keys| std::ptr::eq(keys, security))
            || security.signing().verify_message(Sender::Client, &self.message)
    }
}

/// Splits a frame into requests. `keys` finds the keys of a session of this connection.
pub fn decode_frame<K>(
    frame: BytesMut,
    keys: impl Fn(SessionId) -> Option<K>,
) -> Result<InboundFrame, ProtocolViolation>
where
    K: AsRef<SessionSecurity>,
{
    match FrameKind::of(&frame) {
        FrameKind::Smb1 => Ok(InboundFrame::Smb1Negotiate(Smb1Negotiate::decode(&frame.freeze())?)),
        FrameKind::Smb2 => requests(frame.freeze(), InboundProtection::Clear),
        FrameKind::Encrypted => {
            let (session, plain) = decrypt(frame, keys)?;
            requests(plain, InboundProtection::Encrypted(session))
        }
        FrameKind::Compressed => Err(ProtocolViolation::Compressed),
        FrameKind::Unknown => Err(ProtocolViolation::NotSmb2),
    }
}

fn decrypt<K>(
    mut frame: BytesMut,
    keys: impl Fn(SessionId) -> Option<K>,
) -> Result<(SessionId, Bytes), ProtocolViolation>
where
    K: AsRef<SessionSecurity>,
{
    if frame.len() < TRANSFORM_HEADER_SIZE + HEADER_SIZE {
        return Err(DecodeError::Truncated.into());
    }
    let mut data = frame.split_off(TRANSFORM_HEADER_SIZE);
    let (header, _) = TransformHeader::decode(&frame.freeze())?;
    let session = header.session_id;
    if header.flags != TransformFlags::ENCRYPTED
        || header.original_message_size as usize != data.len()
    {
        return Err(ProtocolViolation::Undecryptable(session));
    }
    let security = keys(session).ok_or(ProtocolViolation::UnknownSession(session))?;
    let key = security.as_ref().inbound().ok_or(ProtocolViolation::UnknownSession(session))?;
    key.open(&header.authenticated_data(), &mut data, &header.signature)
        .map_err(|_| ProtocolViolation::Undecryptable(session))?;
    if FrameKind::of(&data) != FrameKind::Smb2 {
        return Err(ProtocolViolation::NotSmb2);
    }
    Ok((session, data.freeze()))
}

fn requests(
    frame: Bytes,
    protection: InboundProtection,
) -> Result<InboundFrame, ProtocolViolation> {
    let parts = compound::split(&frame, limits::COMPOUND_MAX)?;
    let is_single = parts.len() == 1;
    let mut requests = Vec::with_capacity(parts.len());
    for part in parts {
        let header = part.header;
        if header.is_response() {
            return Err(ProtocolViolation::Response);
        }
        check_length(header.command, part.message.len())?;
        if let InboundProtection::Encrypted(session) = protection {
            check_session(&header, session, requests.is_empty())?;
        }
        let message = if is_single { part.message } else { Bytes::copy_from_slice(&part.message) };
        requests.push(InboundRequest::new(header, message, protection));
    }
    Ok(InboundFrame::Requests(requests))
}

/// Checks the length of a message ([MS-SMB2] 3.3.5.2). Each message of a compound is checked
/// separately.
fn check_length(opcode: Opcode, length: usize) -> Result<(), ProtocolViolation> {
    let limit = match opcode {
        Opcode::READ
        | Opcode::WRITE
        | Opcode::IOCTL
        | Opcode::QUERY_DIRECTORY
        | Opcode::CHANGE_NOTIFY
        | Opcode::QUERY_INFO
        | Opcode::SET_INFO => limits::MESSAGE_MAX,
        _ => limits::MESSAGE_MAX_WITHOUT_DATA,
    };
    if length > limit { Err(ProtocolViolation::TooLong(opcode, length)) } else { Ok(()) }
}

/// Checks the session of a message in an encrypted frame ([MS-SMB2] 3.3.5.2.1.1). Every message
/// must belong to the session of the frame. The first one must not be related, because there is
/// none before it.
fn check_session(
    header: &Header,
    session: SessionId,
    first: bool,
) -> Result<(), ProtocolViolation> {
    let related = header.flags.contains(HeaderFlags::RELATED_OPERATIONS);
    if first && related {
        return Err(ProtocolViolation::RelatedFirst(session));
    }
    if !related && header.session_id != session {
        return Err(ProtocolViolation::ForeignMessage(session));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::wire::Writer;

    fn frame(opcode: Opcode, lengths: &[usize]) -> BytesMut {
        let mut frame = BytesMut::new();
        for (position, length) in lengths.iter().enumerate() {
            let last = position + 1 == lengths.len();
            let next_command = if last { 0 } else { *length as u32 };
            let mut w = Writer::new();
            Header { next_command, ..Header::request(opcode, position as u64) }.encode(&mut w);
            w.zeros(length - HEADER_SIZE);
            frame.extend_from_slice(&w.into_bytes());
        }
        frame
    }

    fn open(opcode: Opcode, lengths: &[usize]) -> Result<Vec<InboundRequest>, ProtocolViolation> {
        match decode_frame(frame(opcode, lengths), |_| None::<Arc<SessionSecurity>>)? {
            InboundFrame::Requests(requests) => Ok(requests),
            InboundFrame::Smb1Negotiate(_) => panic!("not SMB2"),
        }
    }

    #[test]
    fn messages_above_the_limit_of_their_command_are_refused() {
        for opcode in Opcode::ALL.iter().copied() {
            let limit = match opcode {
                Opcode::READ | Opcode::WRITE | Opcode::IOCTL | Opcode::QUERY_DIRECTORY => 0x80_0100,
                Opcode::CHANGE_NOTIFY | Opcode::QUERY_INFO | Opcode::SET_INFO => 0x80_0100,
                _ => 68 * 1024,
            };
            assert!(open(opcode, &[limit]).is_ok(), "{opcode}");
            let long = limit + 8;
            for lengths in [vec![long], vec![64, long], vec![long, 64]] {
                let refused = open(opcode, &lengths).unwrap_err();
                assert_eq!(refused, ProtocolViolation::TooLong(opcode, long));
            }
        }
    }

    #[test]
    fn a_message_does_not_keep_the_memory_of_its_compound() {
        let requests = open(Opcode::WRITE, &[1 << 20, 64, 72]).unwrap();
        assert!(requests.iter().all(|request| request.message.is_unique()));
    }

    #[test]
    fn a_message_longer_than_its_credit_charge_is_charged_by_length() {
        let charge = |credit_charge, length: usize| {
            let header = Header { credit_charge, ..Header::request(Opcode::WRITE, 0) };
            let message = Bytes::from(vec![0; length]);
            InboundRequest::new(header, message, InboundProtection::Clear).charge()
        };
        assert_eq!([charge(0, 200), charge(1, 200), charge(16, 200)], [1, 1, 16]);
        assert_eq!([charge(1, 68 << 10), charge(1, (68 << 10) + 1)], [1, 2]);
        let unit = limits::CREDIT_UNIT as usize;
        let headers = 0x100;
        assert_eq!(charge(1, 128 * unit + headers), 128);
        assert_eq!(charge(128, 128 * unit + headers), 128, "an honest one costs no more");
    }
}

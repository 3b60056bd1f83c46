//! Conversion of responses to frames: compounds, signatures, encryption, the transport's prefix
//! ([MS-SMB2] 3.3.4.1).

use bytes::{Bytes, BytesMut};
use holdfast_proto::crypto::Sender;
use holdfast_proto::frame::compound;
use holdfast_proto::frame::direct_tcp;
use holdfast_proto::frame::transform::TransformFlags;
use holdfast_proto::frame::{TRANSFORM_HEADER_SIZE, TransformHeader};
use holdfast_proto::header::{HEADER_SIZE, Header, HeaderFlags, SIGNATURE_RANGE};
use holdfast_proto::msg::Response;
use holdfast_proto::wire::EncodedMessage;

use super::SessionSecurity;
use crate::limits;

/// How one response is protected.
#[derive(Clone, Copy, Debug)]
pub enum OutgoingProtection<'a> {
    /// Not protected: responses before a session exists.
    Clear,
    /// Signed with the session's key.
    Signed(&'a SessionSecurity),
    /// The whole frame is encrypted with this session's key.
    Encrypted(&'a SessionSecurity),
}

/// One response that is ready to be sent.
#[derive(Debug)]
pub struct OutgoingResponse<'a> {
    pub header: Header,
    pub response: Response,
    pub protection: OutgoingProtection<'a>,
}

/// Creates the frames, in order. Each consists of pieces, so that file data is not copied. The
/// first piece is the transport's prefix. Usually there is one frame. Responses that are too long
/// for one are split.
#[must_use]
pub fn encode_frames(outgoing: Vec<OutgoingResponse<'_>>) -> Vec<Vec<Bytes>> {
    let mut frames = Vec::with_capacity(1);
    let mut group: Vec<(EncodedMessage, OutgoingProtection<'_>)> =
        Vec::with_capacity(outgoing.len());
    let mut length = 0;
    for out in outgoing {
        let mut header = out.header;
        if matches!(out.protection, OutgoingProtection::Signed(_)) {
            header.flags |= HeaderFlags::SIGNED;
        }
        let message = out.response.to_message(&header);
        if !group.is_empty() && length + message.len() > limits::FRAME_MAX {
            frames.push(encode_frame(std::mem::take(&mut group)));
            length = 0;
        }
        length += message.len();
        group.push((message, out.protection));
    }
    if !group.is_empty() {
        frames.push(encode_frame(group));
    }
    frames
}

fn encode_frame(group: Vec<(EncodedMessage, OutgoingProtection<'_>)>) -> Vec<Bytes> {
    let (mut messages, protections): (Vec<_>, Vec<_>) = group.into_iter().unzip();
    compound::join(&mut messages);
    if let [_, .., last] = messages.as_mut_slice() {
        // [MS-SMB2] 3.3.4.1.3: the last of several responses is padded, too.
        last.padding = last.len().next_multiple_of(8) - last.len();
    }
    let encryption = protections.iter().find_map(|protection| match protection {
        OutgoingProtection::Encrypted(security) => Some(*security),
        OutgoingProtection::Clear | OutgoingProtection::Signed(_) => None,
    });
    if let Some(security) = encryption {
        return encrypt(messages, security);
    }
    for (message, protection) in messages.iter_mut().zip(&protections) {
        if let OutgoingProtection::Signed(security) = protection {
            sign(message, security);
        }
    }
    let mut pieces = vec![transport_prefix(messages.iter().map(EncodedMessage::len).sum())];
    for message in messages {
        let EncodedMessage { head, payload, padding } = message;
        let padding = Bytes::from_static(&ZEROS[..padding.min(ZEROS.len())]);
        pieces.extend([head.freeze(), payload, padding].into_iter().filter(|p| !p.is_empty()));
    }
    pieces
}

/// Content of the padding.
static ZEROS: [u8; 8] = [0; 8];

fn sign(message: &mut EncodedMessage, security: &SessionSecurity) {
    let Some((header, rest)) = message.head.split_first_chunk_mut::<HEADER_SIZE>() else {
        return;
    };
    let parts = [&*rest, &message.payload, &ZEROS[..message.padding.min(ZEROS.len())]];
    let signature = security.signing().sign(Sender::Server, header, &parts);
    header[SIGNATURE_RANGE].copy_from_slice(&signature);
}

fn encrypt(messages: Vec<EncodedMessage>, security: &SessionSecurity) -> Vec<Bytes> {
    let length: usize = messages.iter().map(EncodedMessage::len).sum();
    let mut data = BytesMut::with_capacity(length);
    for message in &messages {
        message.chunks().iter().for_each(|chunk| data.extend_from_slice(chunk));
    }
    let (key, nonce) = security.outbound().expect("only a session that can encrypt asks for it");
    let mut header = TransformHeader {
        signature: [0; 16],
        nonce,
        original_message_size: length as u32,
        flags: TransformFlags::ENCRYPTED,
        session_id: security.id(),
    };
    header.signature = key.seal(&header.authenticated_data(), &mut data);
    let mut head = BytesMut::with_capacity(direct_tcp::PREFIX_SIZE + TRANSFORM_HEADER_SIZE);
    head.extend_from_slice(&transport_prefix(TRANSFORM_HEADER_SIZE + length));
    head.extend_from_slice(&header.to_bytes());
    vec![head.freeze(), data.freeze()]
}

/// The transport's prefix, which contains the length of the messages.
pub fn transport_prefix(length: usize) -> Bytes {
    let encoded = direct_tcp::encode_prefix(length)
        .expect("a response is never longer than MAX_IO_SIZE and its header");
    Bytes::copy_from_slice(&encoded)
}

//! Verifies and signs the small messages of one connection side by side.
//!
//! AES-CMAC is serial within a message, so that several messages take about as long as one. No message waits for company:
//! a batch consists of the frames that have arrived together, or that are ready to be sent together.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::BytesMut;
use holdfast_proto::crypto::{SIGNING_BATCH_MAX, Sender, SigningInput, sign_batch};
use holdfast_proto::frame::direct_tcp::{PREFIX_SIZE, decode_prefix};
use holdfast_proto::header::{HEADER_SIZE, Header, HeaderFlags, SIGNATURE_RANGE};
use holdfast_proto::types::SessionId;
use subtle::ConstantTimeEq;

use super::OutboundFrame;
use crate::framing::SessionSecurity;
use crate::limits;

/// Shorter messages gain less than a batch costs.
const BATCHED_BYTES_MIN: usize = 1 << 10;

/// True if a message of this length is signed faster beside others. Never in the simulation, whose course must not depend
/// on the processor.
pub fn gains_from_batches(security: &SessionSecurity, length: usize) -> bool {
    length >= BATCHED_BYTES_MIN && security.signing().gains_from_batches() && !cfg!(madsim)
}

/// Verifies frames before their turn, beside the frame that precedes them.
#[derive(Default)]
pub struct SignatureLookahead {
    /// For each of the next frames, the keys with which its signature is right.
    verified: VecDeque<Option<Arc<SessionSecurity>>>,
}

impl SignatureLookahead {
    /// The keys with which `frame`, as one message, was found to be authentic. `None` leaves the check to the caller.
    ///
    /// Must be called for every frame of the connection, in order. `following` is what was received after the frame.
    pub fn verify(
        &mut self,
        frame: &[u8],
        following: &[u8],
        keys: impl Fn(SessionId) -> Option<Arc<SessionSecurity>>,
    ) -> Option<Arc<SessionSecurity>> {
        if self.verified.is_empty() && !following.is_empty() && frame.len() >= BATCHED_BYTES_MIN {
            let frames = std::iter::once(frame).chain(whole_frames(following));
            self.verified = verify_together(frames, keys);
        }
        self.verified.pop_front().flatten()
    }
}

/// The frames that have arrived completely, without their prefixes.
fn whole_frames(mut received: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (prefix, rest) = received.split_first_chunk::<PREFIX_SIZE>()?;
        let (frame, rest) =
            rest.split_at_checked(decode_prefix(*prefix, limits::FRAME_MAX).ok()?)?;
        received = rest;
        Some(frame)
    })
}

/// Has an element for each frame up to the last one of the batch.
fn verify_together<'a>(
    frames: impl Iterator<Item = &'a [u8]>,
    keys: impl Fn(SessionId) -> Option<Arc<SessionSecurity>>,
) -> VecDeque<Option<Arc<SessionSecurity>>> {
    let signed_message = |frame: &'a [u8]| {
        let (header, data) = frame.split_first_chunk::<HEADER_SIZE>()?;
        let decoded = Header::decode(header).ok()?;
        let is_sole = decoded.next_command == 0 && decoded.flags.contains(HeaderFlags::SIGNED);
        let security = keys(decoded.session_id)?;
        (is_sole && gains_from_batches(&security, frame.len())).then_some((security, header, data))
    };
    let mut messages = Vec::new();
    let mut batched = 0;
    for message in frames.map(signed_message) {
        batched += usize::from(message.is_some());
        messages.push(message);
        if batched == SIGNING_BATCH_MAX {
            break;
        }
    }
    let inputs = messages.iter().flatten().map(|(security, header, data)| SigningInput {
        key: security.signing(),
        sender: Sender::Client,
        header,
        body: &[],
        data,
    });
    let mut signatures = sign_batch(&Vec::from_iter(inputs)).into_iter();
    let verified_keys = messages.into_iter().map(|message| {
        let (security, header, _) = message?;
        bool::from(signatures.next()?.ct_eq(&header[SIGNATURE_RANGE])).then_some(security)
    });
    verified_keys.collect()
}

/// Puts the signatures into the frames that lack theirs.
pub fn sign_frames(frames: &mut [OutboundFrame]) {
    let inputs = Vec::from_iter(frames.iter().filter_map(|frame| {
        let key = frame.unsigned.as_ref()?.signing();
        let [_, head, data] = &frame.pieces[..] else {
            panic!("an unsigned frame has three pieces")
        };
        let (header, body) = head.split_first_chunk().expect("a message begins with its header");
        Some(SigningInput { key, sender: Sender::Server, header, body, data })
    }));
    let signatures = sign_batch(&inputs);
    let unsigned = frames.iter_mut().filter(|frame| frame.unsigned.is_some());
    for (frame, signature) in unsigned.zip(signatures) {
        let mut head = BytesMut::from(std::mem::take(&mut frame.pieces[1]));
        head[SIGNATURE_RANGE].copy_from_slice(&signature);
        frame.pieces[1] = head.freeze();
        frame.unsigned = None;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdfast_proto::crypto::{Key128, KeySchedule, SessionKeys, SigningAlgorithm};
    use holdfast_proto::opcode::Opcode;
    use holdfast_proto::types::Dialect;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::framing::{SecurityTerms, transport_prefix};

    fn session(id: u8) -> Arc<SessionSecurity> {
        let terms = SecurityTerms {
            dialect: Dialect::SMB_3_0_2,
            signing: SigningAlgorithm::AesCmac,
            cipher: None,
            encrypt_data: false,
        };
        let keys = SessionKeys::derive(&Key128::new([id; 16]), KeySchedule::Smb30, None);
        Arc::new(SessionSecurity::new(SessionId(id.into()), terms, &keys))
    }

    fn signed_message(security: &SessionSecurity, sender: Sender, length: usize) -> Vec<u8> {
        let header = Header {
            session_id: security.id(),
            flags: HeaderFlags::SIGNED,
            ..Header::request(Opcode::WRITE, 0)
        };
        let mut message = Vec::from(header.to_bytes());
        message.extend((HEADER_SIZE..length).map(|at| at as u8));
        assert!(security.signing().sign_message(sender, &mut message));
        message
    }

    proptest! {
        #[test]
        fn only_authentic_frames_are_verified_and_with_their_own_keys(
            shapes in vec((0..2_usize, HEADER_SIZE..3 * BATCHED_BYTES_MIN, any::<Option<u16>>()), 1..30),
            received_ahead in 0..30 * BATCHED_BYTES_MIN,
        ) {
            let sessions = [session(1), session(2)];
            let keys = |id| sessions.iter().find(|session| session.id() == id).cloned();
            let frames = Vec::from_iter(shapes.iter().map(|&(session, length, altered_at)| {
                let mut frame = signed_message(&sessions[session], Sender::Client, length);
                if let Some(at) = altered_at {
                    frame[usize::from(at) % length] ^= 1;
                }
                [&transport_prefix(length)[..], &frame].concat()
            }));
            let mut lookahead = SignatureLookahead::default();
            for (position, &(session, _, altered_at)) in shapes.iter().enumerate() {
                let mut following = frames[position + 1..].concat();
                following.truncate(received_ahead);
                let frame = &frames[position][PREFIX_SIZE..];
                let is_batched = !following.is_empty() && gains_from_batches(&sessions[session], frame.len());
                match lookahead.verify(frame, &following, keys) {
                    Some(keys) => prop_assert!(altered_at.is_none() && Arc::ptr_eq(&keys, &sessions[session])),
                    None => prop_assert!(altered_at.is_some() || !is_batched),
                }
            }
        }
    }

    #[test]
    fn only_the_frames_that_lack_a_signature_get_one() {
        let sessions = [Some(session(1)), None, Some(session(2))];
        let signed = sessions.clone().map(|security| {
            signed_message(&security.unwrap_or_else(|| session(3)), Sender::Server, 2000)
        });
        let mut frames =
            Vec::from_iter(sessions.into_iter().zip(&signed).map(|(unsigned, message)| {
                let mut head = message.clone();
                let data = head.split_off(HEADER_SIZE + 16);
                if unsigned.is_some() {
                    head[SIGNATURE_RANGE].fill(0);
                }
                let pieces = vec![transport_prefix(message.len()), Bytes::from(head), data.into()];
                OutboundFrame { pieces, unsigned, ..OutboundFrame::default() }
            }));
        sign_frames(&mut frames);
        for (frame, message) in frames.iter().zip(&signed) {
            assert_eq!(&frame.pieces[1..].concat(), message);
        }
    }
}

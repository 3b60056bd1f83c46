//! Signs and verifies large messages in batches. One after the other, they would make this client slower than the server that
//! it measures.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::crypto::{Sender, SigningInput, SigningKey, sign_batch};
use holdfast_proto::header::{HEADER_SIZE, Header, SIGNATURE_RANGE};

use super::protection::MessageProtection;

/// Shorter messages are signed where they are built or received.
pub(super) const BATCHED_BYTES_MIN: usize = 128 << 10;

/// A frame that waits for the socket.
pub(super) enum QueuedFrame {
    Complete(Bytes),
    /// One message that still needs its signature. `head` begins with its header.
    Unsigned {
        key: Arc<SigningKey>,
        prefix: [u8; 4],
        head: Vec<u8>,
        data: Bytes,
    },
}

/// The pieces to write, in order.
pub(super) fn sign_frames(frames: Vec<QueuedFrame>) -> Vec<Bytes> {
    let inputs = frames.iter().filter_map(|frame| {
        let QueuedFrame::Unsigned { key, head, data, .. } = frame else { return None };
        let (header, body) = head.split_first_chunk().expect("a message is longer than its header");
        Some(SigningInput { key, sender: Sender::Client, header, body, data })
    });
    let mut signatures = sign_batch(&Vec::from_iter(inputs)).into_iter();
    let mut pieces = Vec::new();
    for frame in frames {
        match frame {
            QueuedFrame::Complete(frame) => pieces.push(frame),
            QueuedFrame::Unsigned { prefix, mut head, data, .. } => {
                head[SIGNATURE_RANGE]
                    .copy_from_slice(&signatures.next().expect("each input has a signature"));
                pieces.extend([[&prefix[..], &head].concat().into(), data]);
            }
        }
    }
    pieces
}

/// True if there are several frames, and each is one large message with the right signature.
pub(super) fn verify_frames(protection: &MessageProtection, frames: &[Bytes]) -> bool {
    let (MessageProtection::Signed(key), [_, _, ..]) = (protection, frames) else { return false };
    let inputs = frames.iter().map(|frame| {
        let (header, data) = frame.split_first_chunk::<HEADER_SIZE>()?;
        let is_large_message =
            data.len() >= BATCHED_BYTES_MIN && Header::decode(frame).ok()?.next_command == 0;
        is_large_message.then_some(SigningInput {
            key,
            sender: Sender::Server,
            header,
            body: &[],
            data,
        })
    });
    let Some(inputs) = inputs.collect::<Option<Vec<_>>>() else { return false };
    sign_batch(&inputs)
        .iter()
        .zip(frames)
        .all(|(signature, frame)| *signature == frame[SIGNATURE_RANGE])
}

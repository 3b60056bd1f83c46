//! Signs or encrypts requests, and checks that responses are protected in the same way.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};
use holdfast_proto::crypto::{CipherKeys, EncryptionKey, Sender, SigningKey};
use holdfast_proto::frame::direct_tcp::{PREFIX_SIZE, encode_prefix};
use holdfast_proto::frame::transform::TransformFlags;
use holdfast_proto::frame::{TRANSFORM_HEADER_SIZE, TransformHeader};
use holdfast_proto::types::SessionId;
use holdfast_proto::wire::EncodedMessage;

/// How the messages of a connection are protected.
#[derive(Clone, Default)]
pub(super) enum MessageProtection {
    /// There is no session yet.
    #[default]
    None,
    Signed(Arc<SigningKey>),
    Encrypted(SessionId, Arc<SessionEncryption>),
}

/// The client's side of the encryption of a session. All channels of the session must share one.
pub struct SessionEncryption {
    outgoing: EncryptionKey,
    incoming: EncryptionKey,
    /// Number of encrypted frames. The nonce is made of it, so that none is used twice.
    frames_sent: AtomicU64,
}

impl SessionEncryption {
    pub fn new(keys: &CipherKeys) -> SessionEncryption {
        SessionEncryption {
            outgoing: EncryptionKey::new(keys.cipher, &keys.client_to_server),
            incoming: EncryptionKey::new(keys.cipher, &keys.server_to_client),
            frames_sent: AtomicU64::new(0),
        }
    }

    /// Encrypts a frame in place. Its messages follow [`TRANSFORM_HEADER_SIZE`] bytes, which become its header.
    pub fn encrypt(&self, session: SessionId, frame: &mut [u8]) {
        let (header_bytes, messages) = frame.split_at_mut(TRANSFORM_HEADER_SIZE);
        let mut nonce = [0; 16];
        nonce[..8].copy_from_slice(&self.frames_sent.fetch_add(1, Ordering::Relaxed).to_le_bytes());
        let mut header = TransformHeader {
            nonce,
            original_message_size: messages.len() as u32,
            // In 3.0 and 3.0.2 the same value names AES-128-CCM, their only cipher.
            flags: TransformFlags::ENCRYPTED,
            session_id: session,
            ..TransformHeader::default()
        };
        header.signature = self.outgoing.seal(&header.authenticated_data(), messages);
        header_bytes.copy_from_slice(&header.to_bytes());
    }

    /// Decrypts a frame. None if it is damaged, or was not encrypted for this session.
    pub fn decrypt(&self, frame: &Bytes) -> Option<Bytes> {
        let (header, ciphertext) = TransformHeader::decode(frame).ok()?;
        let mut data = ciphertext.to_vec();
        let associated = header.authenticated_data();
        self.incoming.open(&associated, &mut data, &header.signature).ok()?;
        Some(data.into())
    }
}

impl MessageProtection {
    /// True if requests need the flag SIGNED.
    pub(super) fn signs(&self) -> bool {
        matches!(self, MessageProtection::Signed(_))
    }

    /// The frame with these messages, signed or encrypted, and its length prefix. None if it is too long.
    pub(super) fn build_frame(&self, messages: &[EncodedMessage]) -> Option<Bytes> {
        let length: usize = messages.iter().map(EncodedMessage::len).sum();
        let transform = match self {
            MessageProtection::Encrypted(..) => TRANSFORM_HEADER_SIZE,
            _ => 0,
        };
        let messages_offset = PREFIX_SIZE + transform;
        let mut frame = BytesMut::with_capacity(messages_offset + length);
        frame.extend_from_slice(&encode_prefix(transform + length)?);
        frame.resize(messages_offset, 0);
        for message in messages {
            let at = frame.len();
            message.chunks().into_iter().for_each(|chunk| frame.extend_from_slice(chunk));
            if let MessageProtection::Signed(key) = self {
                let is_signed = key.sign_message(Sender::Client, &mut frame[at..]);
                assert!(is_signed, "a message is longer than its header");
            }
        }
        if let MessageProtection::Encrypted(session, encryption) = self {
            encryption.encrypt(*session, &mut frame[PREFIX_SIZE..]);
        }
        Some(frame.freeze())
    }

    /// The messages of an encrypted frame. None if they cannot be decrypted.
    pub(super) fn decrypt(&self, frame: &Bytes) -> Option<Bytes> {
        match self {
            MessageProtection::Encrypted(_, encryption) => encryption.decrypt(frame),
            MessageProtection::None | MessageProtection::Signed(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::crypto::{Cipher, Key256};
    use holdfast_proto::frame::FrameKind;
    use holdfast_proto::msg::{EchoRequest, Envelope, Request};

    use super::*;

    #[test]
    fn encrypted_frames_can_be_read_with_the_key_and_nonces_differ() {
        let key = || Key256::new([7; 32]);
        let keys = |cipher| CipherKeys { cipher, client_to_server: key(), server_to_client: key() };
        for cipher in [Cipher::Aes128Ccm, Cipher::Aes256Gcm] {
            let encryption = SessionEncryption::new(&keys(cipher));
            let protection = MessageProtection::Encrypted(SessionId(5), Arc::new(encryption));
            let request: Request = EchoRequest.into();
            let message = request.to_message(&Envelope::default().header(request.opcode(), 3, 1));
            let plain = message.clone().to_bytes();
            let mut nonces = Vec::new();
            for _ in 0..2 {
                let frame = protection.build_frame(std::slice::from_ref(&message)).unwrap();
                let frame = frame.slice(PREFIX_SIZE..);
                assert_eq!(FrameKind::of(&frame), FrameKind::Encrypted);
                nonces.push(TransformHeader::decode(&frame).unwrap().0.nonce);
                assert_eq!(protection.decrypt(&frame), Some(plain.clone()));
                let mut damaged = frame.to_vec();
                *damaged.last_mut().unwrap() ^= 1;
                assert_eq!(protection.decrypt(&damaged.into()), None);
            }
            assert_ne!(nonces[0], nonces[1]);
        }
    }
}

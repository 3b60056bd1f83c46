//! A request in the form in which a client sends it, with header and signature.

use bytes::Bytes;

use super::Request;
use crate::Opcode;
use crate::crypto::{Sender, SigningKey};
use crate::frame::compound;
use crate::header::{Header, HeaderFlags, HeaderForm};
use crate::types::SessionId;
use crate::wire::EncodedMessage;

/// Header fields of a request, except its number and its credits.
#[derive(Clone, Copy, Debug, Default)]
pub struct Envelope {
    /// 0 before there is a session.
    pub session: SessionId,
    /// 0 before there is a tree connect.
    pub tree: u32,
    /// Number of times that the client has changed its connection ([MS-SMB2] 2.2.1.2).
    pub channel_sequence: u16,
    /// True if the request was sent before and its response is unknown.
    pub replay: bool,
}

impl Envelope {
    /// The header of a request that requests `credits`.
    pub fn header(&self, command: Opcode, id: u64, credits: u16) -> Header {
        let mut header = Header::request(command, id);
        header.credits = credits;
        header.session_id = self.session;
        header.form = HeaderForm::Sync { process_id: 0, tree_id: self.tree };
        header.set_channel_sequence(self.channel_sequence);
        if self.replay {
            header.flags |= HeaderFlags::REPLAY_OPERATION;
        }
        header
    }

    /// The whole message of a request that requests `credits`. Signed if there is a key.
    pub fn message(
        &self,
        request: &Request,
        id: u64,
        credits: u16,
        signing: Option<&SigningKey>,
    ) -> Bytes {
        signed_request(request, self.header(request.opcode(), id, credits), signing)
    }

    /// Related requests as one compound, with message ids from `first_id` on. Each is signed if there is a key.
    pub fn compound(
        &self,
        requests: &[Request],
        first_id: u64,
        credits: u16,
        signing: Option<&SigningKey>,
    ) -> Bytes {
        let encode = |(request, id): (&Request, u64)| {
            let mut header = self.header(request.opcode(), id, credits);
            if id != first_id {
                header.flags |= HeaderFlags::RELATED_OPERATIONS;
            }
            encoded(request, header, signing)
        };
        let mut messages: Vec<EncodedMessage> =
            requests.iter().zip(first_id..).map(encode).collect();
        compound::join(&mut messages);
        signed(&messages, signing)
    }
}

/// The whole message of a request with this header. Signed if there is a key.
pub fn signed_request(request: &Request, header: Header, signing: Option<&SigningKey>) -> Bytes {
    signed(&[encoded(request, header, signing)], signing)
}

/// The message of a request. Its header announces a signature if there is a key.
fn encoded(request: &Request, mut header: Header, signing: Option<&SigningKey>) -> EncodedMessage {
    if signing.is_some() {
        header.flags |= HeaderFlags::SIGNED;
    }
    request.to_message(&header)
}

/// Messages one after the other. Each is signed if there is a key.
fn signed(messages: &[EncodedMessage], signing: Option<&SigningKey>) -> Bytes {
    let mut bytes = Vec::with_capacity(messages.iter().map(EncodedMessage::len).sum());
    for message in messages {
        let begin = bytes.len();
        message.chunks().into_iter().for_each(|chunk| bytes.extend_from_slice(chunk));
        if let Some(signing) = signing {
            let whole = signing.sign_message(Sender::Client, &mut bytes[begin..]);
            assert!(whole, "a message is longer than its header");
        }
    }
    bytes.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::{Key128, SigningAlgorithm};
    use crate::msg::EchoRequest;

    #[test]
    fn a_request_has_the_fields_of_its_envelope_and_a_signature() {
        let key = SigningKey::new(SigningAlgorithm::AesCmac, &Key128::new([7; 16]));
        let envelope =
            Envelope { session: SessionId(9), tree: 4, channel_sequence: 2, replay: true };
        let message = envelope.message(&EchoRequest.into(), 5, 16, Some(&key));
        let header = Header::decode(&message).unwrap();
        assert_eq!((header.message_id, header.credits, header.session_id), (5, 16, SessionId(9)));
        assert_eq!((header.tree_id(), header.channel_sequence()), (Some(4), 2));
        assert!(header.flags.contains(HeaderFlags::REPLAY_OPERATION));
        assert!(key.verify_message(Sender::Client, &message));
        let bare = envelope.message(&EchoRequest.into(), 5, 16, None);
        assert!(!Header::decode(&bare).unwrap().flags.contains(HeaderFlags::SIGNED));
    }
}

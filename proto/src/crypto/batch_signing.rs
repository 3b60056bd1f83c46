//! Signs several messages at once, each with a key of its own.
//!
//! AES-CMAC is CBC-MAC, except for the last block (RFC 4493, 2.4). The messages are therefore chained together up to their
//! last two blocks. The `cmac` crate finishes each: XORing the state into the next block continues the chain.

use cmac::Mac;

use super::signing::{HEADER, SIGNATURE, Sender, SigningKey};
use super::wide_cbc::WideCbcKey;

pub(super) const BLOCK: usize = 16;

/// The number of messages that take about as long as one.
pub const SIGNING_BATCH_MAX: usize = 8;

/// A message for [`sign_batch`]. Its payload is a short `body`, followed by `data`.
#[derive(Clone, Copy)]
pub struct SigningInput<'a> {
    pub key: &'a SigningKey,
    pub sender: Sender,
    pub header: &'a [u8; HEADER],
    pub body: &'a [u8],
    pub data: &'a [u8],
}

/// The state of CBC-MAC for one message, and the blocks that it has yet to consume.
pub(super) struct CbcLane<'a> {
    pub key: &'a WideCbcKey,
    pub state: [u8; BLOCK],
    pub blocks: &'a [[u8; BLOCK]],
}

/// The results of [`SigningKey::sign`] for all messages, in order.
pub fn sign_batch(messages: &[SigningInput<'_>]) -> Vec<[u8; 16]> {
    let mut started: Vec<_> = messages.iter().map(start_lane).collect();
    let mut lanes: Vec<_> = started.iter_mut().flatten().map(|(lane, _)| lane).collect();
    while let Some(shortest) = lanes.iter().map(|lane| lane.blocks.len()).min() {
        WideCbcKey::advance(&mut lanes, shortest);
        lanes.retain(|lane| !lane.blocks.is_empty());
    }
    let finish = |(message, started): (&SigningInput<'_>, Option<(CbcLane<'_>, &[u8])>)| {
        let Some(((lane, tail), (cmac, _))) = started.zip(message.key.wide_cmac()) else {
            return message.key.sign(message.sender, message.header, &[message.body, message.data]);
        };
        let chained: [u8; BLOCK] = std::array::from_fn(|at| lane.state[at] ^ tail[at]);
        cmac.clone()
            .chain_update(chained)
            .chain_update(&tail[BLOCK..])
            .finalize()
            .into_bytes()
            .into()
    };
    messages.iter().zip(started).map(finish).collect()
}

/// Consumes header and body. Also returns the tail of the data, which has at least one whole block.
/// `None` if the data is too short for that, or the key cannot be used in a batch.
fn start_lane<'a>(message: &SigningInput<'a>) -> Option<(CbcLane<'a>, &'a [u8])> {
    let (_, key) = message.key.wide_cmac()?;
    let missing = message.body.len().next_multiple_of(BLOCK) - message.body.len();
    let (filler, aligned) = message.data.split_at_checked(missing)?;
    let (_, blocks) = aligned.as_chunks::<BLOCK>().0.split_last()?;
    let mut head = [message.header, message.body, filler].concat();
    head[SIGNATURE].fill(0);
    let mut head_lane = CbcLane { key, state: [0; BLOCK], blocks: head.as_chunks().0 };
    WideCbcKey::advance(&mut [&mut head_lane], head.len() / BLOCK);
    Some((CbcLane { key, state: head_lane.state, blocks }, &aligned[blocks.len() * BLOCK..]))
}

#[cfg(test)]
mod tests {
    use aes::Aes128;
    use cmac::{Cmac, KeyInit};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::crypto::{Key128, SigningAlgorithm};

    proptest! {
        #[test]
        fn a_batch_has_the_signatures_of_the_cmac_crate(
            messages in vec((any::<[u8; 16]>(), vec(any::<u8>(), 64..120), vec(any::<u8>(), 0..400)), 0..20)
        ) {
            let prepare = |key| SigningKey::new(SigningAlgorithm::AesCmac, &Key128::new(key));
            let keys: Vec<_> = messages.iter().map(|(key, ..)| prepare(*key)).collect();
            let mut inputs = Vec::new();
            let mut expected: Vec<[u8; 16]> = Vec::new();
            for ((raw_key, head, data), key) in messages.iter().zip(&keys) {
                let (header, body) = head.split_first_chunk().unwrap();
                inputs.push(SigningInput { key, sender: Sender::Client, header, body, data });
                let whole = [&header[..48], &[0; 16], body, data].concat();
                let cmac = Cmac::<Aes128>::new(raw_key.into()).chain_update(whole);
                expected.push(cmac.finalize().into_bytes().into());
            }
            prop_assert_eq!(sign_batch(&inputs), expected);
        }
    }
}

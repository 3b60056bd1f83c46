//! CBC-MAC with AES-128 over several messages at once, with the processor's AES instructions.
//!
//! Within a message, each round of AES waits for the one before, which leaves the AES units idle most of the time.
//! Independent messages fill that time: four take about as long as one, or eight with the 256-bit instructions.

use std::arch::x86_64::{
    __m128i, __m256i, _mm_aesenc_si128, _mm_aesenclast_si128, _mm_aeskeygenassist_si128,
    _mm_shuffle_epi32, _mm_slli_si128, _mm_xor_si128, _mm256_aesenc_epi128,
    _mm256_aesenclast_epi128, _mm256_set_m128i, _mm256_xor_si256,
};
use std::array::from_fn;

use zerocopy::transmute;
use zeroize::{Zeroize, Zeroizing};

use super::batch_signing::{BLOCK, CbcLane, SIGNING_BATCH_MAX};

const ROUNDS: usize = 10;
/// Messages that the 128-bit instructions advance together.
const NARROW_LANES: usize = 4;

/// The round keys of AES-128.
pub(super) struct WideCbcKey([__m128i; ROUNDS + 1]);

impl WideCbcKey {
    /// `None` if this processor lacks the instructions.
    pub(super) fn new(key: &[u8; BLOCK]) -> Option<WideCbcKey> {
        let has_aes = is_x86_feature_detected!("aes");
        #[allow(unsafe_code, reason = "the compiler does not know the processor")]
        // SAFETY: the processor has the features that the function requires.
        has_aes.then(|| WideCbcKey(unsafe { expand_key(transmute!(*key)) }))
    }

    /// Consumes the next `count` blocks of each lane.
    pub(super) fn advance(lanes: &mut [&mut CbcLane<'_>], count: usize) {
        let has_vaes = is_x86_feature_detected!("avx2") && is_x86_feature_detected!("vaes");
        for lanes in lanes.chunks_mut(if has_vaes { SIGNING_BATCH_MAX } else { NARROW_LANES }) {
            #[allow(unsafe_code, reason = "the compiler does not know the processor")]
            // SAFETY: a lane has a key, which `new` makes only after it has found AES. The other features were checked above.
            unsafe {
                match lanes.len() {
                    ..=2 => advance_singles::<2>(lanes, count),
                    _ if !has_vaes => advance_singles::<NARROW_LANES>(lanes, count),
                    3..=4 => advance_pairs::<2>(lanes, count),
                    _ => advance_pairs::<{ SIGNING_BATCH_MAX / 2 }>(lanes, count),
                }
            }
        }
    }
}

impl Drop for WideCbcKey {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

/// FIPS 197, 5.2.
#[target_feature(enable = "aes")]
fn expand_key(mut key: __m128i) -> [__m128i; ROUNDS + 1] {
    const ROUND_CONSTANTS: [u32; ROUNDS] = [1, 2, 4, 8, 0x10, 0x20, 0x40, 0x80, 0x1B, 0x36];
    let mut keys = [key; ROUNDS + 1];
    for (round_key, constant) in keys[1..].iter_mut().zip(ROUND_CONSTANTS) {
        let substituted = _mm_shuffle_epi32::<0xFF>(_mm_aeskeygenassist_si128::<0>(key));
        key = _mm_xor_si128(key, _mm_slli_si128::<4>(key));
        key = _mm_xor_si128(key, _mm_slli_si128::<8>(key));
        key = _mm_xor_si128(key, _mm_xor_si128(substituted, transmute!([constant; 4])));
        *round_key = key;
    }
    keys
}

/// Each register holds one lane. Spare places repeat the last lane.
#[target_feature(enable = "aes")]
fn advance_singles<const LANES: usize>(lanes: &mut [&mut CbcLane<'_>], count: usize) {
    let places: [&CbcLane<'_>; LANES] = from_fn(|place| &*lanes[place.min(lanes.len() - 1)]);
    let keys = places.map(|lane| &lane.key.0);
    let inputs = places.map(|lane| &lane.blocks[..count]);
    let mut states: [__m128i; LANES] = places.map(|lane| transmute!(lane.state));
    for position in 0..count {
        // The processor overlaps the lanes, because none depends on another.
        for (place, input) in inputs.iter().enumerate() {
            let key = keys[place];
            let mut state =
                _mm_xor_si128(states[place], _mm_xor_si128(transmute!(input[position]), key[0]));
            for round_key in &key[1..ROUNDS] {
                state = _mm_aesenc_si128(state, *round_key);
            }
            states[place] = _mm_aesenclast_si128(state, key[ROUNDS]);
        }
    }
    for (lane, state) in lanes.iter_mut().zip(states) {
        lane.state = transmute!(state);
        lane.blocks = &lane.blocks[count..];
    }
}

/// Each register holds two lanes. Spare places repeat the last lane.
#[target_feature(enable = "aes,avx2,vaes")]
fn advance_pairs<const PAIRS: usize>(lanes: &mut [&mut CbcLane<'_>], count: usize) {
    let pairs: [[&CbcLane<'_>; 2]; PAIRS] =
        from_fn(|pair| from_fn(|half| &*lanes[(2 * pair + half).min(lanes.len() - 1)]));
    let keys: Zeroizing<[[__m256i; PAIRS]; ROUNDS + 1]> = Zeroizing::new(from_fn(|round| {
        pairs.map(|[low, high]| _mm256_set_m128i(high.key.0[round], low.key.0[round]))
    }));
    let inputs = pairs.map(|pair| pair.map(|lane| &lane.blocks[..count]));
    let mut states: [__m256i; PAIRS] = pairs.map(|[low, high]| transmute!([low.state, high.state]));
    for position in 0..count {
        for (pair, [low, high]) in inputs.iter().enumerate() {
            let blocks = _mm256_set_m128i(transmute!(high[position]), transmute!(low[position]));
            states[pair] = _mm256_xor_si256(states[pair], _mm256_xor_si256(blocks, keys[0][pair]));
        }
        for round_keys in &keys[1..ROUNDS] {
            for (state, key) in states.iter_mut().zip(round_keys) {
                *state = _mm256_aesenc_epi128(*state, *key);
            }
        }
        for (state, key) in states.iter_mut().zip(&keys[ROUNDS]) {
            *state = _mm256_aesenclast_epi128(*state, *key);
        }
    }
    let states: [[[u8; BLOCK]; 2]; PAIRS] = states.map(|pair| transmute!(pair));
    for (lane, state) in lanes.iter_mut().zip(states.as_flattened()) {
        lane.state = *state;
        lane.blocks = &lane.blocks[count..];
    }
}

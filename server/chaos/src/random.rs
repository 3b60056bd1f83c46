//! Random numbers from a seed. Equal seeds give equal faults.

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};

/// A deterministic generator. Its output must not change: users repeat rounds by their seed.
pub struct SeededRandom(SplitMix64);

impl SeededRandom {
    /// Creates a generator from a list of numbers. Different lists give independent generators.
    pub fn from_seeds(parts: &[u64]) -> SeededRandom {
        let mut seed = 0x6368_616F_7300_0001_u64;
        for part in parts {
            seed ^= part.wrapping_mul(0xD6E8_FEB8_6659_FD93);
            seed = SplitMix64::seed_from_u64(seed).next_u64();
        }
        SeededRandom(SplitMix64::seed_from_u64(seed))
    }

    /// A number less than `bound`; 0 if `bound` is 0.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.0.next_u64() % (bound.max(1) as u64)) as usize
    }

    /// Puts the values into a random order.
    pub fn shuffle<T>(&mut self, values: &mut [T]) {
        for last in (1..values.len()).rev() {
            values.swap(last, self.below(last + 1));
        }
    }
}

//! Random numbers from a seed. Every choice of a run comes from them, so equal seeds give equal choices.

use holdfast_proto::types::Guid;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};

/// A generator whose numbers depend on its seed alone. Results files rely on that to resume a run.
#[derive(Clone, Debug)]
pub struct SeededRandom(SplitMix64);

impl holdfast_client::RandomSource for SeededRandom {
    fn fill(&mut self, bytes: &mut [u8]) {
        SeededRandom::fill(self, bytes);
    }

    fn next_u64(&mut self) -> u64 {
        SeededRandom::next_u64(self)
    }
}

impl SeededRandom {
    pub fn new(seed: u64) -> SeededRandom {
        SeededRandom(SplitMix64::seed_from_u64(seed))
    }

    /// Creates a generator from a list of numbers. Different lists give independent generators.
    pub fn from_parts(parts: &[u64]) -> SeededRandom {
        let mix = |seed: u64, part: &u64| {
            SeededRandom::new(seed ^ part.wrapping_mul(0xD6E8_FEB8_6659_FD93)).next_u64()
        };
        SeededRandom::new(parts.iter().fold(0x486F_6C64_6661_7374, mix))
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Creates an independent generator from this one's next number.
    pub fn fork(&mut self) -> SeededRandom {
        SeededRandom::new(self.next_u64())
    }

    /// A number less than `bound`; 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next_u64() % bound.max(1)
    }

    /// A number from `least` to `most`, both included.
    pub fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.below(most.saturating_sub(least) + 1)
    }

    /// True with a probability of `percent` percent.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// A random element; none if `from` is empty.
    pub fn pick<T: Copy>(&mut self, from: &[T]) -> Option<T> {
        from.get(self.below(from.len() as u64) as usize).copied()
    }

    pub fn shuffle<T>(&mut self, all: &mut [T]) {
        for at in (1..all.len()).rev() {
            all.swap(at, self.below(at as u64 + 1) as usize);
        }
    }

    pub fn fill(&mut self, out: &mut [u8]) {
        for chunk in out.chunks_mut(8) {
            chunk.copy_from_slice(&self.next_u64().to_le_bytes()[..chunk.len()]);
        }
    }

    pub fn guid(&mut self) -> Guid {
        let mut bytes = [0; 16];
        self.fill(&mut bytes);
        Guid(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_seeds_give_equal_random_numbers() {
        let choices = |parts: &[u64]| {
            let mut random = SeededRandom::from_parts(parts);
            [random.next_u64(), random.between(3, 9), random.below(7)]
        };
        assert_eq!(choices(&[1, 2]), choices(&[1, 2]));
        assert_ne!(choices(&[1, 2]), choices(&[2, 1]));
        assert_ne!(choices(&[1, 2]), choices(&[1, 2, 0]));
    }

    #[test]
    fn a_shuffle_keeps_everything() {
        let mut all: Vec<u64> = (0..20).collect();
        SeededRandom::new(4).shuffle(&mut all);
        assert_ne!(all, (0..20).collect::<Vec<_>>());
        all.sort_unstable();
        assert_eq!(all, (0..20).collect::<Vec<_>>());
    }
}

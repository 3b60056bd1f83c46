//! Random numbers from a seed. Equal seeds give equal faults.

/// A deterministic generator. Its output must not change: users repeat rounds by their seed.
pub struct SeededRandom(u64);

impl SeededRandom {
    /// Creates a generator from a list of numbers. Different lists give independent generators.
    pub fn from_seeds(parts: &[u64]) -> SeededRandom {
        let mut mixed = SeededRandom(0x6368_616F_7300_0001);
        for part in parts {
            mixed.0 ^= part.wrapping_mul(0xD6E8_FEB8_6659_FD93);
            mixed.0 = mixed.next_u64();
        }
        mixed
    }

    fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// A number less than `bound`; 0 if `bound` is 0.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.next_u64() % (bound.max(1) as u64)) as usize
    }

    /// Puts the values into a random order.
    pub fn shuffle<T>(&mut self, values: &mut [T]) {
        for last in (1..values.len()).rev() {
            values.swap(last, self.below(last + 1));
        }
    }
}

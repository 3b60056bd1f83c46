//! Random numbers, and the names that are drawn with them.

use holdfast_machine::command::FileLocation;
use holdfast_proto::types::*;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};

use super::fences::file;

/// Equal seeds give equal runs.
pub struct SeededRng(SplitMix64);

impl SeededRng {
    pub fn new(seed: u64) -> SeededRng {
        SeededRng(SplitMix64::seed_from_u64(seed))
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.next_u64() % bound
    }

    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub fn pick<T: Clone>(&mut self, from: &[T]) -> Option<T> {
        (!from.is_empty()).then(|| from[self.below(from.len() as u64) as usize].clone())
    }
}

pub fn guid(kind: u8, number: u64) -> Guid {
    let mut bytes = [0; 16];
    bytes[0] = kind;
    bytes[1] = number as u8 + 1;
    Guid(bytes)
}

/// A random location. Files 1 and 2 are directories in the root 0. There are few names, so that they collide.
pub fn location(rng: &mut SeededRng) -> FileLocation {
    let name = ["a", "A", "b", "c"][rng.below(4) as usize];
    match rng.below(3) {
        0 => FileLocation { parent: file(0), ancestors: [].into(), path: name.to_owned() },
        dir => FileLocation {
            parent: file(dir),
            ancestors: [file(0)].into(),
            path: format!("dir{dir}/{name}"),
        },
    }
}

/// The location for replaced files that are still open: a hidden directory in the root.
pub fn hidden_location(volume: VolumeId) -> FileLocation {
    let parent = FileKey { volume, ..file(9) };
    FileLocation { parent, ancestors: [].into(), path: "hidden/".to_owned() }
}

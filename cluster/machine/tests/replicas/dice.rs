//! Random numbers, and the names that are drawn with them.

use holdfast_machine::command::FileLocation;
use holdfast_proto::types::*;

use super::fences::file;

/// SplitMix64: equal seeds give equal runs.
pub struct SeededRng(pub u64);

impl SeededRng {
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (z ^ (z >> 31)) % bound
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

/// A random place. Files 1 and 2 are directories in the root 0. There are few names, so that they collide.
pub fn location(rng: &mut SeededRng) -> FileLocation {
    let name = ["a", "A", "b", "c"][rng.below(4) as usize];
    match rng.below(3) {
        0 => FileLocation { parent: file(0), ancestors: Vec::new(), path: name.to_owned() },
        dir => FileLocation {
            parent: file(dir),
            ancestors: vec![file(0)],
            path: format!("dir{dir}/{name}"),
        },
    }
}

/// The place for replaced files that are still open: a hidden directory in the root.
pub fn hidden_location(volume: VolumeId) -> FileLocation {
    let parent = FileKey { volume, ..file(9) };
    FileLocation { parent, ancestors: Vec::new(), path: "hidden/".to_owned() }
}

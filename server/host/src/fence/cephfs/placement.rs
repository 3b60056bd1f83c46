//! Finds a name for an object in each placement group of a pool.
//!
//! RADOS places an object by the low bits of a hash of its namespace and name: lookup2 by Bob Jenkins, which Ceph calls
//! `rjenkins`. The hash is part of Ceph's format on disk.

/// The value of `object_hash` for a pool that uses this hash.
pub(super) const RJENKINS: u32 = 2;

/// Names of objects in `namespace`, at least one for each of the pool's placement groups. This also holds while their
/// number changes, up to the next power of two.
pub(super) fn object_names_for_all_groups(namespace: &str, groups: u32) -> Vec<String> {
    let slots = groups.next_power_of_two();
    let mut is_covered = vec![false; slots as usize];
    let mut names = Vec::with_capacity(is_covered.len());
    let mut number = 0_u64;
    while names.len() < is_covered.len() {
        let name = number.to_string();
        let slot = object_hash(namespace, &name) & (slots - 1);
        if !std::mem::replace(&mut is_covered[slot as usize], true) {
            names.push(name);
        }
        number += 1;
    }
    names
}

fn object_hash(namespace: &str, name: &str) -> u32 {
    const GOLDEN_RATIO: u32 = 0x9e37_79b9;
    let key = format!("{namespace}\x1f{name}");
    let mut state = [GOLDEN_RATIO, GOLDEN_RATIO, 0];
    let (blocks, rest) = key.as_bytes().as_chunks::<12>();
    for block in blocks {
        absorb(&mut state, block);
    }
    // In the last block, the lowest byte of the third word is left to the length.
    let mut last = [0; 12];
    for (index, byte) in rest.iter().enumerate() {
        last[index + usize::from(index >= 8)] = *byte;
    }
    state[2] = state[2].wrapping_add(key.len() as u32);
    absorb(&mut state, &last);
    state[2]
}

fn absorb(state: &mut [u32; 3], block: &[u8; 12]) {
    for (word, bytes) in state.iter_mut().zip(block.as_chunks::<4>().0) {
        *word = word.wrapping_add(u32::from_le_bytes(*bytes));
    }
    let [a, b, c] = state;
    for [first, second, third] in [[13, 8, 13], [12, 16, 5], [3, 10, 15]] {
        *a = a.wrapping_sub(*b).wrapping_sub(*c) ^ (*c >> first);
        *b = b.wrapping_sub(*c).wrapping_sub(*a) ^ (*a << second);
        *c = c.wrapping_sub(*a).wrapping_sub(*b) ^ (*b >> third);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The values are from `ceph osd map POOL NAME NAMESPACE` of Ceph 16.2.
    #[test]
    fn objects_are_hashed_as_ceph_does() {
        let known = [
            ("0", 0x48df_b562),
            ("123456", 0x7b56_e350),
            ("12345678", 0x182b_bd81),
            ("123456789", 0xcbbe_e178),
            ("12345678901234567890", 0x4a57_d8da),
        ];
        for (name, hash) in known {
            assert_eq!(object_hash("holdfast-fence", name), hash, "{name}");
        }
    }

    #[test]
    fn every_placement_group_gets_an_object() {
        for (groups, slots) in [(1, 1), (8, 8), (100, 128), (4096, 4096)] {
            let names = object_names_for_all_groups("space", groups);
            let hit: BTreeSet<u32> =
                names.iter().map(|name| object_hash("space", name) % slots).collect();
            assert_eq!((names.len(), hit.len()), (slots as usize, slots as usize));
        }
    }
}

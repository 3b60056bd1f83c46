//! Reservation keys. Those of Holdfast carry the epoch of a grant, and name their cluster.
//!
//! | Form | Bits, from the highest |
//! |---|---|
//! | tagged | 8 of `TAGGED_MAGIC`, 24 of the cluster's tag, 32 of the epoch |
//! | untagged, until state machine version 24 | 16 of `UNTAGGED_MAGIC`, 48 of the epoch |
//!
//! The forms differ in their first byte, so release 0.4 takes a tagged key for that of other software, and leaves it alone.

use holdfast_device::{DeviceError, GrantingCluster};

use crate::driver::Claim;

/// "HF".
const UNTAGGED_MAGIC: u64 = 0x4846;
const UNTAGGED_EPOCH_BITS: u32 = 48;
const TAGGED_MAGIC: u64 = 0xb7;
const TAG_BITS: u32 = 24;
const TAGGED_EPOCH_BITS: u32 = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Key(pub u64);

/// The origin of a registered key, as one cluster sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Registrant {
    OwnCluster { epoch: u64 },
    OtherCluster,
    OtherSoftware,
}

fn low_bits(value: u64, count: u32) -> u64 {
    value & ((1 << count) - 1)
}

fn tagged_prefix(cluster: GrantingCluster) -> u64 {
    TAGGED_MAGIC << TAG_BITS | low_bits(cluster.tag, TAG_BITS)
}

impl Key {
    pub fn of(Claim { epoch, cluster }: Claim) -> Result<Key, DeviceError> {
        let (prefix, epoch_bits) = match cluster {
            Some(cluster) => (tagged_prefix(cluster), TAGGED_EPOCH_BITS),
            None => (UNTAGGED_MAGIC, UNTAGGED_EPOCH_BITS),
        };
        if epoch >> epoch_bits != 0 {
            return Err(DeviceError(format!(
                "The epoch {epoch} does not fit into a reservation key."
            )));
        }
        Ok(Key(prefix << epoch_bits | epoch))
    }

    /// A cluster without a tag takes every untagged key for its own.
    pub fn registrant(self, cluster: Option<GrantingCluster>) -> Registrant {
        if self.0 >> UNTAGGED_EPOCH_BITS == UNTAGGED_MAGIC {
            let epoch = low_bits(self.0, UNTAGGED_EPOCH_BITS);
            let is_own = cluster.is_none_or(|cluster| epoch <= cluster.last_untagged_epoch);
            return if is_own {
                Registrant::OwnCluster { epoch }
            } else {
                Registrant::OtherCluster
            };
        }
        let prefix = self.0 >> TAGGED_EPOCH_BITS;
        if cluster.map(tagged_prefix) == Some(prefix) {
            Registrant::OwnCluster { epoch: low_bits(self.0, TAGGED_EPOCH_BITS) }
        } else if prefix >> TAG_BITS == TAGGED_MAGIC {
            Registrant::OtherCluster
        } else {
            Registrant::OtherSoftware
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: Option<GrantingCluster> =
        Some(GrantingCluster { tag: 0xffff_ffff_ff12_3456, last_untagged_epoch: 7 });

    fn key(epoch: u64, cluster: Option<GrantingCluster>) -> Key {
        Key::of(Claim { epoch, cluster }).unwrap()
    }

    #[test]
    fn the_forms_of_keys_never_change() {
        assert_eq!(key(7, None), Key(0x4846_0000_0000_0007));
        assert_eq!(key(8, CLUSTER), Key(0xb712_3456_0000_0008));
        Key::of(Claim { epoch: 1 << 48, cluster: None }).unwrap_err();
        Key::of(Claim { epoch: 1 << 32, cluster: CLUSTER }).unwrap_err();
    }

    #[test]
    fn a_cluster_owns_the_keys_with_its_tag_and_the_untagged_ones_that_it_has_granted() {
        let other = Some(GrantingCluster { tag: 1, last_untagged_epoch: 0 });
        for (key, cluster, expected) in [
            (key(8, CLUSTER), CLUSTER, Registrant::OwnCluster { epoch: 8 }),
            (key(7, None), CLUSTER, Registrant::OwnCluster { epoch: 7 }),
            (key(8, None), CLUSTER, Registrant::OtherCluster),
            (key(1, None), other, Registrant::OtherCluster),
            (key(8, CLUSTER), other, Registrant::OtherCluster),
            (key(8, CLUSTER), None, Registrant::OtherCluster),
            (Key(7), CLUSTER, Registrant::OtherSoftware),
        ] {
            assert_eq!(key.registrant(cluster), expected, "{key:x?}");
        }
    }
}

//! Names of leases and oplocks.

use holdfast_proto::types::{LeaseKey, OpenId};

/// The name of a lease or an oplock, unique within its client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LeaseName {
    /// A lease, by the key that the client chose.
    Key(LeaseKey),
    /// The oplock of one open: a lease without a key, which breaks in coarser steps.
    Oplock(OpenId),
}

impl LeaseName {
    /// True for an oplock.
    pub fn is_oplock(self) -> bool {
        matches!(self, LeaseName::Oplock(_))
    }

    /// Sixteen bytes for a lease, eight for an oplock.
    pub fn to_bytes(self) -> Vec<u8> {
        match self {
            LeaseName::Key(key) => key.0.to_vec(),
            LeaseName::Oplock(open) => open.0.to_be_bytes().to_vec(),
        }
    }

    /// The name that the bytes encode, if they have a valid length.
    pub fn from_bytes(bytes: &[u8]) -> Option<LeaseName> {
        if let Ok(key) = bytes.try_into() {
            return Some(LeaseName::Key(holdfast_proto::types::Guid(key)));
        }
        let open = bytes.try_into().ok()?;
        Some(LeaseName::Oplock(OpenId(u64::from_be_bytes(open))))
    }
}

impl From<LeaseKey> for LeaseName {
    fn from(key: LeaseKey) -> LeaseName {
        LeaseName::Key(key)
    }
}

/// Distinguishes a lease from earlier ones with the same key, whose epochs it repeats. Zero for oplocks, whose names are
/// never reused, and for leases from before version 22.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct LeaseInstance(pub u32);

impl LeaseInstance {
    /// The instance of a lease that begins with `open`. The low bits of its id suffice for as long as a command is under way.
    pub(crate) fn beginning_with(open: OpenId) -> LeaseInstance {
        LeaseInstance(open.0 as u32)
    }
}

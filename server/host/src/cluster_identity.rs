//! The name and the id of a new cluster.

use holdfast_cluster::ports::RandomSource;
use holdfast_proto::types::Guid;

/// Name of a cluster, unless another one is chosen.
pub const DEFAULT_NAME: &str = "HOLDFAST";

/// Generates a random GUID, with the version bits for that ([MS-DTYP] 2.3.4; RFC 4122 4.4).
pub fn new_cluster_id(random: &dyn RandomSource) -> Guid {
    let mut bytes = [0; 16];
    random.fill(&mut bytes);
    bytes[7] = bytes[7] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    Guid(bytes)
}

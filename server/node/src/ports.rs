//! The ports that handlers may use: the storage, the cluster, clocks and randomness. Handlers have
//! no other access to the outside.

pub use holdfast_cluster::change::ChangeFeed;
pub use holdfast_cluster::handle::{Cluster, NodeLease, SubmitError};
pub use holdfast_cluster::peer::{NoPeerReply, PeerHandler, PeerReply, PeerRequest};
pub use holdfast_cluster::ports::{Clock, RandomSource};

pub use holdfast_vfs::{Vfs, VfsFile};

//! The root helper, and its clients: the node and DRBD's fence-peer handler. A scrub uses only its protocol.

mod client;
mod fence_peer;
pub(crate) mod protocol;
mod served_volume;
mod server;

pub use client::HelperDevice;
pub use fence_peer::drbd_fence_peer;
pub use server::serve;

#[cfg(test)]
mod tests;

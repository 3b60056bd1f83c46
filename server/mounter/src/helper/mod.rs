//! The root helper, and its two clients: the node and DRBD's fence-peer handler.

mod client;
mod fence_peer;
mod protocol;
mod served_volume;
mod server;

pub use client::HelperDevice;
pub use fence_peer::drbd_fence_peer;
pub use server::serve;

#[cfg(test)]
mod tests;

//! Communication between nodes: one stream for each ordered pair of nodes, with frames of protobuf.
//!
//! The node that has opened a stream sends requests, and the other one replies. Everything shares the stream: Raft's
//! own messages, forwarded commands, read indexes, node leases and the requests of [`crate::peer`]. A tag in each frame
//! assigns replies to requests. Packets hold encoded bytes. The simulator's transport hands over objects, and so
//! carries the same bytes as a real network.
//!
//! `transport` carries the streams: with TLS between nodes that have certificates, and in plain text only on this
//! host's loopback.

pub mod acceptor;
mod address;
#[cfg(any(test, fuzzing))]
pub mod any_bytes;
mod append_sessions;
mod frame;
mod handshake;
mod lease_messages;
mod link;
mod links;
mod member_messages;
mod peer_messages;
pub mod peer_requests;
mod raft_client;
mod reply_sender;
mod snapshot_transfer;
mod split_vote;
mod transport;

pub use crate::raft::messages::pb;
pub use address::{PeerAddressError, parse_peer_address};
pub use frame::FrameBody;
pub use handshake::{HandshakeIdentity, LinkEvent};
pub use lease_messages::{FenceRequester, RenewalHealth, RenewalVerdict, encode_incarnation};
pub use link::LinkError;
pub use link::PeerLink;
pub use links::PeerLinks;
pub use member_messages::{decode_change_status, encode_change_status, encode_member_change};
pub use peer_messages::{decode_reply, encode_request, request_timeout};
#[cfg(test)]
pub use raft_client::NoLinks;
pub use raft_client::RaftClientFactory;
pub use transport::{
    ConnectError, PeerDialer, PeerListener, PeerSecurity, format_error_chain, peer_name,
};
#[cfg(not(madsim))]
pub use transport::{CredentialsError, ParcelId, ParcelStore, PeerCredentials, fetch_parcel};

/// The version of the protocol that this build speaks.
pub const PROTOCOL_VERSION: u32 = 1;

/// The largest command that may be proposed.
pub const MAX_COMMAND_BYTES: usize = 256 * 1024;

/// The most entries in one append.
pub const MAX_APPEND_ENTRIES: u64 = 64;

/// The largest packet that is accepted: a full append of the largest commands, and then some.
pub const MAX_PACKET_BYTES: usize = 32 * 1024 * 1024;

const _: () = assert!(MAX_COMMAND_BYTES * MAX_APPEND_ENTRIES as usize * 3 / 2 < MAX_PACKET_BYTES);

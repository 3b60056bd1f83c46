//! What a client offers to a server, and what the server has chosen.

use holdfast_proto::crypto::{Cipher, SigningAlgorithm};
use holdfast_proto::msg::negotiate::GlobalCapabilities;
use holdfast_proto::types::{Dialect, FileTime};

/// What a client offers, and the names that it uses.
#[derive(Clone, Copy, Debug)]
pub struct ClientOffer<'a> {
    /// Name of the server in the path of the share.
    pub server: &'a str,
    /// The domain of the user. Often empty.
    pub domain: &'a str,
    /// Dialects in ascending order.
    pub dialects: &'a [Dialect],
    /// Ciphers for 3.1.1, the most preferred first. Empty if the client cannot encrypt.
    pub ciphers: &'a [Cipher],
    /// Encrypt even if neither server nor share requires it.
    pub encrypt: bool,
    /// Ask for SMB2_GLOBAL_CAP_MULTI_CHANNEL.
    pub multichannel: bool,
    /// Report a server without 3.1.1 or persistent handles: a node of a cluster has both.
    pub expects_cluster: bool,
}

impl ClientOffer<'static> {
    /// The offer of clients that test a cluster.
    pub const FOR_CLUSTER: ClientOffer<'static> = ClientOffer {
        server: "holdfast",
        domain: "",
        dialects: &[Dialect::SMB_3_0_2, Dialect::SMB_3_1_1],
        ciphers: &[],
        encrypt: false,
        multichannel: false,
        expects_cluster: true,
    };
}

/// The outcome of NEGOTIATE.
#[derive(Clone, Copy, Debug)]
pub struct NegotiatedParameters {
    pub dialect: Dialect,
    pub capabilities: GlobalCapabilities,
    pub signing: SigningAlgorithm,
    /// The cipher for sessions and shares that are encrypted.
    pub cipher: Option<Cipher>,
    /// The longest READ and the longest WRITE, in bytes.
    pub max_read: u32,
    pub max_write: u32,
    /// The server's wall clock.
    pub server_time: FileTime,
}

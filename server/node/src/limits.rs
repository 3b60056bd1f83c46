//! All limits of the server, checked against each other at compile time.
//!
//! Everything that a client can make the server store is limited here. A list that grows with what
//! peers send, and has no limit in this file, is a defect.

use std::time::Duration;

pub use holdfast_auth::limits::{
    FIRST_TOKEN_MAX, KERBEROS_TOKEN_MAX, LOGON_ROUNDS_MAX, LOGON_TIME_MAX,
};

/// MaxTransactSize, MaxReadSize and MaxWriteSize ([MS-SMB2] 2.2.4). Equal on all nodes.
pub const MAX_IO_SIZE: u32 = 8 << 20;

/// ServerSideCopyMaxNumberofChunks, ServerSideCopyMaxChunkSize and ServerSideCopyMaxDataSize
/// ([MS-SMB2] 3.3.3): what one request may have the server copy.
pub const COPY_CHUNKS_MAX: u32 = 256;
pub const COPY_CHUNK_MAX: u32 = 1 << 20;
pub const COPY_MAX: u32 = 16 << 20;

/// Bytes that one offload token stands for, and that one request writes. Windows asks for this much.
pub const OFFLOAD_LENGTH_MAX: u64 = 256 << 20;
/// Lifetime of an offload token whose client leaves it to the server.
pub const OFFLOAD_LIFETIME_DEFAULT: Duration = Duration::from_secs(30);
/// The longest lifetime of an offload token.
pub const OFFLOAD_LIFETIME_MAX: Duration = Duration::from_secs(300);
/// Unexpired offload tokens that one node issues to one user.
pub const OFFLOAD_TOKENS_PER_USER_MAX: usize = 4_096;

/// Number of bytes that one credit pays for ([MS-SMB2] 3.1.5.2).
pub const CREDIT_UNIT: u32 = 65_536;

/// The largest transport frame: one request of the largest size with its headers, and room for
/// the other members of its compound.
pub const FRAME_MAX: usize = MAX_IO_SIZE as usize + (1 << 20);

/// The largest frame before a session exists: negotiation and security tokens.
pub const FRAME_MAX_UNAUTHENTICATED: usize = 128 << 10;

/// The longest message ([MS-SMB2] 3.3.5.2: MaxTransactSize and 256 bytes).
pub const MESSAGE_MAX: usize = MAX_IO_SIZE as usize + 256;

/// The longest message of an opcode that moves no data ([MS-SMB2] 3.3.5.2).
pub const MESSAGE_MAX_WITHOUT_DATA: usize = 68 << 10;

/// Bytes of a message that its CreditCharge need not pay for: headers, and fields beside the data.
/// A longer message counts as if its charge were higher.
pub const MESSAGE_OVERHEAD: usize = 4 << 10;

/// The most dialects in one NEGOTIATE. Only five exist.
pub const DIALECTS_MAX: usize = 64;

/// The most members of one compound.
pub const COMPOUND_MAX: usize = 64;

/// The most message ids that a client has granted and unused ([MS-SMB2] 3.3.1.1).
pub const CREDITS_MAX: u16 = 8192;

/// The most credits before a logon: enough for the logon itself.
pub const CREDITS_MAX_UNAUTHENTICATED: u16 = 16;

/// The most credit charges of requests that run at the same time on one connection. A request that
/// is longer than its charge pays for counts with a higher one. Requests with an interim response
/// count under [`ASYNC_CHARGES_MAX`] instead.
pub const CHARGES_IN_FLIGHT_MAX: u32 = 1024;

/// Credit charges of the requests that a node works on, from which on it counts as overloaded: 128
/// MiB of data.
pub const NODE_CHARGES_MAX: u32 = 2048;

/// The credits that an overloaded node leaves to each client. Some clients fail instead of waiting
/// if they have too few for a request of the largest size.
pub const CREDITS_MIN_OVERLOADED: u32 = 2 * MAX_IO_SIZE / CREDIT_UNIT;

/// The most credit charges of requests of one connection that wait after an interim response. These
/// requests keep their data in memory, for example that of a WRITE that waits for a lease break.
pub const ASYNC_CHARGES_MAX: u32 = 1024;

/// Bytes of responses that wait for the socket, above which no further request is read.
pub const OUTBOX_PAUSE: usize = 32 << 20;

/// Bytes of responses that wait for the socket, above which the connection is closed.
pub const OUTBOX_MAX: usize = 256 << 20;

/// How long a client may read nothing while a response waits for it.
pub const SEND_STALL_MAX: Duration = Duration::from_secs(20);

/// TCP_USER_TIMEOUT of client connections. It also ends an idle connection: at the first keepalive
/// probe that is due after this time, if the probe before had no reply.
pub const TCP_USER_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a client connection is idle before the first keepalive probe.
pub const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);

/// Time between keepalive probes without a reply. Four may be lost before [`TCP_USER_TIMEOUT`] is
/// over.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The most client connections of one node.
pub const CONNECTIONS_MAX: usize = 16_384;

/// The most sessions of one node.
pub const SESSIONS_MAX: usize = 65_536;

/// The most connections of one session ([MS-SMB2] 3.3.1.8).
pub const CHANNELS_PER_SESSION_MAX: usize = 32;

/// The most sessions of one connection, including those that are being set up.
pub const SESSIONS_PER_CONNECTION_MAX: usize = 1024;

/// The most authentications of one connection that wait for the client's next token.
pub const PENDING_AUTHS_PER_CONNECTION_MAX: usize = 16;

/// The most tree connects of one session.
pub const TREES_PER_SESSION_MAX: usize = 4096;

/// The most opens of one session, including pipes.
pub const OPENS_PER_SESSION_MAX: usize = 65_536;

/// The most opens of one session that watch directories. Each change of a directory is compared
/// with all of them.
pub const WATCHES_PER_SESSION_MAX: usize = 4096;

/// The most bytes of changes that are stored for one open that watches a directory.
pub const CHANGES_PER_OPEN_MAX: usize = 64 << 10;

/// The most bytes of changes that are stored for all opens of a node that watch directories.
pub const CHANGES_PER_NODE_MAX: usize = 64 << 20;

/// The most opens that one log entry closes. An entry of more than 256 KiB would be refused.
pub const CLOSES_PER_ENTRY_MAX: usize = 8_192;

/// The most pipes of one session. Each may store several times [`PIPE_BUFFER_MAX`].
pub const PIPES_PER_SESSION_MAX: usize = 64;

/// The longest security token of a SESSION_SETUP: its length field has two bytes.
pub const SECURITY_TOKEN_MAX: usize = u16::MAX as usize;

/// A request that still runs after this time gets an interim response ([MS-SMB2] 3.3.4.2).
pub const INTERIM_AFTER: Duration = Duration::from_millis(500);

/// A request that has waited this long in the log counts as waiting for other clients, even if it began to wait for a step of
/// the server. Shorter than [`INTERIM_AFTER`], at which it would count as load.
pub const OWN_WAIT_INTERIM_AFTER: Duration = Duration::from_millis(400);

/// Like [`INTERIM_AFTER`], for a CHANGE_NOTIFY whose watch has yet to begin. If the interim response comes first, the client
/// has to list everything that it watches.
pub const WATCH_INTERIM_AFTER: Duration = Duration::from_secs(3);

/// How long a request is held while the cluster has no leader.
pub const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Delay of the response to a failed logon. It grows with each further failure on the same
/// connection, up to [`LOGON_DELAY_MAX`].
pub const LOGON_DELAY: Duration = Duration::from_secs(1);

/// The longest delay of the response to a failed logon.
pub const LOGON_DELAY_MAX: Duration = Duration::from_secs(8);

/// Number of failed logons after which a connection without a session is closed.
pub const LOGON_FAILURES_MAX: u32 = 16;

/// The most bytes that a named pipe stores of an unfinished request, and also of responses that
/// were not fetched yet.
pub const PIPE_BUFFER_MAX: usize = 1 << 20;

/// The most connections of one node for remote procedure calls over TCP, and the most from one
/// address.
pub const RPC_CONNECTIONS_MAX: usize = 4096;
pub const RPC_CONNECTIONS_PER_CLIENT_MAX: usize = 64;

/// The most bytes of arguments of one remote procedure call over TCP: some names.
pub const RPC_CALL_MAX: usize = 16 << 10;

/// The most remote procedure calls of one TCP connection that wait for their results.
pub const RPC_CALLS_WAITING_MAX: usize = 16;

/// How long a TCP connection for remote procedure calls may take to log a user on, or to look for a
/// port.
pub const RPC_LOGON_TIME_MAX: Duration = Duration::from_secs(15);

/// How long such a connection may be idle while no call waits for its results.
pub const RPC_IDLE_MAX: Duration = Duration::from_secs(120);

/// The most clients that register with one node to be notified of the loss of others, and the most
/// from one address.
pub const WITNESS_REGISTRATIONS_MAX: usize = 8192;
pub const WITNESS_REGISTRATIONS_PER_CLIENT_MAX: usize = 128;

/// The most elements of one LOCK: as many as the cluster accepts.
pub const LOCKS_PER_REQUEST_MAX: usize = holdfast_cluster::state::limits::LOCK_RANGES;

/// How long a request to another node waits for its reply.
pub const PEER_REPLY_TIMEOUT: Duration = Duration::from_millis(300);

/// Pause before a request is sent again to a node that did not reply.
pub const PEER_RETRY_INTERVAL: Duration = Duration::from_millis(10);

const _: () = {
    assert!(FRAME_MAX > MESSAGE_MAX);
    assert!(FRAME_MAX_UNAUTHENTICATED > MESSAGE_MAX_WITHOUT_DATA);
    assert!(MESSAGE_MAX_WITHOUT_DATA == CREDIT_UNIT as usize + MESSAGE_OVERHEAD);
    assert!(FRAME_MAX < 1 << 24, "the transport's length has three bytes");
    assert!(FRAME_MAX_UNAUTHENTICATED > SECURITY_TOKEN_MAX);
    assert!(MAX_IO_SIZE / CREDIT_UNIT <= CREDITS_MAX as u32);
    assert!(MAX_IO_SIZE / CREDIT_UNIT <= CHARGES_IN_FLIGHT_MAX);
    // All running requests may finish while the client reads nothing. Their responses must still
    // fit.
    let charges = (CHARGES_IN_FLIGHT_MAX + ASYNC_CHARGES_MAX) as usize;
    assert!(OUTBOX_PAUSE + charges * CREDIT_UNIT as usize + FRAME_MAX <= OUTBOX_MAX);
};

//! The work of clients while nodes fail. Each client has a file of its own with a locked block, uses files that
//! all share, creates files that no other client uses, and tries operations that must be refused.
//!
//! A client runs one operation at a time and acknowledges lease breaks meanwhile. When its node is gone, it
//! continues through another one, as in [MS-SMB2] 3.2.

mod disconnected;
mod files;
mod final_checks;
mod handle;
mod io;
mod locking;
mod many_handles;
mod opening;
mod reclaim;
mod scripts;
mod work;
mod worker;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::history::{ClientEvent, ClientId, HandleId, History};
use crate::client::{ClientConnection, CloseMode, ConnectionMonitor, TestAccount};
pub use disconnected::ExpectedHandles;
pub use files::{blocks_of, is_stream};
pub use scripts::{Script, ScriptClients};
pub use worker::{CurrentStep, WorkloadClient};

/// How long a client waits for a response before it closes the connection. Frozen nodes are noticed earlier:
/// their connections end when they are fenced.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a client waits after an interim response.
const PENDING_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a client repeats one operation.
const RETRY_DURATION_MAX: Duration = Duration::from_secs(90);

/// State that all clients of a round share.
pub struct WorkloadState {
    pub history: History,
    pub account: TestAccount,
    /// Address of each node, from node 1 on, or the floating addresses in order.
    pub addresses: Vec<SocketAddr>,
    /// True if the addresses float: each client uses only one of them.
    pub floating: bool,
    pub clients: u64,
    /// Part of all file names, different in each round.
    pub round: String,
    is_stopping: AtomicBool,
    is_slowed_down: AtomicBool,
    next_handle_id: AtomicU64,
    /// The node and the connection that each client uses.
    connections: Mutex<BTreeMap<ClientId, (u64, ClientConnection)>>,
}

impl WorkloadState {
    pub fn new(
        account: TestAccount,
        (addresses, floating): (Vec<SocketAddr>, bool),
        clients: u64,
        round: String,
    ) -> WorkloadState {
        WorkloadState {
            history: History::default(),
            account,
            addresses,
            floating,
            clients,
            round,
            is_stopping: AtomicBool::new(false),
            is_slowed_down: AtomicBool::new(false),
            next_handle_id: AtomicU64::new(1),
            connections: Mutex::default(),
        }
    }

    /// Ends the connections of a node's clients, as when the network path to it is lost.
    pub fn disconnect(&self, node: u64, mode: CloseMode) {
        for (at, connection) in self.connections.lock().values() {
            if *at == node {
                connection.close_with(mode);
            }
        }
    }

    /// Lets every client finish its operation and begin no other.
    pub fn request_stop(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
    }

    /// Lets clients pause longer between their operations, or as usual again.
    pub fn set_slowed_down(&self, is_slowed_down: bool) {
        self.is_slowed_down.store(is_slowed_down, Ordering::SeqCst);
    }

    fn is_slowed_down(&self) -> bool {
        self.is_slowed_down.load(Ordering::SeqCst)
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    fn allocate_handle_id(&self) -> HandleId {
        HandleId(self.next_handle_id.fetch_add(1, Ordering::Relaxed))
    }
}

/// Records what a connection observes by itself: wrong responses and late bytes.
struct HistoryRecorder {
    workload: Arc<WorkloadState>,
    client: ClientId,
}

impl ConnectionMonitor for HistoryRecorder {
    fn protocol_violation(&self, what: String) {
        self.workload.history.record(self.client, ClientEvent::BadAnswer { what });
    }

    fn received_after_close(&self, bytes: usize) {
        self.workload.history.record(self.client, ClientEvent::ReceivedAfterClose { bytes });
    }
}

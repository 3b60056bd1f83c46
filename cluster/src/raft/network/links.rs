//! The links to all other members. A member gets a link when the log names it, and another one if its address changes.
//! A removed member loses its link.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use super::ConnectError;
use super::{
    HandshakeIdentity, LinkEvent, PeerDialer, PeerLink, PeerSecurity, parse_peer_address, pb,
};
use crate::members::MemberInfo;
use crate::peer_address::PeerAddress;
use crate::raft::peers::identities::PeerIdentities;
use crate::raft::task_scope::TaskScope;
use crate::version;

/// How long a member may take to reply to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(700);

/// This node's links.
pub struct PeerLinks {
    identity: HandshakeIdentity,
    security: PeerSecurity,
    events: mpsc::UnboundedSender<LinkEvent>,
    identities: Arc<PeerIdentities>,
    tasks: Arc<TaskScope>,
    links: Mutex<BTreeMap<u64, LinkEntry>>,
}

struct LinkEntry {
    address: String,
    link: Arc<PeerLink>,
    /// Notified when the link is given up.
    retired: Arc<Notify>,
}

impl PeerLinks {
    /// There are no links yet.
    pub fn new(
        identity: HandshakeIdentity,
        security: PeerSecurity,
        events: mpsc::UnboundedSender<LinkEvent>,
        identities: Arc<PeerIdentities>,
        tasks: Arc<TaskScope>,
    ) -> Arc<PeerLinks> {
        let links = Mutex::default();
        Arc::new(PeerLinks { identity, security, events, identities, tasks, links })
    }

    /// The link to a member.
    pub fn get(&self, node: u64) -> Option<Arc<PeerLink>> {
        self.links.lock().get(&node).map(|entry| entry.link.clone())
    }

    /// The nodes other than `node` that this one has a link to.
    pub fn peers_except(&self, node: u64) -> Vec<u64> {
        self.links.lock().keys().copied().filter(|other| *other != node).collect()
    }

    /// The link to a node at that address, made if there is none. None for this node itself, and
    /// for an address that may not be used.
    pub fn get_or_connect(&self, node: u64, address: &str) -> Option<Arc<PeerLink>> {
        if node == self.identity.node {
            return None;
        }
        let mut links = self.links.lock();
        if let Some(entry) = links.get(&node)
            && entry.address == address
        {
            return Some(entry.link.clone());
        }
        let link = match parse_peer_address(address, &self.security) {
            Ok(address) => self.new_link(node, address),
            Err(error) => {
                tracing::error!(node, %error, "cannot connect to a member of the cluster");
                return None;
            }
        };
        let entry = LinkEntry {
            address: address.to_owned(),
            link: link.clone(),
            retired: Arc::new(Notify::new()),
        };
        let running = link.clone();
        let retired = entry.retired.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = retired.notified() => running.retire(),
                () = running.clone().run() => {}
            }
        });
        if let Some(old) = links.insert(node, entry) {
            old.retired.notify_one();
        }
        Some(link)
    }

    /// Keeps links to these members, and to no other node.
    pub fn update_members(&self, members: &[MemberInfo]) {
        for member in members {
            self.get_or_connect(member.node.0, &member.address);
        }
        let is_member = |node: u64| members.iter().any(|member| member.node.0 == node);
        self.links.lock().retain(|node, entry| {
            let stays = is_member(*node);
            if !stays {
                entry.retired.notify_one();
            }
            stays
        });
    }

    /// Returns what a node reports about itself. It need not be a member.
    ///
    /// # Errors
    /// The node does not reply, is of another cluster, or is another node. The text is for administrators.
    pub async fn probe(&self, node: u64, address: &str) -> Result<pb::Welcome, ConnectError> {
        let parsed = parse_peer_address(address, &self.security).map_err(ConnectError::new)?;
        // A member's link knows the addresses of its name even while the name servers fail.
        let existing = self
            .links
            .lock()
            .get(&node)
            .filter(|entry| entry.address == address)
            .map(|entry| entry.link.clone());
        existing.unwrap_or_else(|| self.new_link(node, parsed)).probe().await
    }

    /// The members that do not reply to this node now, and why, for administrators.
    pub async fn unreachable_members(&self, members: &[MemberInfo]) -> Vec<(MemberInfo, String)> {
        let others = members.iter().filter(|member| member.node.0 != self.identity.node);
        let probes = others.map(async |member| {
            let probe = timeout(PROBE_TIMEOUT, self.probe(member.node.0, &member.address)).await;
            let error =
                probe.unwrap_or_else(|_| Err(ConnectError::new("no answer in time"))).err()?;
            Some((member.clone(), error.message))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// The newest version of the state machine that a member supports. None if it does not reply now.
    pub async fn machine_version_of(&self, member: &MemberInfo) -> Option<u32> {
        if let Some(version) = self.get(member.node.0).and_then(|link| link.machine_version()) {
            return Some(version);
        }
        let probe = timeout(PROBE_TIMEOUT, self.probe(member.node.0, &member.address)).await;
        Some(probe.ok()?.ok()?.machine_version.max(version::FIRST))
    }

    fn new_link(&self, node: u64, address: PeerAddress) -> Arc<PeerLink> {
        let dialer = PeerDialer::new(node, address, self.security.clone());
        let events = self.events.clone();
        let identities = self.identities.clone();
        PeerLink::new(self.identity.clone(), node, dialer, events, identities)
    }
}

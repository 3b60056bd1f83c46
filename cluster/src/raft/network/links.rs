//! The links to all other members. A member gets a link when the log names it, and another one if its address changes.
//! A removed member loses its link.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use super::{Dialer, HandshakeIdentity, LinkEvent, PeerLink, PeerSecurity, pb, peer_socket};
use crate::members::Member;
use crate::raft::membership::folder_identity::FolderIdentities;
use crate::raft::shutdown::Shutdown;

/// How long a member may take to reply to a probe.
const PROBE_LIMIT: Duration = Duration::from_millis(700);

/// This node's links.
pub struct Links {
    speaker: HandshakeIdentity,
    security: PeerSecurity,
    events: mpsc::UnboundedSender<LinkEvent>,
    known: Arc<FolderIdentities>,
    closing: Arc<Shutdown>,
    links: Mutex<BTreeMap<u64, Kept>>,
}

struct Kept {
    address: String,
    link: Arc<PeerLink>,
    /// Notified when the link is given up.
    retired: Arc<Notify>,
}

impl Links {
    /// There are no links yet.
    pub fn new(
        speaker: HandshakeIdentity,
        security: PeerSecurity,
        events: mpsc::UnboundedSender<LinkEvent>,
        known: Arc<FolderIdentities>,
        closing: Arc<Shutdown>,
    ) -> Arc<Links> {
        let links = Mutex::default();
        Arc::new(Links { speaker, security, events, known, closing, links })
    }

    /// The link to a member.
    pub fn get(&self, node: u64) -> Option<Arc<PeerLink>> {
        self.links.lock().get(&node).map(|kept| kept.link.clone())
    }

    /// The nodes other than `node` that this one has a link to.
    pub fn others(&self, node: u64) -> Vec<u64> {
        self.links.lock().keys().copied().filter(|other| *other != node).collect()
    }

    /// The link to a node at that address, made if there is none. None for this node itself, and
    /// for an address that may not be used.
    pub fn ensure(&self, node: u64, address: &str) -> Option<Arc<PeerLink>> {
        if node == self.speaker.node {
            return None;
        }
        let mut links = self.links.lock();
        if let Some(kept) = links.get(&node)
            && kept.address == address
        {
            return Some(kept.link.clone());
        }
        if let Err(error) = peer_socket(address, &self.security) {
            tracing::error!(node, %error, "cannot connect to a member of the cluster");
            return None;
        }
        let link = self.link(node, address);
        let kept = Kept {
            address: address.to_owned(),
            link: link.clone(),
            retired: Arc::new(Notify::new()),
        };
        let running = link.clone();
        let retired = kept.retired.clone();
        self.closing.spawn(async move {
            tokio::select! {
                biased;
                () = retired.notified() => running.retire(),
                () = running.clone().run() => {}
            }
        });
        if let Some(old) = links.insert(node, kept) {
            old.retired.notify_one();
        }
        Some(link)
    }

    /// Keeps links to these members, and to no other node.
    pub fn follow(&self, members: &[Member]) {
        for member in members {
            self.ensure(member.node.0, &member.address);
        }
        let is_member = |node: u64| members.iter().any(|member| member.node.0 == node);
        self.links.lock().retain(|node, kept| {
            let stays = is_member(*node);
            if !stays {
                kept.retired.notify_one();
            }
            stays
        });
    }

    /// Returns what a node that is not a member reports about itself.
    ///
    /// # Errors
    /// The node does not reply, is of another cluster, or is another node. The text is for administrators.
    pub async fn probe(&self, node: u64, address: &str) -> Result<pb::Welcome, String> {
        peer_socket(address, &self.security).map_err(|error| error.to_string())?;
        self.link(node, address).probe().await
    }

    /// The members that do not reply to this node now, and why, for administrators.
    pub async fn unreached(&self, members: &[Member]) -> Vec<(Member, String)> {
        let others = members.iter().filter(|member| member.node.0 != self.speaker.node);
        let probes = others.map(async |member| {
            let probe = timeout(PROBE_LIMIT, self.probe(member.node.0, &member.address)).await;
            let why = probe.unwrap_or_else(|_| Err("no answer in time".to_owned())).err()?;
            Some((member.clone(), why))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    fn link(&self, node: u64, address: &str) -> Arc<PeerLink> {
        let dialer = Dialer::new(node, address.to_owned(), self.security.clone());
        let events = self.events.clone();
        let known = self.known.clone();
        PeerLink::new(self.speaker.clone(), node, dialer, events, known)
    }
}

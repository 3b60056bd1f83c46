//! What the log concludes about the copies of a moving volume, and about the generation of its data.
//!
//! Invariant: a copy that lacks an acknowledged write is not [`CopyStatus::Current`], as far as any host has noticed. It also
//! lacks the generation, unless a new one is due.

use holdfast_proto::types::NodeId;

use crate::command::{DeviceReport, GenerationChange, NodeIncarnation, ProgressMark};
use crate::outcome::CommandRefusal;
use crate::sometimes;
use crate::state::{CopyStatus, MovingVolume, VolumeHost};

impl MovingVolume {
    pub(super) fn host_mut(&mut self, node: NodeId) -> Option<&mut VolumeHost> {
        self.hosts.iter_mut().find(|host| host.incarnation.node == node)
    }

    /// Stores a report, and returns the host's record from before it. A new process gets another try at mounting.
    pub(crate) fn store_report(
        &mut self,
        incarnation: NodeIncarnation,
        report: &DeviceReport,
    ) -> Option<VolumeHost> {
        let report = report.clone();
        match self.hosts.binary_search_by_key(&incarnation.node, |host| host.incarnation.node) {
            Ok(at) => {
                let earlier = self.hosts[at].clone();
                let failure =
                    earlier.failure.clone().filter(|_| earlier.incarnation == incarnation);
                self.hosts[at] = VolumeHost { incarnation, report, failure, ..earlier };
                Some(earlier)
            }
            Err(at) => {
                let copy = CopyStatus::Current;
                let host = VolumeHost { incarnation, report, copy, failure: None, progress: None };
                self.hosts.insert(at, host);
                None
            }
        }
    }

    /// Draws the conclusions from the report that a host has just replaced `earlier` with.
    pub(super) fn review_copy(&mut self, node: NodeId, earlier: Option<&VolumeHost>) {
        let Some(host) = self.host(node).filter(|host| host.report.is_replicated) else { return };
        let Some(earlier) = earlier else { return self.set_copy(node, CopyStatus::Unverified) };
        let is_same_process = earlier.incarnation == host.incarnation;
        match (host.copy, host.report.is_behind) {
            (CopyStatus::Current | CopyStatus::Unverified, true) => {
                // A device goes on without asking the log when one of its disks fails, so writes may have been acknowledged
                // that only the peer has. Its server may have been lost before it could say so.
                let was_in_use = self.server().is_some()
                    || is_same_process && earlier.report.is_confirmed_by_peer;
                let has_better_copy = self.current_copies().any(|other| other != node);
                if was_in_use && has_better_copy {
                    self.set_copy(node, CopyStatus::Outdated);
                    self.require_new_generation();
                } else {
                    // The disk may have been replaced, and then be filled from a stale copy.
                    self.set_copy(node, CopyStatus::Unverified);
                    // A server without its disk goes on through a peer that has just caught up.
                    if self.server() == Some(node) {
                        self.require_new_generation();
                    }
                }
            }
            // The copy has probably caught up, and its source may be lost before it reports that.
            (CopyStatus::Outdated, false)
                if earlier.report.is_behind
                    && host.report.obstacle.is_none()
                    && !self.is_generation_due =>
            {
                self.set_copy(node, CopyStatus::Unverified);
            }
            _ => {}
        }
    }

    /// The disk of a host without an earlier record may be a snapshot of any age, with a wrong record of its changes.
    pub(super) fn review_new_host(&mut self, node: NodeId) {
        // Founders, and the hosts of a recovered cluster, have to connect so that the device compares their copies.
        let is_founder = self.generation.is_none() && !self.has_current_data();
        // A rejected copy connects only to a server, and there is none until the device has compared both copies.
        let is_awaited = self.is_newer_copy_unknown;
        let progress = self.progress;
        let Some(host) = self.host_mut(node).filter(|host| host.report.is_replicated) else {
            return;
        };
        // A copy that is connected already has stayed so while the host's node was replaced.
        if host.report.is_confirmed_by_peer || is_awaited {
            host.progress = progress;
        } else if !is_founder {
            (host.copy, host.progress) = (CopyStatus::Rejected, progress);
        }
    }

    /// Reports of failed disks arrive in any order. So the last current copy may have failed first, and its peer may have
    /// gone on within the same generation. `earlier` is the record that a report has just replaced.
    pub(super) fn review_order_of_failures(
        &mut self,
        earlier: &VolumeHost,
        was_generation_due: bool,
    ) {
        let node = earlier.incarnation.node;
        let has_failed =
            earlier.copy == CopyStatus::Current && self.copy_status(node) == CopyStatus::Unverified;
        // A connected peer may have caught up without a report.
        let had_peer = earlier.report.is_confirmed_by_peer;
        let may_be_newer = |peer: &VolumeHost| {
            let may_have_generation = was_generation_due || peer.copy == CopyStatus::Unverified;
            had_peer || may_have_generation && peer.progress == self.progress
        };
        let mut peers = self.hosts.iter().filter(|host| host.incarnation.node != node);
        // A rejected copy has not been in use, and does not connect without a server.
        let may_peer_be_newer = peers.any(may_be_newer) && !self.has_rejected_copy();
        if has_failed && may_peer_be_newer && self.current_copies().next().is_none() {
            self.is_newer_copy_unknown = true;
            self.copy_revision += 1;
            self.hosts.iter_mut().for_each(|host| host.report.is_confirmed_by_peer = false);
        }
    }

    /// The owner may write without its peer from now on. A grantee that fails before it serves has acknowledged nothing, so
    /// the other copies stay current until then.
    pub(super) fn record_owner_alone(&mut self, owner: NodeId, has_served: bool) {
        self.is_owner_alone = true;
        self.copy_revision += 1;
        if has_served {
            self.outdate_peers_of(owner);
            self.require_new_generation();
        }
    }

    /// The server has lost its own disk, and has gone on through its peer's. A peer that has only just caught up does not
    /// become current by that: its own report, and then its mount, have to show it.
    pub(super) fn record_server_on_peer(&mut self, server: NodeId) {
        for host in &mut self.hosts {
            host.copy = match host.copy {
                _ if host.incarnation.node == server => CopyStatus::Outdated,
                CopyStatus::Outdated => CopyStatus::Unverified,
                status => status,
            };
        }
        self.is_newer_copy_unknown = false;
        self.require_new_generation();
    }

    /// The node has found the log's generation on its copy, and acknowledges writes from now on.
    pub(super) fn record_server(&mut self, server: NodeId) {
        self.last_server = Some(server);
        self.set_copy(server, CopyStatus::Current);
        if self.is_owner_alone {
            self.outdate_peers_of(server);
        }
    }

    pub(super) fn advance_generation(
        &mut self,
        change: GenerationChange,
    ) -> Result<(), CommandRefusal> {
        if change.previous != self.generation {
            return Err(CommandRefusal::NotFound);
        }
        self.generation = change.next;
        // A copy that has fallen behind since the owner read the revision may have received the new generation first.
        self.is_generation_due = change.copy_revision != self.copy_revision;
        sometimes!("copy_falls_behind_while_a_generation_is_written", self.is_generation_due);
        self.is_newer_copy_unknown &= self.is_generation_due;
        Ok(())
    }

    pub(super) fn record_progress(&mut self, mark: ProgressMark) {
        self.progress = Some(mark);
        let current = self.hosts.iter_mut().filter(|host| host.copy == CopyStatus::Current);
        current.for_each(|host| host.progress = Some(mark));
    }

    /// A host has seen that the device calls both copies equal, and one of them is current.
    pub(super) fn record_copies_equal(&mut self) {
        // The device's word counts for a rejected copy only after that was apart from its peer, and so was overwritten.
        let was_apart = std::mem::take(&mut self.is_owner_alone);
        for host in &mut self.hosts {
            match host.copy {
                CopyStatus::Rejected if !was_apart => continue,
                CopyStatus::Rejected => host.failure = None,
                CopyStatus::Current | CopyStatus::Unverified | CopyStatus::Outdated => {}
            }
            (host.copy, host.progress) = (CopyStatus::Current, self.progress);
        }
    }

    /// The file system is to blame only if no other host with a current copy is left to try it.
    pub(super) fn record_mount_failure(&mut self, node: NodeId, reason: &str) {
        let is_untried = |other: NodeId| {
            other != node && self.host(other).is_some_and(|host| host.failure.is_none())
        };
        let has_untried_host = self.current_copies().any(is_untried);
        if has_untried_host && let Some(host) = self.host_mut(node) {
            host.failure = Some(reason.to_owned());
            return;
        }
        self.failure = Some(reason.to_owned());
        let hosts = self.hosts.iter_mut().filter(|host| host.copy != CopyStatus::Rejected);
        hosts.for_each(|host| host.failure = None);
    }

    pub(super) fn reject_copy(&mut self, node: NodeId, failure: Option<&str>) {
        sometimes!("copy_of_another_generation_is_rejected");
        self.copy_revision += 1;
        if let Some(host) = self.host_mut(node) {
            host.copy = CopyStatus::Rejected;
            host.failure = failure.map(str::to_owned);
        }
    }

    /// The device knows what the copy lacks again, so an interrupted resynchronization need not begin anew.
    pub(super) fn record_invalidation(&mut self, node: NodeId) {
        if let Some(host) = self.host_mut(node).filter(|host| host.copy == CopyStatus::Rejected) {
            (host.copy, host.failure) = (CopyStatus::Outdated, None);
        }
    }

    /// An administrator has declared the node's data the volume's, whatever generation and mark it has.
    pub(super) fn accept_copy(&mut self, node: NodeId) {
        (self.generation, self.progress, self.is_newer_copy_unknown) = (None, None, false);
        self.host_mut(node).into_iter().for_each(|host| host.progress = None);
        if self.is_replicated() {
            self.set_copy(node, CopyStatus::Current);
            self.outdate_peers_of(node);
            self.copy_revision += 1;
        }
    }

    /// The marks stay: entries that the log has lost could only have raised them.
    pub(super) fn distrust_copies(&mut self) {
        self.generation = None;
        self.copy_revision += 1;
        for host in self.hosts.iter_mut().filter(|host| host.report.is_replicated) {
            host.report.is_confirmed_by_peer = false;
            host.copy = CopyStatus::Unverified;
        }
    }

    fn outdate_peers_of(&mut self, node: NodeId) {
        let peers = self.hosts.iter_mut().filter(|host| host.incarnation.node != node);
        for peer in peers.filter(|peer| peer.copy != CopyStatus::Rejected) {
            peer.copy = CopyStatus::Outdated;
        }
    }

    fn require_new_generation(&mut self) {
        self.copy_revision += 1;
        self.is_generation_due = true;
    }

    fn set_copy(&mut self, node: NodeId, status: CopyStatus) {
        if let Some(host) = self.host_mut(node) {
            host.copy = status;
        }
    }
}

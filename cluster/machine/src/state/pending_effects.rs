//! Derives from the state what nodes still have to do, for nodes that missed effects.

use holdfast_proto::types::{LeaseState, OpenId};

use super::*;
use crate::command::LeaseName;
use crate::outcome::BrokenLease;

impl ClusterState {
    /// The incarnation that notifies a lease's client of a break: one that serves a session of the client, if possible
    /// one with an open of the lease. For an oplock, the incarnation that serves its open. None while the client is
    /// disconnected.
    pub fn break_notifier(&self, id: LeaseId) -> Option<NodeIncarnation> {
        let (file, _) = self.lease(id)?;
        let owner = self
            .file(file)?
            .lease_opens(id)
            .filter_map(Open::bound_to)
            .filter(|(incarnation, _)| !self.has_ended(*incarnation))
            .map(|(incarnation, session)| (session, incarnation))
            .min();
        let client = || self.unfenced_client_sessions(id.client_guid, file.volume).next();
        owner
            .or_else(|| client().filter(|_| !id.key.is_oplock()))
            .map(|(_, incarnation)| incarnation)
    }

    /// True if a node can notify the lease's client of a break.
    pub fn is_lease_reachable(&self, id: LeaseId) -> bool {
        match id.key {
            LeaseName::Oplock(open) => self.open(open).is_some_and(|open| !open.is_disconnected()),
            LeaseName::Key(_) => self.lease_client_sessions(id).next().is_some(),
        }
    }

    /// True if `incarnation` can notify the lease's client of a break.
    pub fn can_send_break(&self, id: LeaseId, incarnation: NodeIncarnation) -> bool {
        match id.key {
            LeaseName::Oplock(_) => self.break_notifier(id) == Some(incarnation),
            LeaseName::Key(_) => {
                self.lease_client_sessions(id).any(|(_, server)| server == incarnation)
            }
        }
    }

    fn lease_client_sessions(
        &self,
        id: LeaseId,
    ) -> impl Iterator<Item = (SessionId, NodeIncarnation)> {
        let file = self.lease(id).map(|(file, _)| file);
        file.into_iter()
            .flat_map(move |file| self.unfenced_client_sessions(id.client_guid, file.volume))
    }

    /// The lease and the incarnation that must notify its client, if a notification may not have arrived yet.
    pub(crate) fn broken_lease(&self, id: LeaseId) -> Option<BrokenLease> {
        let (_, lease) = self.lease(id)?;
        let notification = lease.pending_notification()?;
        Some(BrokenLease {
            client_guid: id.client_guid,
            key: id.key,
            epoch: notification.epoch,
            notifier: self.break_notifier(id),
        })
    }

    /// Leases that lose READ because the holder of `own` changes the content, and whose clients may not have been
    /// notified yet.
    pub(crate) fn pending_read_breaks(
        &self,
        file: FileKey,
        own: Option<LeaseId>,
    ) -> Vec<BrokenLease> {
        let Some(state) = self.file(file) else { return Vec::new() };
        state
            .leases()
            .filter(|(id, lease)| {
                id.is_broken_by_write(lease, own)
                    && lease.pending_notification().is_some_and(|notification| {
                        notification.current.contains(LeaseState::READ)
                            && !notification.new.contains(LeaseState::READ)
                    })
            })
            .filter_map(|(id, _)| self.broken_lease(id))
            .collect()
    }

    /// Leases whose clients must have been notified before a change of the content through `open` is answered.
    pub fn pending_break_notifications(&self, file: FileKey, open: OpenId) -> Vec<BrokenLease> {
        self.pending_read_breaks(file, self.open(open).and_then(Open::lease_id))
    }

    /// Leases on a file that is to be deleted or moved, whose break notification may not have been sent yet.
    pub fn unsent_handle_breaks(&self, file: FileKey) -> Vec<BrokenLease> {
        let Some(state) = self.file(file) else { return Vec::new() };
        let is_unsent =
            |lease: &Lease| lease.breaking.is_some_and(|breaking| breaking.timer.is_none());
        let leases = state.leases().filter(|(_, lease)| is_unsent(lease));
        leases.filter_map(|(id, _)| self.broken_lease(id)).collect()
    }

    /// Leases whose clients may not have been notified yet that a directory's listing has changed. If a running break
    /// leaves READ, the next notification takes it.
    pub fn pending_listing_breaks(&self, dir: FileKey) -> Vec<BrokenLease> {
        let mut pending = self.pending_read_breaks(dir, None);
        for (id, lease) in self.file(dir).into_iter().flat_map(|dir| dir.leases()) {
            let next_break_takes_read = lease.breaking.is_some_and(|breaking| {
                let reads = |state: LeaseState| state.contains(LeaseState::READ);
                reads(breaking.target()) && !reads(breaking.final_target())
            });
            let broken = self.broken_lease(id).filter(|_| next_break_takes_read);
            pending.extend(
                broken.map(|lease| BrokenLease { epoch: lease.epoch.wrapping_add(1), ..lease }),
            );
        }
        pending
    }

    /// True if a client caches the listing of the directory of `open`, and a change through `open` breaks its lease.
    pub fn is_listing_cached(&self, open: OpenId) -> bool {
        let Some(file) = self.file_of_open(open).and_then(|file| self.file(file)) else {
            return false;
        };
        let Some(open) = file.open(open) else { return false };
        let exempt_lease = file.parent_lease(open);
        let Some(dir) = self.file(open.location.listing_directory()) else { return false };
        let caches = |lease: &Lease| lease.state.contains(LeaseState::READ);
        dir.leases().any(|(id, lease)| Some(id) != exempt_lease && caches(lease))
    }

    /// The effects that an incarnation still has to carry out. Read by a node that missed some, or that installed a
    /// snapshot in place of entries. Carrying an effect out twice does no harm.
    pub fn pending_effects(&self, incarnation: NodeIncarnation) -> Vec<Effect> {
        let mut effects = Vec::new();
        for id in &self.indexes.pending_notifications {
            let Some((_, lease)) = self.lease(*id) else { continue };
            let sent = lease.breaking.is_some_and(|breaking| breaking.timer.is_some());
            if let Some(notification) = lease.pending_notification()
                && !sent
                && self.break_notifier(*id) == Some(incarnation)
            {
                effects.push(Effect::SendBreak { to: incarnation, notification: *notification });
            }
        }
        for (id, intent) in &self.intents {
            if intent.orphaned && intent.owner == incarnation {
                effects.push(Effect::ResolveIntent { to: incarnation.node, intent: *id });
            }
        }
        for record in self.duties.values() {
            if record.owner == incarnation {
                effects.push(Effect::RunDuty { to: incarnation.node, duty: record.duty.clone() });
            }
        }
        for (node, record) in &self.nodes {
            match record.status {
                NodeStatus::Suspected { fencer } if fencer == incarnation.node => {
                    effects.push(Effect::Fence {
                        fencer,
                        incarnation: record.node_incarnation(*node),
                    });
                }
                NodeStatus::Live | NodeStatus::Suspected { .. } | NodeStatus::Ended(_) => {}
            }
        }
        effects
    }
}

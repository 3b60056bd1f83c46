//! Reclaims an open for its client ([MS-SMB2] 3.3.5.9.7, 3.3.5.9.12), on whichever node the client is now.

use holdfast_proto::types::{CreateAction, FoldedName, LeaseState, OpenId};

use super::new_open::GrantKind;
use crate::apply::*;
use crate::command::{LeaseRequest, OpenDurability, OpenRef};
use crate::legacy::LegacyRule;
use crate::outcome::{GrantBarrier, OpenGrant};
use crate::state::{ClusterState, GuidUse, NodeStatus, Open};

impl StateTransition<'_> {
    pub(in crate::apply) fn reconnect_open(
        &mut self,
        submit_id: SubmitId,
        command: &Command,
    ) -> CommandDecision {
        self.reconnect(submit_id, command).unwrap_or_else(CommandDecision::from)
    }

    fn reconnect(
        &mut self,
        submit_id: SubmitId,
        command: &Command,
    ) -> Result<CommandDecision, CommandRefusal> {
        let Command::ReconnectOpen { session, client_guid, channel_sequence, .. } = command else {
            return Err(CommandRefusal::InvalidParameter);
        };
        let session_record = self.state.session(*session).ok_or(CommandRefusal::NoSession)?;
        if session_record.incarnation != submitter_of(submit_id)
            || session_record.client_guid != *client_guid
        {
            return Err(CommandRefusal::NoSession);
        }
        let id =
            self.state.find_for_reconnect(command).ok_or(CommandRefusal::ObjectNameNotFound)?;
        let open = self.state.open(id).ok_or(CommandRefusal::ObjectNameNotFound)?;
        if let Some(wait_target) = self.state.reattachment_blocker(id) {
            return Ok(CommandDecision::Wait(wait_target));
        }
        self.state.check_reconnect(open, command)?;
        match open.bound_to() {
            // An earlier attempt of the request got the open, and its response was lost.
            Some((_, bound)) if bound == *session => sometimes!("reclaim_sent_again"),
            Some((owner, session)) => {
                sometimes!("reclaim_asks_who_serves_the_open");
                let status = self.state.node(owner.node).map(|record| &record.status);
                let suspected = matches!(status, Some(NodeStatus::Suspected { .. }));
                sometimes!("reclaim_during_a_fence", suspected);
                let open = open.open_ref();
                return Ok(CommandDecision::Now(Outcome::OwnedBy { open, owner, session }));
            }
            // A rename has moved the open into a delegation while the request waited. Only a new submit recalls that.
            None if self.is_in_foreign_delegation(submit_id, open) => {
                return Err(CommandRefusal::PlaceChanged);
            }
            None => self.reattach(id, *session, *client_guid, *channel_sequence),
        }
        let mut grant = self.build_grant(id, GrantKind::Reattached);
        grant.action = CreateAction::Opened;
        Ok(CommandDecision::Now(Outcome::Granted(Box::new(grant))))
    }

    fn is_in_foreign_delegation(&self, submit_id: SubmitId, open: &Open) -> bool {
        let holder = self.state.delegation_holder_at(&open.location);
        !self.state.has_legacy_rule(LegacyRule::PartialValidation)
            && holder.is_some_and(|holder| holder != submitter_of(submit_id))
    }
}

impl ClusterState {
    /// The grant for a valid reconnect of an open that a takeover has bound to the same session. That needs no log entry.
    pub fn provisional_grant(&self, command: &Command) -> Option<OpenGrant> {
        let Command::ReconnectOpen { open, session, channel_sequence, .. } = command else {
            return None;
        };
        let file = self.file_of_open(*open)?;
        let is_own = self.takeover_of(file)? == *session;
        let is_valid = self.check_reconnect(self.open(*open)?, command).is_ok();
        if !is_own || !is_valid {
            return None;
        }
        let grant =
            self.describe_grant(file, *open, GrantKind::Reattached, GrantBarrier::default());
        Some(OpenGrant {
            action: CreateAction::Opened,
            channel_sequence: *channel_sequence,
            ..grant
        })
    }

    /// A transient open with the file, access and position of a recorded one, through which that one can be queried.
    pub fn transient_view_of(&self, id: OpenId, number: u64) -> Option<OpenGrant> {
        let file = self.file_of_open(id)?;
        Some(OpenGrant {
            open: OpenRef::transient(number),
            durability: OpenDurability::None,
            create_guid: None,
            lease: None,
            oplock: 0,
            ..self.describe_grant(file, id, GrantKind::Reattached, GrantBarrier::default())
        })
    }

    /// What must end before the open can be reattached.
    pub(super) fn reattachment_blocker(&self, open: OpenId) -> Option<WaitTarget> {
        let file = self.file_of_open(open)?;
        let is_provisional = self.takeover_of(file).is_some();
        let is_unsynced = self.page_cache_of(open).is_some();
        self.legacy_wait(|steps| steps.for_reattachment(open))
            .or_else(|| (is_provisional || is_unsynced).then_some(WaitTarget::File(file)))
    }

    /// Finds the open by FileId.Persistent, and a persistent open by its CreateGuid, too.
    pub(crate) fn find_for_reconnect(&self, command: &Command) -> Option<OpenId> {
        let Command::ReconnectOpen { open, create_guid, persistent, share, .. } = command else {
            return None;
        };
        if self.open(*open).is_some() {
            return Some(*open);
        }
        let available =
            self.share(*share).is_some_and(|share| share.settings.continuously_available);
        if !persistent || !available {
            return None;
        }
        self.create_guid_uses((*create_guid)?).find_map(|(_, guid_use)| match guid_use {
            GuidUse::Open(id) if self.open(id).is_some_and(Open::is_persistent) => Some(id),
            GuidUse::Open(_) | GuidUse::Intent(_) | GuidUse::Wait(_) => None,
        })
    }

    /// The refusals of 3.3.5.9.7 and 3.3.5.9.12, in the order that Windows keeps. An open that is still served is not
    /// refused here: the submitter requests it from its owner.
    pub(crate) fn check_reconnect(
        &self,
        open: &Open,
        command: &Command,
    ) -> Result<(), CommandRefusal> {
        let Command::ReconnectOpen {
            open: named,
            client_guid,
            owner,
            share,
            create_guid,
            persistent,
            lease,
            path,
            ..
        } = command
        else {
            return Err(CommandRefusal::InvalidParameter);
        };
        // Through another share, the client could avoid the permissions and the encryption of the open's share.
        let foreign_lease = open.lease_key.is_some() && open.client_guid != *client_guid;
        // An open without a CreateGuid has one of zeros.
        let own_guid = open.create_guid.unwrap_or_default();
        let other_create = create_guid.is_some_and(|guid| guid != own_guid);
        if other_create || open.share != *share || foreign_lease {
            sometimes!("reclaim_of_what_is_another_clients", foreign_lease);
            return Err(CommandRefusal::ObjectNameNotFound);
        }
        let must_be_exact = self.has_legacy_rule(LegacyRule::ExactReconnect);
        match (open.is_persistent(), persistent) {
            (true, false) if create_guid.is_some() => {
                return Err(CommandRefusal::ObjectNameNotFound);
            }
            // Linux sets the flag for every open of a mount with persistent handles, whatever it was granted.
            (false, true) if must_be_exact => return Err(CommandRefusal::InvalidParameter),
            _ => {}
        }
        // Of an open that is found by its CreateGuid, 3.3.5.9.12 compares neither the name nor whether it has a lease.
        if open.id == *named || must_be_exact {
            self.check_reconnect_lease(open, lease.as_ref())?;
            self.check_reconnect_name(open, path)?;
        } else if open.lease_key.zip(*lease).is_some_and(|(key, request)| key != request.key) {
            return Err(CommandRefusal::ObjectNameNotFound);
        }
        if *open.owner != *owner {
            sometimes!("reclaim_by_another_user");
            return Err(CommandRefusal::AccessDenied);
        }
        Ok(())
    }

    /// The request must name the open's lease. Without HANDLE or a batch oplock, a durable open is lost; a resilient or
    /// persistent one is not.
    fn check_reconnect_lease(
        &self,
        open: &Open,
        request: Option<&LeaseRequest>,
    ) -> Result<(), CommandRefusal> {
        let held = open.lease_id().and_then(|id| self.lease(id)).map(|(_, lease)| lease);
        let version = held.filter(|_| open.lease_key.is_some()).map(|lease| lease.version);
        let has_other_version = version != request.map(|request| request.version)
            && self.has_legacy_rule(LegacyRule::ExactReconnect);
        if open.lease_key != request.map(|request| request.key) || has_other_version {
            return Err(CommandRefusal::ObjectNameNotFound);
        }
        match open.durability {
            OpenDurability::Persistent { .. } | OpenDurability::Resilient { .. } => Ok(()),
            OpenDurability::Durable { .. }
                if held.is_some_and(|lease| lease.state.contains(LeaseState::HANDLE)) =>
            {
                Ok(())
            }
            OpenDurability::Durable { .. } | OpenDurability::None => {
                Err(CommandRefusal::ObjectNameNotFound)
            }
        }
    }

    /// Checks the name in the request. Only an open with a lease must be reclaimed by its name.
    fn check_reconnect_name(&self, open: &Open, path: &str) -> Result<(), CommandRefusal> {
        let lease = open.lease_id().filter(|_| open.lease_key.is_some());
        let held = lease.and_then(|id| self.lease(id)).map(|(_, lease)| lease);
        // The client uses the name that it knows: the response to its rename may be lost, or others have renamed the
        // file, maybe several times.
        if open.former_path.is_some() && !self.has_legacy_rule(LegacyRule::ReclaimByLastName) {
            return Ok(());
        }
        let names = [Some(&open.location.path), open.former_path.as_ref()];
        let requested = FoldedName::new(path);
        if held.is_some_and(|lease| !lease.file_delete_on_close)
            && names.into_iter().flatten().all(|name| FoldedName::new(name) != requested)
        {
            return Err(CommandRefusal::InvalidParameter);
        }
        Ok(())
    }
}

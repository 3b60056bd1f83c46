//! A CREATE that is sent again ([MS-SMB2] 3.3.5.9, 3.3.5.9.10): one logical CREATE makes one open at
//! most, through whichever node it comes.

use holdfast_proto::types::{AccessMask, OpenId, OplockLevel};

use super::new_open::GrantKind;
use crate::apply::*;
use crate::command::{OpenDurability, OpenTerms};

use crate::legacy::LegacyRule;
use crate::state::{GuidUse, Open, WaitNumber, limits};

impl StateTransition<'_> {
    /// Looks the CreateGuid up. `None`: the CREATE is a new one.
    pub(in crate::apply) fn check_create_guid(
        &mut self,
        submit_id: SubmitId,
        terms: &OpenTerms,
    ) -> Option<CommandDecision> {
        let guid = terms.create_guid?;
        let uses: Vec<_> = self.state.create_guid_uses(guid).take(limits::GUID_USES).collect();
        if uses.len() == limits::GUID_USES {
            return Some(CommandRefusal::InsufficientResources.into());
        }
        uses.into_iter().find_map(|(client, guid_use)| {
            let own = client == terms.client_guid;
            match guid_use {
                GuidUse::Open(open) => self.decide_for_existing_open(terms, open, own),
                GuidUse::Intent(intent) if own && terms.replay => {
                    sometimes!("create_sent_again_before_its_file_is_made");
                    Some(CommandDecision::Wait(WaitTarget::Intent(intent)))
                }
                // The client may have got its response, and used or closed the open.
                GuidUse::Intent(intent) if own && self.state.intent(intent)?.staged.is_some() => {
                    Some(CommandDecision::Wait(WaitTarget::Intent(intent)))
                }
                GuidUse::Intent(_) if own => Some(CommandRefusal::DuplicateObjectId.into()),
                GuidUse::Wait(number) if own => {
                    self.decide_for_waiting_create(submit_id, terms, number)
                }
                GuidUse::Intent(_) | GuidUse::Wait(_) => None,
            }
        })
    }

    /// The first attempt of the CREATE still waits. A replay on the same session is refused, so that the client retries
    /// later. On a newer session it waits like any other request, because the older session is about to end.
    fn decide_for_waiting_create(
        &self,
        submit_id: SubmitId,
        terms: &OpenTerms,
        number: WaitNumber,
    ) -> Option<CommandDecision> {
        let is_not_later = |own: &WaitNumber| *own <= number;
        if self.state.indexes.waits.get(&submit_id).is_some_and(is_not_later) {
            return None;
        }
        let session = self.state.waits.get(&number)?.terms()?.session;
        match terms.replay {
            false => Some(CommandRefusal::DuplicateObjectId.into()),
            true if session == terms.session => Some(CommandRefusal::FileNotAvailable.into()),
            true => {
                sometimes!("create_sent_again_while_the_first_waits");
                None
            }
        }
    }

    /// The first attempt made an open. Once that was used, the CreateGuid is free again, except that two persistent
    /// opens never have the same one. A client with a new ClientGuid still finds its persistent open.
    fn decide_for_existing_open(
        &mut self,
        terms: &OpenTerms,
        id: OpenId,
        own: bool,
    ) -> Option<CommandDecision> {
        let open = self.state.open(id)?;
        let eligible = own && !open.used;
        let persistent = open.is_persistent() && is_persistent(terms);
        match terms.replay {
            true if eligible || persistent => Some(self.replay(terms, id, eligible)),
            false if eligible || own && persistent => {
                Some(CommandRefusal::DuplicateObjectId.into())
            }
            _ => None,
        }
    }

    /// Grants a replayed CREATE the open that it made, and reattaches that open if necessary.
    fn replay(&mut self, terms: &OpenTerms, id: OpenId, eligible: bool) -> CommandDecision {
        let Some(open) = self.state.open(id) else {
            inconsistency::report("a CreateGuid leads to no open");
            return CommandRefusal::ObjectNameNotFound.into();
        };
        let foreign_lease = open.lease_key.is_some() && open.client_guid != terms.client_guid;
        // An open gets no lease if its key still belongs to a file that is to be deleted.
        let may_have_been_denied_lease = open.lease_key.is_none()
            && open.oplock == OplockLevel::NONE.0
            && !self.state.has_legacy_rule(LegacyRule::ReplayNeedsLease);
        let has_other_lease =
            open.lease_key != terms.lease.map(|lease| lease.key) && !may_have_been_denied_lease;
        if *open.owner != terms.owner || foreign_lease || has_other_lease {
            return CommandRefusal::AccessDenied.into();
        }
        if open.share != terms.share {
            return CommandRefusal::ObjectNameNotFound.into();
        }
        if open.is_persistent() && !is_persistent(terms) {
            return CommandRefusal::InvalidParameter.into();
        }
        if let Some(wait_target) = self.state.reattachment_blocker(id) {
            return CommandDecision::Wait(wait_target);
        }
        match open.bound_to() {
            Some((_, session)) if session == terms.session && eligible => {
                let grant = self.build_grant(id, GrantKind::Reattached);
                CommandDecision::Now(Outcome::Granted(Box::new(grant)))
            }
            Some((_, session)) if session == terms.session => {
                CommandRefusal::FileNotAvailable.into()
            }
            Some((owner, session)) => {
                sometimes!("create_sent_again_finds_its_open_elsewhere");
                CommandDecision::Now(Outcome::OwnedBy { open: open.open_ref(), owner, session })
            }
            None => {
                if open.is_persistent() && parameters_differ(open, terms) {
                    return CommandRefusal::ContextMismatch.into();
                }
                sometimes!("create_sent_again_takes_its_open_back");
                let session = terms.session;
                let client = terms.client_guid;
                self.reattach(id, session, client, terms.channel_sequence);
                let grant = self.build_grant(id, GrantKind::Reattached);
                CommandDecision::Now(Outcome::Granted(Box::new(grant)))
            }
        }
    }
}

fn is_persistent(terms: &OpenTerms) -> bool {
    matches!(terms.durability, OpenDurability::Persistent { .. })
}

/// True if a replay does not have the parameters of the first CREATE, as the client sent them.
fn parameters_differ(open: &Open, terms: &OpenTerms) -> bool {
    open.create_options_raw != terms.create_options_raw
        || open.desired_access_raw != terms.desired_access_raw
        || open.share_access != terms.share_access
}

/// Open.IsReplayEligible of a new open (3.3.5.9.10).
pub(in crate::apply) fn is_replay_eligible(
    terms: &OpenTerms,
    directory: bool,
    durability: OpenDurability,
) -> bool {
    let data_access = AccessMask::READ_DATA
        | AccessMask::EXECUTE
        | AccessMask::WRITE_DATA
        | AccessMask::APPEND_DATA
        | AccessMask::DELETE;
    let persistent = matches!(durability, OpenDurability::Persistent { .. });
    terms.create_guid.is_some()
        && (persistent || !directory && terms.access.intersects(data_access))
}

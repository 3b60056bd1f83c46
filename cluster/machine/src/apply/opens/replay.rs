//! A CREATE that is sent again ([MS-SMB2] 3.3.5.9, 3.3.5.9.10): one logical CREATE makes one open at
//! most, through whichever node it comes.

use holdfast_proto::types::{AccessMask, OpenId};

use crate::apply::*;
use crate::command::{Durability, OpenTerms};
use crate::planted::{self, PlantedBug};
use crate::state::{GuidUse, Open, WaitNumber, limits};

impl Transition<'_> {
    /// Looks the CreateGuid up. `None`: the CREATE is a new one.
    pub(in crate::apply) fn earlier_sending(
        &mut self,
        who: SubmitId,
        terms: &OpenTerms,
    ) -> Option<Decided> {
        let guid = terms.create_guid?;
        if planted::is(PlantedBug::NoCreateGuidDedupe) {
            return None;
        }
        let uses: Vec<_> = self.state.create_guid_uses(guid).take(limits::GUID_USES).collect();
        if uses.len() == limits::GUID_USES {
            return Some(Refusal::InsufficientResources.into());
        }
        uses.into_iter().find_map(|(client, by)| {
            let own = client == terms.client_guid;
            match by {
                GuidUse::Open(open) => self.meet_open(terms, open, own),
                GuidUse::Intent(intent) if own && terms.replay => {
                    sometimes!("create_sent_again_before_its_file_is_made");
                    Some(Decided::Wait(WaitOn::Intent(intent)))
                }
                GuidUse::Intent(_) if own => Some(Refusal::DuplicateObjectId.into()),
                GuidUse::Wait(number) if own => self.meet_waiting(who, terms, number),
                GuidUse::Intent(_) | GuidUse::Wait(_) => None,
            }
        })
    }

    /// The first sending of the CREATE still waits. A replay on the same session is told to try again later. On a newer
    /// session it waits like any other request, because the older session is about to end.
    fn meet_waiting(
        &self,
        who: SubmitId,
        terms: &OpenTerms,
        number: WaitNumber,
    ) -> Option<Decided> {
        let is_later = |own: &WaitNumber| *own <= number;
        if self.state.indexes.waits.get(&who).is_some_and(is_later) {
            return None;
        }
        let session = self.state.waits.get(&number)?.terms()?.session;
        match terms.replay {
            false => Some(Refusal::DuplicateObjectId.into()),
            true if session == terms.session => Some(Refusal::FileNotAvailable.into()),
            true => {
                sometimes!("create_sent_again_while_the_first_waits");
                None
            }
        }
    }

    /// The first sending made an open. Once that was used, the CreateGuid is free again, except that two persistent
    /// opens never have the same one. A client with a new ClientGuid still finds its persistent open.
    fn meet_open(&mut self, terms: &OpenTerms, id: OpenId, own: bool) -> Option<Decided> {
        let open = self.state.open(id)?;
        let eligible = own && !open.used;
        let persistent = open.is_persistent() && is_persistent(terms);
        match terms.replay {
            true if eligible || persistent => Some(self.replay(terms, id, eligible)),
            false if eligible || own && persistent => Some(Refusal::DuplicateObjectId.into()),
            _ => None,
        }
    }

    /// Answers a replayed CREATE with the open that it made, or gives that open back to the client.
    fn replay(&mut self, terms: &OpenTerms, id: OpenId, eligible: bool) -> Decided {
        let Some(open) = self.state.open(id) else { return Refusal::ObjectNameNotFound.into() };
        let foreign_lease = open.lease_key.is_some() && open.client_guid != terms.client_guid;
        if open.owner != terms.owner
            || foreign_lease
            || open.lease_key != terms.lease.map(|lease| lease.key)
        {
            return Refusal::AccessDenied.into();
        }
        if open.share != terms.share {
            return Refusal::ObjectNameNotFound.into();
        }
        if open.is_persistent() && !is_persistent(terms) {
            return Refusal::InvalidParameter.into();
        }
        if let Some(on) = self.being_renamed(id) {
            return Decided::Wait(on);
        }
        match open.bound_to() {
            Some((_, session)) if session == terms.session && eligible => {
                let grant = self.grant(id, true);
                Decided::Now(Outcome::Granted(Box::new(grant)))
            }
            Some((_, session)) if session == terms.session => Refusal::FileNotAvailable.into(),
            Some((owner, session)) if !self.state.is_taken_early(owner) => {
                sometimes!("create_sent_again_finds_its_open_elsewhere");
                Decided::Now(Outcome::OwnedBy { open: open.open_ref(), owner, session })
            }
            Some(_) | None => {
                if open.is_persistent() && differs(open, terms) {
                    return Refusal::ContextMismatch.into();
                }
                sometimes!("create_sent_again_takes_its_open_back");
                let session = terms.session;
                let client = terms.client_guid;
                self.attach(id, session, client, terms.channel_sequence);
                let grant = self.grant(id, true);
                Decided::Now(Outcome::Granted(Box::new(grant)))
            }
        }
    }
}

fn is_persistent(terms: &OpenTerms) -> bool {
    matches!(terms.durability, Durability::Persistent { .. })
}

/// True if a replay does not have the parameters of the first CREATE, as the client sent them.
fn differs(open: &Open, terms: &OpenTerms) -> bool {
    open.create_options_raw != terms.create_options_raw
        || open.desired_access_raw != terms.desired_access_raw
        || open.share_access != terms.share_access
}

/// Open.IsReplayEligible of a new open (3.3.5.9.10).
pub(in crate::apply) fn is_replay_eligible(
    terms: &OpenTerms,
    directory: bool,
    durability: Durability,
) -> bool {
    let touches = AccessMask::READ_DATA
        | AccessMask::EXECUTE
        | AccessMask::WRITE_DATA
        | AccessMask::APPEND_DATA
        | AccessMask::DELETE;
    let persistent = matches!(durability, Durability::Persistent { .. });
    terms.create_guid.is_some() && (persistent || !directory && terms.access.intersects(touches))
}

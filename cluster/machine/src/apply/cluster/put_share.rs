//! Creates a share or changes it. A change keeps its id and its access list.

use holdfast_proto::types::{FoldedName, ShareId};

use crate::apply::*;
use crate::command::ShareSettings;
use crate::state::{ShareRecord, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn put_share(
        &mut self,
        settings: &ShareSettings,
        replace: bool,
    ) -> CommandResult {
        let texts = [&settings.name, &settings.comment, &settings.path];
        if settings.name.is_empty() || texts.iter().any(|text| text.len() > limits::TEXT_BYTES) {
            return Err(CommandRefusal::InvalidParameter);
        }
        settings.check_modes().map_err(|_| CommandRefusal::InvalidParameter)?;
        settings.policy.check().map_err(|_| CommandRefusal::InvalidParameter)?;
        let name = FoldedName::new(&settings.name);
        // A share that has this setting may keep it, but is not continuously available until its volume passes an
        // examination.
        let was_requested_before =
            self.state.shares.get(&name).map(|share| &share.settings).is_some_and(|before| {
                before.continuously_available && before.volume == settings.volume
            });
        if settings.continuously_available
            && !was_requested_before
            && !self.state.is_continuously_available(settings)
        {
            return Err(CommandRefusal::UnfitVolume);
        }
        // Clients of different shares may open the same files. Therefore all shares of a volume have the same `timed`.
        let differs = |(other, share): (&FoldedName, &ShareRecord)| {
            let is_same_volume = share.settings.volume == settings.volume;
            *other != name && is_same_volume && share.settings.timed != settings.timed
        };
        if self.state.shares.iter().any(differs) {
            return Err(CommandRefusal::OtherFencing);
        }
        let before = self.state.shares.get(&name);
        let (access, audit) =
            before.map(|share| (share.access.clone(), share.audit)).unwrap_or_default();
        let id = match before {
            Some(_) if !replace => return Err(CommandRefusal::Exists),
            Some(share) => share.id,
            None if self.state.shares.len() >= limits::SHARES => {
                return Err(CommandRefusal::InsufficientResources);
            }
            None => {
                self.state.counters.share += 1;
                ShareId(self.state.counters.share)
            }
        };
        self.state.indexes.shares.insert(id, name.clone());
        let settings = settings.clone();
        self.state.shares.insert(name, ShareRecord { id, settings, access, audit });
        Ok(Outcome::Done)
    }
}

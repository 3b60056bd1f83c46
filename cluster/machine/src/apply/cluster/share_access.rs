//! Changes who may use a share, and which events on it are audited.

use holdfast_proto::types::{AccessMask, FoldedName, Sid};

use crate::apply::*;
use crate::command::{ShareEntry, ShareSettings};
use crate::state::limits;

/// The longest SID ([MS-DTYP] 2.4.2.2).
pub(super) const SUB_AUTHORITIES_MAX: usize = 15;

fn has_oversized_sid(entry: &ShareEntry) -> bool {
    entry.sid.sub_authorities.len() > SUB_AUTHORITIES_MAX
}

impl StateTransition<'_> {
    pub(in crate::apply) fn change_share_access(
        &mut self,
        share: &str,
        entries: &[ShareEntry],
        removed: &[Sid],
        allow_everyone: bool,
    ) -> CommandResult {
        if entries.iter().any(has_oversized_sid) {
            return Err(CommandRefusal::InvalidParameter);
        }
        let name = FoldedName::new(share);
        let share = self.state.shares.get(&name).ok_or(CommandRefusal::NotFound)?;
        let mut access = if allow_everyone { Vec::new() } else { share.access.clone() };
        // Every user may use a share without entries, so that the first denial leaves the others what they had.
        if access.is_empty() && !entries.is_empty() && entries.iter().all(|entry| entry.denied) {
            access.push(ShareEntry {
                sid: Sid::everyone(),
                access: AccessMask::FILE_ALL,
                denied: false,
            });
        }
        let had_entries = !access.is_empty();
        let is_named = |sid: &Sid| removed.contains(sid) || entries.iter().any(|e| e.sid == *sid);
        access.retain(|entry| !is_named(&entry.sid));
        access.extend(entries.iter().cloned());
        // The sort is stable: entries of a kind stay in the order in which they were added.
        access.sort_by_key(|entry| !entry.denied);
        if access.len() > limits::SHARE_ENTRIES || access.is_empty() && had_entries {
            return Err(CommandRefusal::InvalidParameter);
        }
        if let Some(share) = self.state.shares.get_mut(&name) {
            share.access = access;
        }
        self.record_access_change();
        Ok(Outcome::Done)
    }

    pub(in crate::apply) fn import_share(
        &mut self,
        settings: &ShareSettings,
        entries: &[ShareEntry],
        audit: u32,
        replace: bool,
    ) -> CommandResult {
        if entries.len() > limits::SHARE_ENTRIES || entries.iter().any(has_oversized_sid) {
            return Err(CommandRefusal::InvalidParameter);
        }
        self.put_share(settings, replace)?;
        if let Some(share) = self.state.shares.get_mut(&FoldedName::new(&settings.name)) {
            share.access = entries.to_vec();
            share.audit = audit;
            share.access.sort_by_key(|entry| !entry.denied);
        }
        self.record_access_change();
        Ok(Outcome::Done)
    }

    pub(in crate::apply) fn set_audit(&mut self, share: Option<&str>, kinds: u32) -> CommandResult {
        let audit = match share {
            Some(name) => {
                let share = self.state.shares.get_mut(&FoldedName::new(name));
                &mut share.ok_or(CommandRefusal::NotFound)?.audit
            }
            None => &mut self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?.audit,
        };
        *audit = kinds;
        self.record_access_change();
        Ok(Outcome::Done)
    }

    /// Has nodes evaluate the access of clients that are connected to shares.
    pub(super) fn record_access_change(&mut self) {
        if let Some(cluster) = self.state.cluster_mut() {
            cluster.access_changed = self.index;
        }
    }
}

//! Transient opens: they only read attributes, and the compound that opens them closes them again.
//!
//! A transient open excludes no other one, and its client holds no handle between two requests. No state records it. It
//! counts as opened and closed at the moment at which a current state shows that it has no conflict.
//!
//! An open that outlives its compound would have to delay the deletion of its file, and to prevent renames above it. Only for the
//! root of a share that no other share contains can neither happen, so such an open is transient for as long as it lasts.

use holdfast_proto::types::{AccessMask, CreateAction, CreateOptions, FileKey, FoldedName, OpenId};

use super::{
    ClusterState, ConflictResolution, Contender, DelegationScope, FileState, ShareMode, limits,
};
use crate::command::{
    Command, FileLocation, NodeIncarnation, OpenDurability, OpenRef, OpenTerms, ShareSettings,
};
use crate::outcome::{GrantBarrier, OpenGrant};

/// The most access that a transient open has.
const ACCESS_MAX: AccessMask = AccessMask(
    AccessMask::READ_ATTRIBUTES.0
        | AccessMask::READ_EA.0
        | AccessMask::READ_CONTROL.0
        | AccessMask::SYNCHRONIZE.0,
);

/// An [`Command::OpenFile`] that asks for no more than a transient open gives.
#[derive(Clone, Copy, Debug)]
pub struct TransientOpen<'c> {
    pub terms: &'c OpenTerms,
    pub file: FileKey,
    pub location: &'c FileLocation,
    pub directory: bool,
}

impl<'c> TransientOpen<'c> {
    /// None if the command asks for something that has to be recorded, or opens a stream.
    pub fn from_command(command: &'c Command) -> Option<TransientOpen<'c>> {
        let Command::OpenFile { terms, file, location, directory } = command else { return None };
        let is_transient = ACCESS_MAX.contains(terms.access)
            && !terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
            && terms.durability == OpenDurability::None
            && terms.lease.is_none()
            && terms.oplock == 0
            && terms.app_instance.is_none()
            && !location.is_stream();
        is_transient.then_some(TransientOpen {
            terms,
            file: *file,
            location,
            directory: *directory,
        })
    }

    /// The open as its response describes it. `number` distinguishes the transient opens of one node.
    pub fn grant(self, number: u64) -> OpenGrant {
        let terms = self.terms;
        OpenGrant {
            open: OpenRef::transient(number),
            file: self.file,
            location: self.location.clone(),
            directory: self.directory,
            share: terms.share,
            action: CreateAction::Opened,
            access: terms.access,
            share_access: terms.share_access,
            create_options: terms.create_options,
            durability: OpenDurability::None,
            create_guid: None,
            lease: None,
            oplock: 0,
            channel_sequence: terms.channel_sequence,
            reattached: false,
            barrier: GrantBarrier::default(),
            search: None,
            position: 0,
            mode: 0,
        }
    }
}

impl OpenRef {
    pub(crate) fn transient(number: u64) -> OpenRef {
        OpenRef { open: OpenId(limits::OPEN_ID_END + number), generation: 1 }
    }

    /// True for a [`TransientOpen`]. Its id is higher than all that a state allocates.
    pub fn is_transient(self) -> bool {
        self.open.0 >= limits::OPEN_ID_END
    }
}

impl ClusterState {
    /// True if the command of `open` would be granted at once, and would break no lease. False if it would be refused
    /// or would wait, or if the file may be in the delegated state of another incarnation than `incarnation`.
    pub fn allows_transient(&self, incarnation: NodeIncarnation, open: TransientOpen<'_>) -> bool {
        let TransientOpen { terms, file, location, .. } = open;
        let is_state_visible = match open.directory {
            true => !self.may_be_changed_by_others(incarnation, file, location),
            false => self.delegations_covering(location, Some(file)).all(|dir| {
                self.delegation(dir).is_some_and(|delegation| delegation.holder == incarnation)
            }),
        };
        // Reading the security descriptor breaks oplocks, which another node may have granted under a claim.
        let may_break_oplock = !open.directory
            && terms.access.contains(AccessMask::READ_CONTROL)
            && self.is_shared_with_others(location.parent, incarnation);
        let mode = ShareMode::of_contender(terms.access, terms.share_access, false);
        let contender = Contender {
            lease: None,
            mode,
            overwrites: false,
            is_apple_client: terms.is_apple_client,
        };
        let reachable = |lease| self.is_lease_reachable(lease);
        let is_ending = |incarnation| !self.is_active(incarnation);
        let has_no_conflict = |state: &FileState| {
            !state.is_delete_pending_at(location)
                && state.resolve_open_conflicts(&contender, &reachable, &is_ending)
                    == ConflictResolution::default()
        };
        is_state_visible
            && !may_break_oplock
            && self.share(terms.share).is_some()
            && !self.is_guarded(location, file)
            && self.takeover_of(file).is_none()
            && self.file(file).is_none_or(has_no_conflict)
    }

    /// True if no share has the directory at `location` below its root, so that no client can delete or move it.
    pub fn is_outside_other_shares(&self, location: &FileLocation) -> bool {
        let names = |path: &str| {
            Vec::from_iter(path.split('/').filter(|name| !name.is_empty()).map(FoldedName::new))
        };
        let directory = names(&location.path);
        let contains_directory = |share: &ShareSettings| {
            let root = names(&share.root_of(&location.path));
            directory.len() > root.len() && directory.starts_with(&names(&share.path))
        };
        let shares = self.shares().map(|share| &share.settings);
        let is_nested = !directory.is_empty()
            && shares
                .filter(|share| share.volume == location.parent.volume)
                .any(contains_directory);
        !is_nested
    }

    /// True if another incarnation may be creating or deleting the directory without the log. For that it has to hold both the
    /// directory and its name.
    fn may_be_changed_by_others(
        &self,
        own: NodeIncarnation,
        dir: FileKey,
        location: &FileLocation,
    ) -> bool {
        let Some((_, above)) = self.delegation_at(location) else { return false };
        let holds_directory = above.scope == DelegationScope::Tree
            || self.delegation(dir).is_some_and(|delegation| delegation.holder == above.holder);
        above.holder != own && holds_directory
    }
}

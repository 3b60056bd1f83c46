//! Which commands may be tried under a delegation at all.
//!
//! These rules cover the guarantees that need the log, but that the resulting state does not show.
//! [`crate::state::DelegatedStep::needs_log`] covers the others.

use holdfast_proto::types::{AccessMask, CreateOptions, FileKey, OpenId, ShareId};

use super::footprint::{CommandFootprint, FootprintResource};
use super::log_reason::LogReason::{self, *};
use super::{DelegatedMachine, OPENS_MAX};
use crate::command::{Command, FileLocation, OpenDurability, OpenTerms};
use crate::require;
use crate::state::DelegationScope;

type Eligibility = Result<(), LogReason>;

impl DelegatedMachine {
    pub(super) fn check_command(
        &self,
        command: &Command,
        footprint: &CommandFootprint,
    ) -> Eligibility {
        require!(!self.may_delete_streams(command, footprint), SharedState);
        match command {
            Command::OpenFile { terms, file, directory: true, .. } => {
                self.check_directory_open(terms, *file)?
            }
            Command::OpenFile { terms, file, location, directory: false } => {
                self.check_file_open(terms, *file, location)?
            }
            Command::BeginCreate { terms, location, target: Some(_), directory, .. } => {
                require!(!directory, CommandKind);
                self.check_storage_step(terms, location)?;
            }
            Command::BeginCreate { terms, location, directory, staged, .. } => {
                self.check_creation(terms, location)?;
                // A file is staged only if no delegation has covered its creation.
                require!(staged.is_none(), NotDelegated);
                // Other nodes must stay out of a new directory until its create has ended.
                let covers_content = || {
                    self.delegation_of_name(location)
                        .is_some_and(|(_, it)| it.scope == DelegationScope::Tree)
                };
                require!(!directory || covers_content(), NotDelegated);
            }
            Command::BeginRename { open, to, link, .. } => {
                require!(!link, HardLinks);
                self.check_rename(open.open, to)?;
            }
            Command::SetDeletePending { open, .. } => {
                let open = self.delegated.open(open.open).ok_or(LogReason::StateInLog)?;
                require!(self.may_delete_on(open.share), Deletion);
            }
            Command::EndSession { .. }
            | Command::ReservePath { .. }
            | Command::BeginRestore { .. } => {
                return Err(LogReason::CommandKind);
            }
            Command::ReconnectOpen { .. } => return Err(LogReason::Failover),
            _ => {
                require!(footprint.files().next().is_some(), CommandKind);
                require!(footprint.files().any(|it| self.delegated.file(it).is_some()), StateInLog);
            }
        }
        Ok(())
    }

    /// Whether a deletion or a rename could meet a stream that is in use here. They wait for each other, and a promised deletion
    /// describes no stream.
    fn may_delete_streams(&self, command: &Command, footprint: &CommandFootprint) -> bool {
        let has_streams = || footprint.files().any(|file| self.has_streams_here(file));
        match command {
            Command::OpenFile { terms, location, .. }
            | Command::BeginCreate { terms, location, .. } => {
                let may_delete =
                    terms.access.contains(AccessMask::DELETE) || deletes_on_close(terms);
                match location.is_stream() {
                    true => may_delete || self.is_open_for_deletion(location.parent),
                    false => may_delete && has_streams(),
                }
            }
            Command::BeginRename { to, .. } => to.is_stream() || has_streams(),
            Command::SetDeletePending { .. } => {
                has_streams() || footprint.names.iter().any(|name| name.location.is_stream())
            }
            _ => false,
        }
    }

    fn is_open_for_deletion(&self, file: FileKey) -> bool {
        self.delegated.file(file).is_some_and(|file| {
            file.delete_pending()
                || file.opens().any(|open| open.access.contains(AccessMask::DELETE))
        })
    }

    fn check_directory_open(&self, terms: &OpenTerms, dir: FileKey) -> Eligibility {
        require!(!terms.durability.survives_node(), PersistentOpen);
        self.check_open(terms)?;
        require!(!self.may_have_entries_in_log(dir), StateInLog);
        // The end of a step would have to break the lease, and only the log does that in the same entry.
        require!(terms.lease.is_none() || !self.delegated.has_storage_steps_in(dir), SharedState);
        Ok(())
    }

    fn check_file_open(
        &self,
        terms: &OpenTerms,
        file: FileKey,
        location: &FileLocation,
    ) -> Eligibility {
        // The step would be dropped, unless a delegated open is in its way.
        let is_futile = terms.durability.survives_node() && self.delegated.file(file).is_none();
        require!(!is_futile, PersistentOpen);
        self.check_open(terms)?;
        if !self.is_delegated_here(location) {
            require!(self.holds_claim_at(file, location), NotDelegated);
            // A claim says nothing about the name, which other nodes look up without a recall.
            require!(!deletes_on_close(terms), NotDelegated);
        }
        Ok(())
    }

    fn check_rename(&self, open: OpenId, to: &FileLocation) -> Eligibility {
        let (_, file, _) = self.delegated.open_with_file(open).ok_or(LogReason::StateInLog)?;
        require!(!file.is_directory(), CommandKind);
        require!(self.is_delegated_here(to), NotDelegated);
        Ok(())
    }

    /// Whether this node's delegations cover the creation of a file with these terms.
    pub fn check_creation(&self, terms: &OpenTerms, location: &FileLocation) -> Eligibility {
        self.check_storage_step(terms, location)
    }

    /// Whether a CREATE may create or overwrite its file without the log.
    fn check_storage_step(&self, terms: &OpenTerms, location: &FileLocation) -> Eligibility {
        require!(!terms.durability.survives_node(), PersistentOpen);
        self.check_open(terms)?;
        // No deletion can be promised before the file exists.
        require!(
            !deletes_on_close(terms) || !self.is_continuously_available(terms.share),
            Deletion
        );
        require!(self.is_delegated_here(location), NotDelegated);
        Ok(())
    }

    /// Whether the terms, the limit of opens and the state of the session allow one more delegated open.
    pub(super) fn check_open(&self, terms: &OpenTerms) -> Eligibility {
        self.check_terms(terms)?;
        require!(self.delegated.open_count() < OPENS_MAX, Limit);
        require!(!self.is_pinned(&FootprintResource::Session(terms.session)), StateInLog);
        Ok(())
    }

    /// Whether a CREATE with these terms depends on no other node's state, and the settings of its share allow it to
    /// bypass the log.
    pub(super) fn check_terms(&self, terms: &OpenTerms) -> Eligibility {
        require!(!terms.has_hard_links, HardLinks);
        require!(!terms.replay && terms.app_instance.is_none(), Failover);
        let share = self.replicated.share(terms.share);
        // A Mac revokes a file whose handle is lost, and Time Machine gives up its whole volume.
        let records_first =
            terms.is_apple_client || share.is_some_and(|share| share.settings.record_durable_first);
        require!(terms.durability == OpenDurability::None || !records_first, DurableOpen);
        require!(!deletes_on_close(terms) || self.may_delete_on(terms.share), Deletion);
        Ok(())
    }

    /// Whether a command or a record about a name in `dir` is on its way to the log.
    fn may_have_entries_in_log(&self, dir: FileKey) -> bool {
        self.is_pinned(&FootprintResource::Listing(dir))
            || self
                .recording
                .iter()
                .any(|file| self.directories_of(*file).any(|parent| parent == dir))
    }

    pub(super) fn is_continuously_available(&self, share: ShareId) -> bool {
        self.replicated.share(share).is_some_and(|share| share.settings.continuously_available)
    }
}

fn deletes_on_close(terms: &OpenTerms) -> bool {
    terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
}

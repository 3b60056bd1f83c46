//! Renames, hard links and deletions.

use holdfast_proto::NtStatus;
use holdfast_proto::types::{AccessMask, LeaseState, ShareAccess};

use super::Open;
use super::leases::BreakWait;
use super::share_modes::ShareMode;
use super::step::{ModelStep, StepInterruption, StepResult, refuse};
use super::tree::{FileId, LinkId, StreamId};
use crate::deviation::Deviation;
use crate::event::{HistoryRequestId, ModelValue};
use crate::operation::{HistoryHandleId, ModelFileKind};
use crate::path::{ModelPath, NameLetter};

impl ModelStep<'_> {
    /// [MS-FSA] 2.1.5.15.3.
    pub fn set_delete_pending(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
        pending: bool,
    ) -> StepResult {
        if pending || !self.deviates(Deviation::UncheckedDeleteAccess) {
            self.require(handle, AccessMask::DELETE)?;
        }
        let open = self.opens[&handle].clone();
        if pending {
            self.check_not_read_only(id, open.stream.file, NtStatus::CANNOT_DELETE)?;
            if !self.requests[&id].has_seen_empty_directory {
                self.refuse_if(self.has_entries(open.stream), NtStatus::DIRECTORY_NOT_EMPTY)?;
                self.pause_after_emptiness_check(id, open.stream)?;
            }
            // [MS-FSA] 2.1.4.12 has a break for a deletion, but this section does not ask for it.
            if !self.other_server_may() {
                self.break_handles_of_name(&open)?;
            }
        } else if open.stream.name.is_none() && self.tree.links[&open.link].is_replaced() {
            return refuse(NtStatus::DELETE_PENDING);
        }
        if let Some(lease) = open.lease {
            self.lease_mut(lease).file_delete_on_close = pending;
        }
        self.set_delete_pending_flag(&open, pending);
        if self.tree.kind(open.stream) == ModelFileKind::Directory {
            self.open_mut(handle).has_seen_deletion = pending;
        }
        Ok(())
    }

    /// Lets other requests come between the check that a directory is empty and the deletion that relies on it.
    pub fn pause_after_emptiness_check(
        &mut self,
        id: HistoryRequestId,
        stream: StreamId,
    ) -> StepResult {
        if self.tree.kind(stream) == ModelFileKind::Directory
            && !self.has_entries(stream)
            && self.deviates(Deviation::DeletionRace)
        {
            self.request_mut(id).has_seen_empty_directory = true;
            return Err(StepInterruption::Waits);
        }
        Ok(())
    }

    pub fn has_entries(&self, stream: StreamId) -> bool {
        stream.name.is_none() && self.tree.entries(stream.file).next().is_some()
    }

    pub fn set_delete_pending_flag(&mut self, open: &Open, pending: bool) {
        match open.stream.name {
            Some(_) => self.tree.stream_mut(open.stream).delete_pending = pending,
            None => {
                let link = self.tree.link_mut(open.link);
                link.delete_pending = pending;
                link.is_temporary &= pending;
                for handle in
                    self.opens_where(|other| other.link == open.link && other.watch.is_some())
                {
                    self.open_mut(handle).has_seen_deletion = pending;
                    if pending {
                        self.maybe_end_watch(handle);
                    }
                }
            }
        }
    }

    /// [MS-FSA] 2.1.5.15.7, without ReplaceIfExists.
    pub fn link(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
        to: &ModelPath,
    ) -> StepResult {
        let open = self.opens[&handle].clone();
        self.require_live_name(&open)?;
        let (directory, name) = self.open_destination(to)?;
        self.refuse_if(self.tree.find(directory, name).is_some(), NtStatus::OBJECT_NAME_COLLISION)?;
        let (_, link) = self.tree.unused_ids(id);
        self.tree.add_link(link, open.stream.file, Some(directory), name);
        self.report_added(link, open.parent_lease);
        Ok(())
    }

    /// [MS-FSA] 2.1.5.15.12.
    pub fn rename(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
        to: &ModelPath,
        replace: bool,
    ) -> StepResult {
        if !self.deviates(Deviation::UncheckedDeleteAccess) {
            self.require(handle, AccessMask::DELETE)?;
        }
        let open = self.opens[&handle].clone();
        let source = self.tree.links[&open.link];
        let is_own_name = self.tree.resolve(&to.names) == Some(open.link)
            && to.names.last() == Some(&source.name);
        if is_own_name && self.deviates(Deviation::RenameToOwnName) {
            self.tree.file_mut(source.file).creation_time = ModelValue::Any;
            return Ok(());
        }
        let (directory, mut name) = self.open_destination(to)?;
        let is_within_source = (1..to.names.len())
            .any(|length| self.tree.resolve(&to.names[..length]) == Some(open.link));
        if is_within_source {
            // The destination directory is open beneath the directory that is to move.
            let status = if self.either_way() {
                NtStatus::INVALID_PARAMETER
            } else {
                NtStatus::ACCESS_DENIED
            };
            self.refuse_if(true, status)?;
        }
        let target = self.tree.find(directory, name).filter(|id| *id != open.link);
        let replaced_file = target.map(|target| self.tree.links[&target].file);
        if let Some(file) = replaced_file.filter(|file| replace && *file != source.file) {
            self.check_not_read_only(id, file, NtStatus::ACCESS_DENIED)?;
        }
        if !self.deviates(Deviation::RenameWithoutBreak) {
            self.break_handles_of_name(&open)?;
        }
        self.require_live_name(&open)?;
        self.require_nothing_open_beneath(source.file, target.is_some())?;
        if is_own_name {
            return Ok(());
        }
        if let Some(target) = target {
            let replaced = self.tree.links[&target];
            self.check_collision(source.file, replaced.file, replace)?;
            if replaced.name != name && self.deviates(Deviation::ReplacedNameKeepsCase) {
                name = replaced.name;
            }
            if replaced.file == source.file {
                return self.merge_links(&open, target, name);
            }
            self.replace(target)?;
        }
        self.end_checks()?;
        self.report_removed(open.link, open.parent_lease);
        let is_deleted = source.delete_pending && !self.deviates(Deviation::RenameCancelsDeletion);
        let link = self.tree.link_mut(open.link);
        link.delete_pending = is_deleted;
        link.parent = Some(directory);
        link.name = name;
        // The section reports a name that was replaced as modified, unless its case changes.
        match target.is_some() && self.is_watched() && self.either_way() {
            true => self.break_directory_leases(directory, open.parent_lease),
            false => self.report_added(open.link, open.parent_lease),
        }
        // A file may get the creation time of an earlier one with its name ([MS-FSA] 2.1.1.2).
        self.tree.file_mut(source.file).creation_time = ModelValue::Any;
        Ok(())
    }

    /// Renames a file to another of its own names, which stays.
    fn merge_links(&mut self, open: &Open, target: LinkId, name: NameLetter) -> StepResult {
        // A name gets no open between its last close and its removal.
        if self.tree.links[&target].last_close.is_some() {
            return Err(StepInterruption::Waits);
        }
        self.report_removed(open.link, open.parent_lease);
        if self.either_way() {
            self.report_added(target, open.parent_lease);
        }
        for other in self.opens.values_mut().filter(|other| other.link == open.link) {
            other.link = target;
        }
        self.tree.remove_link(open.link);
        self.tree.link_mut(target).name = name;
        self.tree.file_mut(open.stream.file).creation_time = ModelValue::Any;
        Ok(())
    }

    fn check_collision(&mut self, source: FileId, target: FileId, replace: bool) -> StepResult {
        let is_directory = |file| self.tree.kind(StreamId::main(file)) == ModelFileKind::Directory;
        let collides = match replace {
            true => {
                is_directory(source)
                    && is_directory(target)
                    && self.deviates(Deviation::NameCollision)
            }
            false => source != target || self.deviates(Deviation::NameCollision),
        };
        self.refuse_if(collides, NtStatus::OBJECT_NAME_COLLISION)
    }

    fn require_live_name(&mut self, open: &Open) -> StepResult {
        if !self.tree.links[&open.link].delete_pending
            || self.deviates(Deviation::RenameOfDeletedName)
        {
            return Ok(());
        }
        let status = match self.deviates(Deviation::DeletePendingStatus) {
            true => NtStatus::DELETE_PENDING,
            false => NtStatus::ACCESS_DENIED,
        };
        self.refuse_if(true, status)
    }

    /// Opens the directory of a new name for a moment. Returns it and the name.
    fn open_destination(&mut self, path: &ModelPath) -> StepResult<(FileId, NameLetter)> {
        let Some(name) = path.names.last() else { return refuse(NtStatus::INVALID_PARAMETER) };
        let directory = self.parent_of(path)?;
        let stream = StreamId::main(directory);
        if self.opens.values().all(|open| open.stream != stream)
            || self.deviates(Deviation::DestinationNotOpened)
        {
            return Ok((directory, *name));
        }
        // Windows does not share DELETE here, which the section itself does.
        let mut share = ShareAccess::READ | ShareAccess::WRITE;
        if self.either_way() {
            share |= ShareAccess::DELETE;
        }
        self.refuse_for_absent_client(|open| open.stream == stream)?;
        self.check_sharing(ShareMode { stream, access: AccessMask::WRITE_DATA, share }, None)?;
        Ok((directory, *name))
    }

    /// Breaks the cached handles of a stream that is about to lose its name.
    fn break_handles_of_name(&mut self, open: &Open) -> StepResult {
        let by_any_name = !self.deviates(Deviation::MinimalBreaks);
        let opens = self.opens_where(|other| {
            other.stream == open.stream && (by_any_name || other.link == open.link)
        });
        self.break_handles(&opens, open.lease)
    }

    /// [MS-FSA] 2.1.4.2.
    fn require_nothing_open_beneath(&mut self, file: FileId, replaces: bool) -> StepResult {
        let with_streams = self.opens.values().any(|open| open.stream.name.is_some())
            && self.always_deviates(Deviation::OpenStreamPinsFile);
        let opens = self.opens_where(|open| {
            self.tree.path_from(file, &self.tree.links[&open.link]).is_some()
                || with_streams && open.stream.file == file && open.stream.name.is_some()
        });
        let is_sharing_violation =
            replaces && !opens.is_empty() && self.deviates(Deviation::ReplaceOpenFile);
        self.require_closed(
            &opens,
            if is_sharing_violation {
                NtStatus::SHARING_VIOLATION
            } else {
                NtStatus::ACCESS_DENIED
            },
        )
    }

    /// Fails with `status` if there are such opens, after clients have had the chance to close cached handles.
    fn require_closed(&mut self, opens: &[HistoryHandleId], status: NtStatus) -> StepResult {
        if opens.is_empty() || self.deviates(Deviation::RenameIgnoresOpens) {
            return Ok(());
        }
        let mut opens = opens.to_vec();
        // [MS-FSA] 2.1.4.2 waits for the breaks of one file before it looks at the next one.
        if opens.len() > 1 && self.other_server_may() {
            let first = self.choose(opens.len());
            let stream = self.opens[&opens[first]].stream;
            opens.retain(|handle| self.opens[handle].stream == stream);
        }
        let is_absent = |handle: &HistoryHandleId| !self.opens[handle].is_connected;
        // The specification does not say whether a rename waits for a client that is away.
        if !(opens.iter().any(is_absent) && self.either_way()) {
            match self.deviates(Deviation::MinimalBreaks) {
                true => self.break_handles_if_all_are_cached(&opens, None)?,
                false => self.break_handles(&opens, None)?,
            }
        }
        self.refuse_if(true, status)
    }

    /// Breaks the cached handles of a file that is replaced. The rename need not wait for a client that is away: its
    /// open shares deletion, and keeps the old file.
    fn break_handles_of_replaced(&mut self, opens: &[HistoryHandleId]) -> StepResult {
        let (absent, present): (Vec<_>, Vec<_>) = opens.iter().partition(|handle| {
            let open = &self.opens[handle];
            self.caches_handle(open.lease) && !open.is_connected && self.may_be_lost(open.client)
        });
        if absent.is_empty() || self.either_way() {
            return self.break_handles(opens, None);
        }
        for handle in absent {
            let lease = self.opens[&handle].lease.expect("the handle is cached");
            self.limit_lease(lease, LeaseState::RW);
        }
        self.break_handles(&present, None)
    }

    /// Removes the name that a rename replaces.
    fn replace(&mut self, target: LinkId) -> StepResult {
        let link = self.tree.links[&target];
        let is_directory = self.tree.files[&link.file].kind == ModelFileKind::Directory;
        self.refuse_if(is_directory, NtStatus::ACCESS_DENIED)?;
        let is_refused = link.delete_pending && !self.deviates(Deviation::RenameIgnoresOpens);
        self.refuse_if(is_refused, NtStatus::DELETE_PENDING)?;
        let opens = self.opens_where(|open| open.link == target);
        if self.always_deviates(Deviation::ReplaceOpenFile) {
            self.require_nothing_open_beneath(link.file, true)?;
            let denies =
                |open: &Open| !open.access.is_empty() && !open.share.contains(ShareAccess::DELETE);
            let denying = self.opens_where(|open| open.link == target && denies(open));
            if !denying.is_empty() && self.either_way() {
                self.break_handles(&opens, None)?;
            }
            self.require_closed(&denying, NtStatus::SHARING_VIOLATION)?;
            self.break_handles_of_replaced(&opens)?;
        } else {
            let stream = StreamId::main(link.file);
            if self.either_way() {
                self.break_leases(stream, None, LeaseState::NONE, BreakWait::ForAll)?;
            }
            self.require_closed(
                &self.opens_where(|open| open.stream.file == link.file),
                NtStatus::ACCESS_DENIED,
            )?;
        }
        self.report_replaced(target);
        if opens.is_empty() {
            self.tree.remove_link(target);
        } else {
            let link = self.tree.link_mut(target);
            link.parent = None;
            link.delete_pending = true;
            for lease in
                opens.iter().filter_map(|handle| self.opens[handle].lease).collect::<Vec<_>>()
            {
                self.lease_mut(lease).file_delete_on_close = true;
            }
        }
        Ok(())
    }
}

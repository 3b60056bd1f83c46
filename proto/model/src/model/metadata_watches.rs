//! Change notification for sizes, times and attributes ([MS-FSA] 2.1.4.1 and 2.1.5.11).
//!
//! A change is reported at the latest when the open that has made it is closed ([MS-FSA] 2.1.5.5). The server may report
//! more: the model does not know all metadata.

use std::collections::BTreeSet;

use holdfast_proto::NtStatus;

use super::ServerModel;
use super::step::{ModelStep, StepInterruption, StepResult, refuse};
use super::tree::LinkId;
use crate::event::ModelResponse;
use crate::operation::{HistoryHandleId, ModelFileKind, WatchFilter};

/// A change that a watch has not reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct UnreportedModification {
    link: LinkId,
    by: HistoryHandleId,
}

impl ModelStep<'_> {
    pub fn watch_metadata(&mut self, handle: HistoryHandleId) -> StepResult<ModelResponse> {
        let open = self.opens[&handle].clone();
        let mut watch = open.watch.expect("the caller has started the watch");
        if self.either_way() {
            let is_overflow = self.either_way();
            let mut paths = Vec::new();
            // One choice for each name. One for each change would make the search exponential in their number.
            let links: BTreeSet<LinkId> =
                watch.modifications.iter().map(|change| change.link).collect();
            for link in links {
                if is_overflow || self.either_way() {
                    watch.modifications.retain(|change| change.link != link);
                    let link = self.tree.links.get(&link);
                    let path = link.and_then(|link| self.tree.path_from(open.stream.file, link));
                    paths.extend(path.map(|path| path.folded()));
                }
            }
            self.open_mut(handle).watch = Some(watch);
            return match is_overflow {
                true => refuse(NtStatus::NOTIFY_ENUM_DIR),
                false => Ok(ModelResponse::Modified(paths)),
            };
        }
        let is_due = self.tree.links[&open.link].delete_pending && open.has_seen_deletion
            || watch.modifications.iter().any(|change| !self.opens.contains_key(&change.by));
        if is_due {
            return self.impossible();
        }
        Err(StepInterruption::Waits)
    }

    /// Notes that an open has changed the size, creation time or attributes of its file.
    pub fn report_modified(&mut self, handle: HistoryHandleId) {
        let open = &self.opens[&handle];
        let is_file =
            open.stream.name.is_none() && self.tree.kind(open.stream) == ModelFileKind::File;
        // A node that fails takes with it what it has not reported.
        if !is_file || self.tolerances.failures || !self.is_watched() {
            return;
        }
        let modification = UnreportedModification { link: open.link, by: handle };
        let ServerModel { opens, tree, .. } = &mut **self;
        for watcher in opens.values_mut() {
            if let Some(path) = tree.path_from(watcher.stream.file, &tree.links[&modification.link])
                && let Some(watch) = &mut watcher.watch
                && watch.filter == WatchFilter::Metadata
                && watch.covers(&path)
            {
                watch.modifications.insert(modification);
            }
        }
    }
}

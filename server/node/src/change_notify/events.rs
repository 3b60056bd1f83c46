//! Translates a change into the notifications for watches on the directories above it ([MS-FSA]
//! 2.1.4.1).

use std::borrow::Cow;

use holdfast_cluster::change::DirectoryChange;
use holdfast_cluster::command::FileLocation;
use holdfast_proto::info::notify::FileAction;
use holdfast_proto::types::{CompletionFilter, FileKey};

/// One notification about one name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct NotifyEvent<'a> {
    pub action: FileAction,
    pub location: Cow<'a, FileLocation>,
    /// A watch whose filter has any of these flags gets the notification.
    pub filter: CompletionFilter,
}

fn event(action: FileAction, location: &FileLocation, filter: CompletionFilter) -> NotifyEvent<'_> {
    NotifyEvent { action, location: Cow::Borrowed(location), filter }
}

/// The notifications for a change, in order.
pub(super) fn events(change: &DirectoryChange) -> Vec<NotifyEvent<'_>> {
    match change {
        DirectoryChange::Added { location, .. }
        | DirectoryChange::Removed { location, .. }
        | DirectoryChange::Renamed { from: location, .. }
        | DirectoryChange::Modified { location, .. }
            if location.is_stream() =>
        {
            of_stream(change)
        }
        change => of_file(change),
    }
}

fn of_file(change: &DirectoryChange) -> Vec<NotifyEvent<'_>> {
    let name_filter = |directory: bool| match directory {
        true => CompletionFilter::DIR_NAME,
        false => CompletionFilter::FILE_NAME,
    };
    match change {
        DirectoryChange::Added { location, directory } => {
            vec![event(FileAction::ADDED, location, name_filter(*directory))]
        }
        DirectoryChange::Removed { location, directory } => {
            vec![event(FileAction::REMOVED, location, name_filter(*directory))]
        }
        DirectoryChange::Renamed { from, to, directory, replaced } => {
            let name = name_filter(*directory);
            let same_directory = from.parent == to.parent;
            match (replaced, same_directory) {
                // One name is gone, and the other one now denotes another file.
                (true, _) => vec![
                    event(FileAction::REMOVED, from, name),
                    event(FileAction::MODIFIED, to, CompletionFilter::OF_FILE),
                ],
                (false, true) => vec![
                    event(FileAction::RENAMED_OLD_NAME, from, name),
                    event(FileAction::RENAMED_NEW_NAME, to, name),
                ],
                (false, false) => {
                    vec![event(FileAction::REMOVED, from, name), event(FileAction::ADDED, to, name)]
                }
            }
        }
        DirectoryChange::Modified { location, filter } => {
            vec![event(FileAction::MODIFIED, location, *filter)]
        }
        // Not about a single name.
        DirectoryChange::DeletePending { .. }
        | DirectoryChange::DelegationReturned { .. }
        | DirectoryChange::TreeRestored { .. }
        | DirectoryChange::Unknown { .. } => Vec::new(),
    }
}

/// Changes of a stream's content are reported for the stream. All others are reported for its file,
/// whose times change with every write.
fn of_stream(change: &DirectoryChange) -> Vec<NotifyEvent<'_>> {
    const NAME: CompletionFilter = CompletionFilter::STREAM_NAME;
    match change {
        DirectoryChange::Added { location, .. } => {
            vec![event(FileAction::ADDED_STREAM, location, NAME)]
        }
        DirectoryChange::Removed { location, .. } => {
            vec![event(FileAction::REMOVED_STREAM, location, NAME)]
        }
        DirectoryChange::Renamed { from, to, .. } => vec![
            event(FileAction::REMOVED_STREAM, from, NAME),
            event(FileAction::ADDED_STREAM, to, NAME),
        ],
        DirectoryChange::Modified { location, filter } => {
            let mut events = Vec::new();
            let of_file = filter.without(CompletionFilter::SIZE);
            if !of_file.is_empty() {
                let location = Cow::Owned(location.parent_location());
                events.push(NotifyEvent {
                    action: FileAction::MODIFIED,
                    location,
                    filter: of_file,
                });
            }
            if filter.intersects(CompletionFilter::SIZE | CompletionFilter::LAST_WRITE) {
                let content = CompletionFilter::STREAM_SIZE | CompletionFilter::STREAM_WRITE;
                events.push(event(FileAction::MODIFIED_STREAM, location, content));
            }
            events
        }
        DirectoryChange::DeletePending { .. }
        | DirectoryChange::DelegationReturned { .. }
        | DirectoryChange::TreeRestored { .. }
        | DirectoryChange::Unknown { .. } => Vec::new(),
    }
}

/// The directories above a location, from the root of the volume down, each with the path from
/// there to the location. Components are separated by `/`.
pub(super) fn ancestors_with_paths(
    location: &FileLocation,
) -> impl Iterator<Item = (FileKey, &str)> {
    let dirs = location.ancestors.iter().chain([&location.parent]).copied();
    let names = std::iter::successors(Some(location.path.as_str()), |path| {
        path.split_once('/').map(|(_, below)| below)
    });
    // The root itself has no name, and a file is not a directory above its streams.
    dirs.zip(names).filter(|(_, name)| !name.is_empty() && !name.starts_with(':'))
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::VolumeId;

    use super::*;

    fn dir(file: u128) -> FileKey {
        FileKey { volume: VolumeId(1), file }
    }

    fn location(ancestors: &[u128], parent: u128, path: &str) -> FileLocation {
        let ancestors = ancestors.iter().copied().map(dir).collect();
        FileLocation { parent: dir(parent), ancestors, path: path.to_owned() }
    }

    #[test]
    fn a_path_is_relative_to_each_watched_directory() {
        let file = location(&[0, 1], 2, "a/b/c");
        let paths: Vec<_> = ancestors_with_paths(&file).collect();
        assert_eq!(paths, [(dir(0), "a/b/c"), (dir(1), "b/c"), (dir(2), "c")]);
        assert_eq!(ancestors_with_paths(&location(&[], 0, "")).count(), 0);
        let stream = location(&[0, 1], 2, "a/b/:s");
        assert_eq!(
            ancestors_with_paths(&stream).collect::<Vec<_>>(),
            [(dir(0), "a/b/:s"), (dir(1), "b/:s")]
        );
        assert_eq!(stream.parent_location(), location(&[0], 1, "a/b"));
    }

    #[test]
    fn a_rename_is_reported_depending_on_its_target() {
        let from = location(&[0], 1, "a/b");
        let near = location(&[0], 1, "a/c");
        let far = location(&[], 0, "c");
        let actions = |to: &FileLocation, replaced| {
            let from = from.clone();
            let to = to.clone();
            let change = DirectoryChange::Renamed { from, to, directory: false, replaced };
            events(&change).iter().map(|event| event.action.name().unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(actions(&near, false), ["RENAMED_OLD_NAME", "RENAMED_NEW_NAME"]);
        assert_eq!(actions(&far, false), ["REMOVED", "ADDED"]);
        assert_eq!(actions(&near, true), ["REMOVED", "MODIFIED"]);
    }
}

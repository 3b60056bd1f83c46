//! Translates a change into the notifications for watches on the directories above it ([MS-FSA]
//! 2.1.4.1).

use std::borrow::Cow;

use holdfast_cluster::change::Change;
use holdfast_cluster::command::Place;
use holdfast_proto::info::notify::FileAction;
use holdfast_proto::types::{CompletionFilter, FileKey};

/// One notification about one name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Event<'a> {
    pub action: FileAction,
    pub place: Cow<'a, Place>,
    /// A watch whose filter has any of these flags gets the notification.
    pub filter: CompletionFilter,
}

fn event(action: FileAction, place: &Place, filter: CompletionFilter) -> Event<'_> {
    Event { action, place: Cow::Borrowed(place), filter }
}

/// The notifications for a change, in order.
pub(super) fn events(change: &Change) -> Vec<Event<'_>> {
    match change {
        Change::Added { place, .. }
        | Change::Removed { place, .. }
        | Change::Renamed { from: place, .. }
        | Change::Modified { place, .. }
            if place.is_stream() =>
        {
            of_stream(change)
        }
        change => of_file(change),
    }
}

fn of_file(change: &Change) -> Vec<Event<'_>> {
    let named = |directory: bool| match directory {
        true => CompletionFilter::DIR_NAME,
        false => CompletionFilter::FILE_NAME,
    };
    match change {
        Change::Added { place, directory } => {
            vec![event(FileAction::ADDED, place, named(*directory))]
        }
        Change::Removed { place, directory } => {
            vec![event(FileAction::REMOVED, place, named(*directory))]
        }
        Change::Renamed { from, to, directory, replaced } => {
            let name = named(*directory);
            let stays = from.parent == to.parent;
            match (replaced, stays) {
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
        Change::Modified { place, filter } => vec![event(FileAction::MODIFIED, place, *filter)],
        // Not about a single name.
        Change::Doomed { .. } | Change::Returned { .. } | Change::Unknown { .. } => Vec::new(),
    }
}

/// Changes of a stream's content are reported for the stream. All others are reported for its file,
/// whose times change with every write.
fn of_stream(change: &Change) -> Vec<Event<'_>> {
    const NAME: CompletionFilter = CompletionFilter::STREAM_NAME;
    match change {
        Change::Added { place, .. } => vec![event(FileAction::ADDED_STREAM, place, NAME)],
        Change::Removed { place, .. } => vec![event(FileAction::REMOVED_STREAM, place, NAME)],
        Change::Renamed { from, to, .. } => vec![
            event(FileAction::REMOVED_STREAM, from, NAME),
            event(FileAction::ADDED_STREAM, to, NAME),
        ],
        Change::Modified { place, filter } => {
            let mut events = Vec::new();
            let of_file = filter.without(CompletionFilter::SIZE);
            if !of_file.is_empty() {
                let place = Cow::Owned(place.of_parent());
                events.push(Event { action: FileAction::MODIFIED, place, filter: of_file });
            }
            if filter.intersects(CompletionFilter::SIZE | CompletionFilter::LAST_WRITE) {
                let content = CompletionFilter::STREAM_SIZE | CompletionFilter::STREAM_WRITE;
                events.push(event(FileAction::MODIFIED_STREAM, place, content));
            }
            events
        }
        Change::Doomed { .. } | Change::Returned { .. } | Change::Unknown { .. } => Vec::new(),
    }
}

/// The directories above a place, from the root of the volume down, each with the path from there
/// to the place. Components are separated by `/`.
pub(super) fn above(place: &Place) -> impl Iterator<Item = (FileKey, &str)> {
    let dirs = place.ancestors.iter().chain([&place.parent]).copied();
    let names = std::iter::successors(Some(place.path.as_str()), |path| {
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

    fn place(ancestors: &[u128], parent: u128, path: &str) -> Place {
        let ancestors = ancestors.iter().copied().map(dir).collect();
        Place { parent: dir(parent), ancestors, path: path.to_owned() }
    }

    #[test]
    fn a_path_is_relative_to_each_watched_directory() {
        let place_of = place(&[0, 1], 2, "a/b/c");
        let seen: Vec<_> = above(&place_of).collect();
        assert_eq!(seen, [(dir(0), "a/b/c"), (dir(1), "b/c"), (dir(2), "c")]);
        assert_eq!(above(&place(&[], 0, "")).count(), 0);
        let stream = place(&[0, 1], 2, "a/b/:s");
        assert_eq!(above(&stream).collect::<Vec<_>>(), [(dir(0), "a/b/:s"), (dir(1), "b/:s")]);
        assert_eq!(stream.of_parent(), place(&[0], 1, "a/b"));
    }

    #[test]
    fn a_rename_is_reported_depending_on_its_target() {
        let from = place(&[0], 1, "a/b");
        let near = place(&[0], 1, "a/c");
        let far = place(&[], 0, "c");
        let told = |to: &Place, replaced| {
            let from = from.clone();
            let to = to.clone();
            let change = Change::Renamed { from, to, directory: false, replaced };
            events(&change).iter().map(|event| event.action.name().unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(told(&near, false), ["RENAMED_OLD_NAME", "RENAMED_NEW_NAME"]);
        assert_eq!(told(&far, false), ["REMOVED", "ADDED"]);
        assert_eq!(told(&near, true), ["REMOVED", "MODIFIED"]);
    }
}

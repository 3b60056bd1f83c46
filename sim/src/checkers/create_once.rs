//! A CREATE takes effect once, however often and through however many nodes it is replayed. A name that only
//! one client creates is never reported as taken, and the storage creates it once.

use std::collections::BTreeMap;

use holdfast_proto::types::FileKey;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, RecordedStorageOp, SimEvent, SimTime};

#[derive(Default)]
pub struct CreateOnceChecker {
    /// Names that were created and not removed since, with their directories and files.
    names: BTreeMap<DirectoryEntryName, Option<FileKey>>,
    /// For each name, the old name in the last rename to it.
    renamed_from: BTreeMap<DirectoryEntryName, DirectoryEntryName>,
}

type DirectoryEntryName = (FileKey, String);

impl CreateOnceChecker {
    fn on_created(&mut self, file: Option<FileKey>, name: DirectoryEntryName) -> CheckResult {
        match self.names.insert(name.clone(), file) {
            Some(_) => Err(PropertyViolation(format!("{} was created twice", name.1))),
            None => Ok(()),
        }
    }

    fn on_renamed(&mut self, file: FileKey, from: &DirectoryEntryName, to: &DirectoryEntryName) {
        let denotes_file = |name| self.names.get(name) == Some(&Some(file));
        // When a rename is repeated, the old name may belong to another file. A rename onto a hard link is no repetition.
        if denotes_file(to) && !denotes_file(from) && self.renamed_from.get(to) == Some(from) {
            return;
        }
        self.renamed_from.insert(to.clone(), from.clone());
        self.names.remove(from);
        self.names.insert(to.clone(), Some(file));
    }

    /// Removes the streams of a file that was overwritten, except for those in use.
    fn on_overwritten(&mut self, file: FileKey, streams_in_use: &[FileKey]) {
        let stays = |stream: Option<FileKey>| stream.is_some_and(|s| streams_in_use.contains(&s));
        self.names.retain(|(dir, _), stream| *dir != file || stays(*stream));
    }
}

impl Checker for CreateOnceChecker {
    fn name(&self) -> &'static str {
        "create once"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::Client {
                client,
                event: ClientEvent::NotCreated { handle, file, response },
            } => Err(PropertyViolation(format!(
                "{handle:?} of {client:?} was to create {file}, which nobody else uses, and got \
                 {response}"
            ))),
            SimEvent::StorageApplied { op, ok: true, .. } => match op {
                RecordedStorageOp::Create { file, dir, name } => {
                    self.on_created(*file, (*dir, name.clone()))
                }
                RecordedStorageOp::Rename { file, from, to } => {
                    self.on_renamed(*file, from, to);
                    Ok(())
                }
                RecordedStorageOp::Remove { dir, name, .. } => {
                    self.names.remove(&(*dir, name.clone()));
                    Ok(())
                }
                RecordedStorageOp::Overwrite { file, streams_in_use } => {
                    self.on_overwritten(*file, streams_in_use);
                    Ok(())
                }
                _ => Ok(()),
            },
            // An unsynced name may be gone and must then be created again.
            SimEvent::StoragePowerCut => {
                self.names.clear();
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;
    use crate::event::SimHandleId;

    #[test]
    fn a_create_that_collides_with_its_own_file_is_detected() {
        let response = "OBJECT_NAME_COLLISION".to_owned();
        let file = "new-1".to_owned();
        let event = client(1, ClientEvent::NotCreated { handle: SimHandleId(1), file, response });
        assert!(check_events(&mut CreateOnceChecker::default(), &[(1, event)]).is_err());
    }

    fn applied(op: RecordedStorageOp) -> (u64, SimEvent) {
        (1, SimEvent::StorageApplied { number: 1, issuer: issued_by(1, 1, 1, 1), op, ok: true })
    }

    fn named(name: &str) -> (u64, SimEvent) {
        applied(RecordedStorageOp::Create { file: None, dir: file(9), name: name.to_owned() })
    }

    #[test]
    fn a_second_file_with_the_same_name_is_detected() {
        let removed =
            RecordedStorageOp::Remove { file: file(1), dir: file(9), name: "a".to_owned() };
        let again = [named("a"), applied(removed), named("a")];
        assert!(check_events(&mut CreateOnceChecker::default(), &again).is_ok());
        assert!(
            check_events(&mut CreateOnceChecker::default(), &[named("a"), named("a")]).is_err()
        );
    }

    #[test]
    fn a_rename_frees_only_the_old_name_of_its_file() {
        let entry = |name: &str| (file(9), name.to_owned());
        let moved = |from, to| {
            applied(RecordedStorageOp::Rename { file: file(1), from: entry(from), to: entry(to) })
        };
        let judge = |events: &[_]| check_events(&mut CreateOnceChecker::default(), events);
        assert!(judge(&[named("a"), named("b"), moved("a", "c"), named("a")]).is_ok());
        assert!(judge(&[named("a"), named("b"), moved("a", "c"), named("b")]).is_err());
        assert!(judge(&[named("a"), named("b"), moved("a", "c"), named("c")]).is_err());
        // The rename is repeated after another file got the old name.
        let twice = [named("a"), moved("a", "c"), named("a"), moved("a", "c"), named("a")];
        assert!(judge(&twice).is_err());
        // "b" is a hard link of "a".
        assert!(judge(&[named("a"), moved("b", "c"), moved("a", "c"), named("a")]).is_ok());
    }
}

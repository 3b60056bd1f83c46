//! New names in renames that are in progress. Clients open a file under its new name without
//! waiting for the response to the rename. The server then waits for the rename before it looks the
//! name up.

use holdfast_proto::types::{FileKey, FoldedName};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A path below a share's own directory, compared without case.
#[derive(Clone, PartialEq, Eq, Debug)]
struct NewName {
    root: FileKey,
    path: Vec<FoldedName>,
}

impl NewName {
    fn new(root: FileKey, path: &[String]) -> NewName {
        NewName { root, path: path.iter().map(|name| FoldedName::new(name)).collect() }
    }
}

/// The names that renames of one session are about to give.
#[derive(Debug, Default)]
pub struct NewNames {
    asked: Mutex<Vec<NewName>>,
    known: Notify,
}

/// One rename in progress, until this is dropped.
#[derive(Debug)]
#[must_use = "the name is taken for settled at once"]
pub struct Asked<'a> {
    names: &'a NewNames,
    name: NewName,
}

impl NewNames {
    /// Records that a rename to a path below `root` begins.
    pub fn ask(&self, root: FileKey, path: &[String]) -> Asked<'_> {
        let name = NewName::new(root, path);
        self.asked.lock().push(name.clone());
        Asked { names: self, name }
    }

    /// Waits until each rename to that path was carried out, was refused, or waits for other
    /// clients. True if there was one: a file may have the path now.
    pub async fn wait_known(&self, root: FileKey, path: &[String]) -> bool {
        if self.asked.lock().is_empty() {
            return false;
        }
        let name = NewName::new(root, path);
        let mut waited = false;
        loop {
            // Registered before the check, so that an end in between is not missed.
            let mut known = std::pin::pin!(self.known.notified());
            known.as_mut().enable();
            if !self.asked.lock().contains(&name) {
                return waited;
            }
            waited = true;
            known.await;
        }
    }
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        let mut asked = self.names.asked.lock();
        if let Some(at) = asked.iter().position(|name| *name == self.name) {
            asked.swap_remove(at);
        }
        drop(asked);
        self.names.known.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_renames_to_the_same_name_are_awaited() {
        let names = NewNames::default();
        let path = |name: &str| vec!["d".to_owned(), name.to_owned()];
        let root = FileKey::default();
        let other = FileKey { file: 1, ..FileKey::default() };
        assert!(!names.wait_known(root, &path("a")).await);
        let first = names.ask(root, &path("a"));
        let second = names.ask(root, &path("A"));
        assert!(!names.wait_known(root, &path("b")).await);
        assert!(!names.wait_known(other, &path("a")).await);
        let a = path("a");
        let mut waiting = std::pin::pin!(names.wait_known(root, &a));
        assert!(futures::poll!(&mut waiting).is_pending());
        drop(first);
        assert!(futures::poll!(&mut waiting).is_pending());
        drop(second);
        assert!(waiting.await);
    }
}

//! New names in renames that are in progress. Clients open a file under its new name without
//! waiting for the response to the rename. The server then waits for the rename before it looks the
//! name up.

use holdfast_proto::types::{FileKey, FoldedName};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A path below a share's own directory, compared without case.
#[derive(Clone, PartialEq, Eq, Debug)]
struct RenameTarget {
    root: FileKey,
    path: Vec<FoldedName>,
}

impl RenameTarget {
    fn new(root: FileKey, path: &[String]) -> RenameTarget {
        RenameTarget { root, path: path.iter().map(|name| FoldedName::new(name)).collect() }
    }
}

/// The names that renames of one session are about to give.
#[derive(Debug, Default)]
pub struct PendingRenames {
    targets: Mutex<Vec<RenameTarget>>,
    settled: Notify,
}

/// One rename in progress, until this is dropped.
#[derive(Debug)]
#[must_use = "dropping the guard marks the rename as settled"]
pub struct PendingRenameGuard<'a> {
    renames: &'a PendingRenames,
    name: RenameTarget,
}

impl PendingRenames {
    /// Records that a rename to a path below `root` begins.
    pub fn register(&self, root: FileKey, path: &[String]) -> PendingRenameGuard<'_> {
        let name = RenameTarget::new(root, path);
        self.targets.lock().push(name.clone());
        PendingRenameGuard { renames: self, name }
    }

    /// Waits until each rename to that path was carried out, was refused, or waits for other
    /// clients. True if there was one: a file may have the path now.
    pub async fn wait_until_settled(&self, root: FileKey, path: &[String]) -> bool {
        if self.targets.lock().is_empty() {
            return false;
        }
        let name = RenameTarget::new(root, path);
        let mut waited = false;
        loop {
            // Registered before the check, so that an end in between is not missed.
            let mut settled = std::pin::pin!(self.settled.notified());
            settled.as_mut().enable();
            if !self.targets.lock().contains(&name) {
                return waited;
            }
            waited = true;
            settled.await;
        }
    }
}

impl Drop for PendingRenameGuard<'_> {
    fn drop(&mut self) {
        let mut targets = self.renames.targets.lock();
        if let Some(at) = targets.iter().position(|name| *name == self.name) {
            targets.swap_remove(at);
        }
        drop(targets);
        self.renames.settled.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_renames_to_the_same_name_are_awaited() {
        let renames = PendingRenames::default();
        let path = |name: &str| vec!["d".to_owned(), name.to_owned()];
        let root = FileKey::default();
        let other = FileKey { file: 1, ..FileKey::default() };
        assert!(!renames.wait_until_settled(root, &path("a")).await);
        let first = renames.register(root, &path("a"));
        let second = renames.register(root, &path("A"));
        assert!(!renames.wait_until_settled(root, &path("b")).await);
        assert!(!renames.wait_until_settled(other, &path("a")).await);
        let a = path("a");
        let mut waiting = std::pin::pin!(renames.wait_until_settled(root, &a));
        assert!(futures::poll!(&mut waiting).is_pending());
        drop(first);
        assert!(futures::poll!(&mut waiting).is_pending());
        drop(second);
        assert!(waiting.await);
    }
}

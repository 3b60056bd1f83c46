//! Checks before the start that this process and the node's files have the same user.

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_host::data_directory::DataDirectory;
use holdfast_system::service_manager;
use holdfast_terminal::node_account::{NodeAccount, is_denied};
use rustix::fs::Access;

/// Why this process must not run the node.
#[derive(Debug, thiserror::Error)]
pub enum OwnershipError {
    #[error(
        "{directory}: this node runs as user {account}, who could not open the files that root would leave. Start it \
         with `systemctl start holdfast`, or as that user. To run it as root from now on, first run \
         `chown -R root: {directory}`"
    )]
    StartedAsRoot { directory: PathBuf, account: String },
    #[error(
        "{}: user id {user} may not write to this. If the node has run as root, run `chown -R {user}` on {}, and on \
         .holdfast in each volume",
        file.display(),
        directory.display()
    )]
    ForeignFile { file: PathBuf, directory: PathBuf, user: u32 },
}

/// # Errors
/// The node could not use its files, now or at its next regular start.
pub fn check(directory: &DataDirectory) -> Result<(), OwnershipError> {
    let account = NodeAccount::of(directory);
    // A unit with User=root is the administrator's decision, and holds for every start.
    if account.is_below_this_process() && !service_manager::is_service() {
        let directory = directory.path().to_owned();
        return Err(OwnershipError::StartedAsRoot { directory, account: account.to_string() });
    }
    match [directory.wal(), directory.store()].iter().find_map(|path| first_unwritable(path)) {
        Some(file) => Err(OwnershipError::ForeignFile {
            file,
            directory: directory.path().to_owned(),
            user: rustix::process::geteuid().as_raw(),
        }),
        None => Ok(()),
    }
}

/// The directory or one of its entries. Opening the stores reports all other errors.
fn first_unwritable(directory: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    std::iter::once(directory.to_owned())
        .chain(entries)
        .find(|path| is_denied(path, Access::WRITE_OK))
}

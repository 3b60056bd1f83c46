//! Finds the subvolumes within a subvolume. One that cannot be reached is reported, and never hides the others.

use std::os::fd::{AsFd, OwnedFd};

use rustix::io::Errno;

use super::calls::{self, Location, id_of, is_subvolume_root, open_directory};
use crate::name_rules::is_internal_directory;
use crate::{OmissionCause, OmittedSubvolume};

/// A subvolume directly within another.
pub struct NestedSubvolume {
    pub id: u64,
    pub location: Location,
}

impl NestedSubvolume {
    /// Fails with `ENOENT` if something else is in its place, such as a mount.
    pub fn open(&self, enclosing: &OwnedFd) -> Result<OwnedFd, Errno> {
        let fd = open_directory(enclosing, &self.location.path())?;
        let is_same = is_subvolume_root(fd.as_fd()) && id_of(&fd)? == self.id;
        is_same.then_some(fd).ok_or(Errno::NOENT)
    }
}

/// The subvolumes with files of clients that are directly within `enclosing`, whose path on the volume is `path`. `snapshots` is
/// the entry of `enclosing` that contains the volume's snapshots.
pub fn directly_within(
    enclosing: &OwnedFd,
    path: &str,
    snapshots: Option<&str>,
    omitted: &mut Vec<OmittedSubvolume>,
) -> Result<Vec<NestedSubvolume>, Errno> {
    let mut nested = Vec::new();
    for reference in calls::references(enclosing)? {
        let cause = match calls::locate(enclosing, reference) {
            Ok(location) => {
                let path = location.path();
                let top = path.split('/').next().unwrap_or_default();
                if !is_internal_directory(top) && Some(top) != snapshots {
                    nested.push(NestedSubvolume { id: reference.id, location });
                }
                continue;
            }
            // Another node may just have deleted a snapshot.
            Err(Errno::NOENT) => continue,
            Err(Errno::ACCESS) => OmissionCause::BelowClosedDirectory,
            Err(Errno::NAMETOOLONG) => OmissionCause::BelowLongPath,
            Err(errno) => OmissionCause::BelowDamage(errno.to_string()),
        };
        omitted.push(OmittedSubvolume { path: path.to_owned(), cause });
    }
    Ok(nested)
}

/// The subvolumes with files of clients below a directory.
#[derive(Default, Debug)]
pub struct Survey {
    /// Parents come first.
    pub paths: Vec<String>,
    /// The subvolumes that cannot be opened. Those within them are unknown.
    pub omitted: Vec<OmittedSubvolume>,
}

impl Survey {
    pub(in crate::local) fn of(root: &OwnedFd, snapshots: Option<&str>) -> Result<Survey, Errno> {
        let mut survey = Survey::default();
        survey.add_beneath(root, "", snapshots)?;
        Ok(survey)
    }

    fn add_beneath(
        &mut self,
        enclosing: &OwnedFd,
        path: &str,
        snapshots: Option<&str>,
    ) -> Result<(), Errno> {
        for nested in directly_within(enclosing, path, snapshots, &mut self.omitted)? {
            let path = join(path, &nested.location);
            let position = self.paths.len();
            match nested.open(enclosing).and_then(|fd| self.add_beneath(&fd, &path, None)) {
                Ok(()) => self.paths.insert(position, path),
                Err(errno) => self.omitted.push(omission(path, errno)),
            }
        }
        Ok(())
    }
}

/// The path on the volume of a subvolume within the one at `enclosing`.
pub fn join(enclosing: &str, location: &Location) -> String {
    match enclosing {
        "" => location.path(),
        _ => format!("{enclosing}/{}", location.path()),
    }
}

/// Describes a subvolume that could not be opened or copied.
pub fn omission(path: String, errno: Errno) -> OmittedSubvolume {
    let cause = match errno {
        Errno::PERM | Errno::ACCESS => OmissionCause::ForeignOwner,
        Errno::NOENT | Errno::NOTDIR | Errno::LOOP => OmissionCause::Displaced,
        Errno::NAMETOOLONG => OmissionCause::LongPath,
        errno => OmissionCause::Failure(errno.to_string()),
    };
    OmittedSubvolume { path, cause }
}

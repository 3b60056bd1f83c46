//! Settings of a share whose files are also used by programs on the host.

use core::fmt;

use super::ShareSettings;

/// Read, write and execute for owner, group and others.
const PERMISSION_BITS: u32 = 0o777;
/// Permissions that the server, as the owner, needs on its files.
const OWNER_FILE_MODE: u32 = 0o600;
/// Permissions that the server, as the owner, needs on its directories.
const OWNER_DIRECTORY_MODE: u32 = 0o700;

/// When a share grants leases on directories.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum DirectoryLeases {
    /// Only if the node is notified of every change to the directory, so that it can break the lease.
    #[default]
    Auto,
    /// On every directory. Only changes by SMB clients break the lease.
    Always,
    Never,
}

impl DirectoryLeases {
    /// All values. The position is the number in the log and in the admin protocol.
    pub const ALL: [DirectoryLeases; 3] =
        [DirectoryLeases::Auto, DirectoryLeases::Always, DirectoryLeases::Never];

    /// The name on the command line and in exported settings.
    pub fn name(self) -> &'static str {
        match self {
            DirectoryLeases::Auto => "auto",
            DirectoryLeases::Always => "always",
            DirectoryLeases::Never => "never",
        }
    }

    /// The inverse of [`DirectoryLeases::name`].
    pub fn from_name(name: &str) -> Option<DirectoryLeases> {
        DirectoryLeases::ALL.into_iter().find(|value| value.name() == name)
    }

    /// The value with this position in [`DirectoryLeases::ALL`].
    pub fn from_number(number: u32) -> Option<DirectoryLeases> {
        DirectoryLeases::ALL.get(usize::try_from(number).ok()?).copied()
    }
}

/// A mode that a share cannot give to new files or directories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InvalidMode {
    mode: u32,
    /// The permissions that the mode has to include.
    required: u32,
}

impl fmt::Display for InvalidMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let InvalidMode { mode, required } = self;
        write!(f, "the mode {mode:04o} is not between {required:04o} and 0777: ")?;
        f.write_str(match mode & !PERMISSION_BITS {
            0 => "the server owns what it creates, and needs the owner's permissions",
            _ => "give only permission bits. New directories inherit the set-group-id bit",
        })
    }
}

impl core::error::Error for InvalidMode {}

impl ShareSettings {
    /// Checks `file_mode` and `directory_mode`.
    ///
    /// # Errors
    /// A mode has other bits than permissions, or locks the server out.
    pub fn check_modes(&self) -> Result<(), InvalidMode> {
        let check = |mode: Option<u32>, required| match mode {
            Some(mode) if mode & !PERMISSION_BITS != 0 || mode & required != required => {
                Err(InvalidMode { mode, required })
            }
            _ => Ok(()),
        };
        check(self.file_mode, OWNER_FILE_MODE)?;
        check(self.directory_mode, OWNER_DIRECTORY_MODE)
    }
}

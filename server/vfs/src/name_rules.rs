//! Rules for the names of files, streams and extended attributes ([MS-FSCC] 2.1.5).
//!
//! These rules also decide which names of the storage clients see. A name that clients could not use,
//! even with the replacements of [`crate::name_translation`], is hidden.

use thiserror::Error;

use super::byte_names::{encode_name, is_canonical_name};
use crate::name_translation;

/// The longest component, in UTF-16 units ([MS-FSCC] 2.1.5).
pub const MAX_NAME_UNITS: usize = 255;

/// The longest component in bytes, as Linux file systems store it, mostly in UTF-8. A name of fewer
/// than 256 units can be longer than this, and is then refused as too long.
pub const MAX_NAME_BYTES: usize = 255;

/// The directory at the root of a volume in which objects are created before they get their names. It
/// is hidden, and cannot be reached by name.
pub const STAGING_DIRECTORY: &str = ".holdfast";

/// The directory in the staging directory with the snapshots of `holdfast backup`.
pub const BACKUP_DIRECTORY: &str = ".holdfast/backup";

/// The directory with the settings and secrets of `holdfast backup`. Only root can enter it.
pub const BACKUP_TARGET_DIRECTORY: &str = ".holdfast/backup-target";

/// Exists while `holdfast backup restore` fills the volume, and after an interruption of that.
pub const RESTORATION_DIRECTORY: &str = ".holdfast/backup/restoration";

/// The directory with the staged and the replaced files of `holdfast restore`, at the root of a volume and of each subvolume.
pub const RESTORES_DIRECTORY: &str = ".holdfast/restores";

/// The directory at the root of a btrfs volume with its snapshots, unless the configuration names another one.
pub const BTRFS_SNAPSHOT_DIRECTORY: &str = ".holdfast-snapshots";
/// A directory that is created in this one is a snapshot of CephFS.
pub const CEPH_SNAPSHOT_DIRECTORY: &str = ".snap";

/// Prefix of orphans in the staging directory: files that were unlinked while clients have them open. The number of the
/// step that removed the name follows.
pub const ORPHAN_PREFIX: &str = "nameless-";

/// The directory at the root of a volume for the storage tests of `holdfast doctor`. It is hidden, and cannot be
/// reached by name.
pub const DOCTOR_DIRECTORY: &str = ".holdfast-doctor";

/// The directory at the root of a volume for streams that are too large for an attribute of their
/// file. It is hidden, and cannot be reached by name.
pub const STREAMS_DIRECTORY: &str = ".holdfast-streams";

/// All directories that the server has at the root of a volume.
pub const INTERNAL_DIRECTORIES: [&str; 3] =
    [STAGING_DIRECTORY, DOCTOR_DIRECTORY, STREAMS_DIRECTORY];

/// The longest name of a stream in bytes of UTF-8. Linux has no room for more in the name of an attribute.
pub const MAX_STREAM_NAME: usize = 229;

/// Why a component cannot be a name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum NameError {
    /// Nothing between two separators.
    #[error("it is empty")]
    Empty,
    /// `.` or `..`.
    #[error("it is a dot name")]
    DotName,
    /// Longer than a name can be.
    #[error("it is too long")]
    TooLong,
    /// A control character, one of `"*/:<>?\|`, or characters for bytes that make up valid UTF-8
    /// ([`super::byte_names`]).
    #[error("it holds a reserved character")]
    ReservedCharacter,
    /// The name is reserved for the server's own use.
    #[error("the server reserves this name")]
    Reserved,
}

/// Checks whether `name` can name a file. Wildcards are refused, too, because a search pattern is no name.
pub fn check_name(name: &str) -> Result<(), NameError> {
    if name.is_empty() {
        return Err(NameError::Empty);
    }
    if name == "." || name == ".." {
        return Err(NameError::DotName);
    }
    // Neither encoding has more units than UTF-8 has bytes.
    if name.len() > MAX_NAME_BYTES && encode_name(name).len() > MAX_NAME_BYTES
        || name.len() > MAX_NAME_UNITS && name.encode_utf16().count() > MAX_NAME_UNITS
    {
        return Err(NameError::TooLong);
    }
    if has_reserved_char(name) || !is_canonical_name(name) {
        return Err(NameError::ReservedCharacter);
    }
    Ok(())
}

/// True for the name of a stream. It begins with a colon, which the name of a file cannot contain.
pub fn is_stream(name: &str) -> bool {
    name.starts_with(':')
}

/// Checks whether `name`, with its colon, can name a stream ([MS-FSCC] 2.1.5.3).
pub fn check_stream_name(name: &str) -> Result<(), NameError> {
    let name = name.strip_prefix(':').ok_or(NameError::ReservedCharacter)?;
    if name.is_empty() {
        return Err(NameError::Empty);
    }
    if name.len() > MAX_STREAM_NAME {
        return Err(NameError::TooLong);
    }
    match name.contains(['\\', '/', ':', '\0']) {
        true => Err(NameError::ReservedCharacter),
        false => Ok(()),
    }
}

/// True if clients can use `name`, perhaps with replaced characters. Listings show only such names.
pub fn is_listable(name: &str) -> bool {
    !is_stream(name) && check_name(&name_translation::to_client_name(name)).is_ok()
}

/// True for the names of the server's own directories, regardless of case. Only ASCII folds to ASCII.
/// The names are reserved only at the root of a volume.
pub fn is_internal_directory(name: &str) -> bool {
    INTERNAL_DIRECTORIES.iter().any(|internal| name.eq_ignore_ascii_case(internal))
}

/// The longest name of an extended attribute: the limit of Linux without the prefix `user.`.
pub const MAX_ATTRIBUTE_NAME: usize = 250;

/// Checks whether `name` can name an extended attribute of a client ([MS-FSCC] 2.4.16). Linux clients send names
/// in UTF-8.
pub fn check_attribute_name(name: &str) -> Result<(), NameError> {
    if name.is_empty() {
        return Err(NameError::Empty);
    }
    if name.len() > MAX_ATTRIBUTE_NAME {
        return Err(NameError::TooLong);
    }
    let reserved = |c: char| is_reserved_char(c) || matches!(c, '+' | ',' | ';' | '=' | '[' | ']');
    if name.chars().any(reserved) {
        return Err(NameError::ReservedCharacter);
    }
    if is_internal_attribute(name) {
        return Err(NameError::Reserved);
    }
    Ok(())
}

/// True for extended attributes in which servers store their own data: Holdfast, and a Samba that
/// served the tree before.
pub fn is_internal_attribute(name: &str) -> bool {
    const INTERNAL_PREFIXES: [&str; 5] =
        ["HOLDFAST.", "DOSATTRIB", "DOSSTREAM.", "SAMBA_PAI", "SMBREPARSE"];
    let upper = name.to_ascii_uppercase();
    INTERNAL_PREFIXES.iter().any(|internal| upper.starts_with(internal))
}

/// True if [`is_reserved_char`] holds for a character of `name`. Listings check every name, and a table needs no branches.
pub(super) fn has_reserved_char(name: &str) -> bool {
    static IS_RESERVED_BYTE: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0_u8;
        while byte.is_ascii() {
            table[byte as usize] = is_reserved_char(byte as char);
            byte += 1;
        }
        table
    };
    name.bytes().fold(false, |found, byte| found | IS_RESERVED_BYTE[usize::from(byte)])
}

/// Characters that no component may hold: the controls and `"*/:<>?\|`.
const fn is_reserved_char(c: char) -> bool {
    matches!(c, '\0'..='\x1f' | '"' | '*' | '/' | ':' | '<' | '>' | '?' | '\\' | '|')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_names_are_accepted() {
        let plain = ["a", ".profile", "a b", "ÄÖ.txt", "con", "日本語", "a..b", "~$x.docx"];
        // Programs on Windows cannot use these names, but [MS-FSCC] 2.1.5.2 allows them.
        for name in plain.into_iter().chain(["a.", "a ", "..."]) {
            assert_eq!(check_name(name), Ok(()), "{name}");
        }
        assert_eq!(check_name(&"x".repeat(255)), Ok(()));
    }

    #[test]
    fn streams_have_other_names_than_files() {
        for name in [":a", ":\x05Stream\n One", ":?D*a", ":con.", ":Zone.Identifier"] {
            assert!(is_stream(name));
            assert_eq!(check_stream_name(name), Ok(()), "{name:?}");
            assert_eq!(check_name(name), Err(NameError::ReservedCharacter));
        }
        for name in [":a:b", ":a/b", ":a\\b", ":a\0", "a"] {
            assert_eq!(check_stream_name(name), Err(NameError::ReservedCharacter), "{name:?}");
        }
        assert_eq!(check_stream_name(":"), Err(NameError::Empty));
        assert_eq!(check_stream_name(&format!(":{}", "x".repeat(235))), Err(NameError::TooLong));
    }

    #[test]
    fn invalid_names_are_refused() {
        use NameError::*;
        for (name, expected) in [
            ("", Empty),
            (".", DotName),
            ("..", DotName),
            ("a/b", ReservedCharacter),
            ("a\\b", ReservedCharacter),
            ("a:b", ReservedCharacter),
            ("a\0", ReservedCharacter),
            ("a\x1f", ReservedCharacter),
            ("*.txt", ReservedCharacter),
            ("a?", ReservedCharacter),
            ("a\"", ReservedCharacter),
            ("<", ReservedCharacter),
            (">", ReservedCharacter),
            ("|", ReservedCharacter),
        ] {
            assert_eq!(check_name(name), Err(expected), "{name:?}");
        }
        assert_eq!(check_name(&"x".repeat(256)), Err(TooLong));
        // 100 characters, 300 bytes: valid for clients, but too long for Linux file systems.
        assert_eq!(check_name(&"語".repeat(100)), Err(TooLong));
    }
}

//! Asks `btrfs send` whether a snapshot differs from its parent, without a connection to the other site.
//!
//! The transaction numbers of a subvolume cannot tell that: the replay of the log after a crash does not advance them.

use std::path::Path;
use std::process::Stdio;

use holdfast_vfs::name_rules::STAGING_DIRECTORY;

use super::stream::send_command;

/// A stream without changes is shorter than this.
const STREAM_BYTES_MAX: u64 = 1024;
/// The magic string and the version.
const STREAM_HEADER_BYTES: usize = 17;
/// The length of the attributes, the command, and a checksum.
const COMMAND_HEADER_BYTES: usize = 10;
const SNAPSHOT: u16 = 2;
const UTIMES: u16 = 20;
const END: u16 = 21;
const PATH_ATTRIBUTE: u16 = 15;

/// True if both read-only snapshots certainly have the same files.
pub fn is_unchanged(snapshot: &Path, parent: &Path) -> anyhow::Result<bool> {
    let btrfs = send_command()?.args(["--no-data", "-p"]).arg(parent).arg(snapshot);
    let stream =
        btrfs.spawn("btrfs send", Stdio::null(), Stdio::piped())?.short_output(STREAM_BYTES_MAX);
    // The transfer that follows a failure meets its cause again, and reports it.
    Ok(matches!(stream, Ok(Some(stream)) if changes_nothing(&stream)))
}

/// Each run empties the staging directory in its snapshot, which gives that directory new times.
fn changes_nothing(stream: &[u8]) -> bool {
    let length = STAGING_DIRECTORY.len() as u16;
    let staging_path =
        [&PATH_ATTRIBUTE.to_le_bytes(), &length.to_le_bytes(), STAGING_DIRECTORY.as_bytes()]
            .concat();
    let mut rest = stream.get(STREAM_HEADER_BYTES..).unwrap_or_default();
    while let Some((command, attributes, following)) = split_command(rest) {
        match command {
            SNAPSHOT => {}
            UTIMES if attributes.starts_with(&staging_path) => {}
            _ => return command == END && following.is_empty(),
        }
        rest = following;
    }
    false
}

/// The first command, its attributes, and the rest.
fn split_command(commands: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let length = u32::from_le_bytes(*commands.first_chunk()?);
    let command = u16::from_le_bytes(*commands.get(4..)?.first_chunk()?);
    let (attributes, rest) =
        commands.get(COMMAND_HEADER_BYTES..)?.split_at_checked(length as usize)?;
    Some((command, attributes, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(commands: &[(u16, &str)]) -> Vec<u8> {
        let mut stream = b"btrfs-stream\0\x01\0\0\0".to_vec();
        for (command, path) in commands {
            stream.extend((path.len() as u32 + 4).to_le_bytes());
            stream.extend(command.to_le_bytes());
            stream.extend([0; 4]);
            stream.extend(PATH_ATTRIBUTE.to_le_bytes());
            stream.extend((path.len() as u16).to_le_bytes());
            stream.extend(path.bytes());
        }
        stream
    }

    #[test]
    fn only_the_times_of_the_staging_directory_are_no_change() {
        let with = |command| stream(&[(SNAPSHOT, "256-1"), command, (END, "")]);
        assert!(changes_nothing(&stream(&[(SNAPSHOT, "256-1"), (END, "")])));
        assert!(changes_nothing(&with((UTIMES, ".holdfast"))));
        assert!(!changes_nothing(&with((UTIMES, ".holdfast2"))));
        assert!(!changes_nothing(&with((UTIMES, ""))));
        assert!(!changes_nothing(&with((4, ".holdfast"))));
        assert!(!changes_nothing(&stream(&[(SNAPSHOT, "256-1")])));
    }
}

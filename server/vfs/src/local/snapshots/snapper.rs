//! The times of snapper's snapshots, whose names are numbers.

use std::fs::File;
use std::io::{self, Read};

use holdfast_proto::types::{DateTime, FileTime};
use rustix::fs::OFlags;
use rustix::io::Errno;

use crate::VolumePath;
use crate::local::volume::VolumeState;

/// The file in the directory of a snapshot that describes it.
const INFO_FILE: &str = "info.xml";
/// Number of bytes of that file that are read. The time precedes all text that users supply.
const INFO_BYTES_READ: u64 = 4096;

/// The time of the snapshot in `directory`. `None` if it has no description, as while snapper creates or deletes it.
pub(super) fn time_of(
    volume: &VolumeState,
    directory: &VolumePath,
) -> io::Result<Option<FileTime>> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK;
    let file = match volume.open_path(&directory.join(INFO_FILE), flags) {
        Err(Errno::NOENT | Errno::NOTDIR) => return Ok(None),
        opened => File::from(opened?),
    };
    let mut info = Vec::new();
    file.take(INFO_BYTES_READ).read_to_end(&mut info)?;
    let time = parse_date(&String::from_utf8_lossy(&info));
    time.map(Some).ok_or_else(|| io::Error::other(format!("{INFO_FILE} has no valid <date>")))
}

/// Finds `<date>2024-02-29 13:00:00</date>`, which is in UTC.
fn parse_date(info: &str) -> Option<FileTime> {
    let (date, _) = info.split_once("<date>")?.1.split_once("</date>")?;
    let fields = date.split(['-', ' ', ':']).map(|field| field.parse::<u16>().ok().map(u64::from));
    let [year, month, day, hour, minute, second] = fields.collect::<Option<Vec<_>>>()?[..] else {
        return None;
    };
    DateTime { year, month, day, hour, minute, second }.to_file_time()
}

//! Turns the writes of zeros in a stream of `btrfs send`, version 2, into holes.
//!
//! Before Linux 6.17, a stream with a parent has zeros for every hole of a changed range. Trimming a thin virtual disk would
//! send all its empty space, and allocate it at the other site. Numbers and layouts are those of btrfs's "Send stream format".

use std::io::{self, Read, Write};

const STREAM_HEADER_BYTES: u64 = 17;
/// The length of the attributes, the command, and the checksum.
const COMMAND_HEADER_BYTES: usize = 10;
const COMMAND_WRITE: u16 = 15;
const COMMAND_FALLOCATE: u16 = 23;
const ATTRIBUTE_SIZE: u16 = 4;
const ATTRIBUTE_PATH: u16 = 15;
const ATTRIBUTE_OFFSET: u16 = 18;
/// Comes last, and has no length.
const ATTRIBUTE_DATA: u16 = 19;
const ATTRIBUTE_FALLOCATE_MODE: u16 = 25;
const PUNCH_HOLE_AND_KEEP_SIZE: u32 = 3;
/// A shorter hole frees nothing.
static ZERO_BLOCK: [u8; 4096] = [0; _];

struct ZeroRun {
    path: Vec<u8>,
    start: u64,
    end: u64,
}

/// A stream that breaks off is passed on as it is, so that its receiver fails.
pub fn copy(from: &mut dyn Read, to: &mut dyn Write) -> io::Result<()> {
    io::copy(&mut from.take(STREAM_HEADER_BYTES), to)?;
    let mut run: Option<ZeroRun> = None;
    let mut command = Vec::new();
    loop {
        command.clear();
        from.take(COMMAND_HEADER_BYTES as u64).read_to_end(&mut command)?;
        let Some(length) = command.first_chunk().map(|bytes| u32::from_le_bytes(*bytes)) else {
            return to.write_all(&command);
        };
        from.take(length.into()).read_to_end(&mut command)?;
        match (&mut run, ZeroRun::of(&command)) {
            (Some(run), Some(next)) if run.end == next.start && run.path == next.path => {
                run.end = next.end
            }
            (_, next) => {
                if let Some(ended) = run {
                    ended.write(to)?;
                }
                if next.is_none() {
                    to.write_all(&command)?;
                }
                run = next;
            }
        }
    }
}

impl ZeroRun {
    /// None unless the command writes nothing but zeros.
    fn of(command: &[u8]) -> Option<ZeroRun> {
        let (header, attributes) = command.split_at_checked(COMMAND_HEADER_BYTES)?;
        if header[4..6] != COMMAND_WRITE.to_le_bytes() {
            return None;
        }
        let (path, attributes) = split_attribute(attributes, ATTRIBUTE_PATH)?;
        let (offset, attributes) = split_attribute(attributes, ATTRIBUTE_OFFSET)?;
        let data = attributes.strip_prefix(&ATTRIBUTE_DATA.to_le_bytes())?;
        let is_zero = |block: &[u8]| *block == ZERO_BLOCK[..block.len()];
        if data.len() < ZERO_BLOCK.len() || !data.chunks(ZERO_BLOCK.len()).all(is_zero) {
            return None;
        }
        let start = u64::from_le_bytes(offset.try_into().ok()?);
        Some(ZeroRun { path: path.to_vec(), start, end: start.checked_add(data.len() as u64)? })
    }

    /// The sender relies on the write to extend the file, which a hole does not. So the last byte is written first.
    fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        let path = attribute(ATTRIBUTE_PATH, &self.path);
        let last_byte = [
            path.clone(),
            attribute(ATTRIBUTE_OFFSET, &(self.end - 1).to_le_bytes()),
            [&ATTRIBUTE_DATA.to_le_bytes()[..], &[0]].concat(),
        ];
        to.write_all(&encode_command(COMMAND_WRITE, &last_byte.concat()))?;
        let hole = [
            path,
            attribute(ATTRIBUTE_FALLOCATE_MODE, &PUNCH_HOLE_AND_KEEP_SIZE.to_le_bytes()),
            attribute(ATTRIBUTE_OFFSET, &self.start.to_le_bytes()),
            attribute(ATTRIBUTE_SIZE, &(self.end - self.start).to_le_bytes()),
        ];
        to.write_all(&encode_command(COMMAND_FALLOCATE, &hole.concat()))
    }
}

/// The value of the first attribute, and what follows it.
fn split_attribute(attributes: &[u8], kind: u16) -> Option<(&[u8], &[u8])> {
    let (length, rest) = attributes.strip_prefix(&kind.to_le_bytes())?.split_first_chunk()?;
    rest.split_at_checked(u16::from_le_bytes(*length).into())
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    [&kind.to_le_bytes()[..], &(value.len() as u16).to_le_bytes(), value].concat()
}

fn encode_command(kind: u16, attributes: &[u8]) -> Vec<u8> {
    let length = (attributes.len() as u32).to_le_bytes();
    let mut command = [&length[..], &kind.to_le_bytes(), &[0; 4], attributes].concat();
    // btrfs inverts its CRC-32C neither at the start nor at the end.
    let checksum = !crc32c::crc32c_append(!0, &command);
    command[6..COMMAND_HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &[u8] = b"btrfs-stream\0\x02\0\0\0";

    fn write(path: &str, offset: u64, data: &[u8]) -> Vec<u8> {
        let path = attribute(ATTRIBUTE_PATH, path.as_bytes());
        let offset = attribute(ATTRIBUTE_OFFSET, &offset.to_le_bytes());
        encode_command(
            COMMAND_WRITE,
            &[&path[..], &offset, &ATTRIBUTE_DATA.to_le_bytes(), data].concat(),
        )
    }

    fn filtered(mut stream: &[u8]) -> Vec<u8> {
        let mut output = Vec::new();
        copy(&mut stream, &mut output).unwrap();
        output
    }

    #[test]
    fn only_adjacent_zeros_of_one_file_become_one_hole() {
        let end = encode_command(21, &[]);
        let writes = [("a", 0), ("a", 4096), ("a", 12288), ("b", 16384)];
        let writes = writes.map(|(path, offset)| write(path, offset, &ZERO_BLOCK)).concat();
        let mut expected = HEADER.to_vec();
        for (path, start, end) in [("a", 0, 8192), ("a", 12288, 16384), ("b", 16384, 20480)] {
            ZeroRun { path: path.into(), start, end }.write(&mut expected).unwrap();
        }
        assert_eq!(filtered(&[HEADER, &writes, &end].concat()), [expected, end].concat());
    }

    #[test]
    fn other_data_passes_unchanged_wherever_the_stream_ends() {
        let stream =
            [HEADER, &write("a", 0, &[0; 10]), &write("a", 10, &[&[1][..], &ZERO_BLOCK].concat())]
                .concat();
        for length in 0..=stream.len() {
            assert_eq!(filtered(&stream[..length]), stream[..length]);
        }
    }
}

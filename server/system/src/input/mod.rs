//! Bounded reading of what people supply: files that they save, and lines on standard input.
//!
//! Text is UTF-8, or UTF-16 with a byte order mark. Callers get it without the mark and with `\n` as the only line end,
//! so that the editor makes no difference. Other encodings cannot be distinguished reliably, and are refused.

mod decoding;
mod display;
#[cfg(test)]
mod tests;

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

use zeroize::Zeroizing;

pub use decoding::{EncodingProblem, decode};
pub use display::{acts_on_display, printable};

/// The size limit of one kind of input. `docs/input-files.md` lists all of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SizeLimit {
    /// The kind of input in messages, with its article.
    kind: &'static str,
    pub bytes: usize,
}

impl SizeLimit {
    pub const CONFIGURATION: SizeLimit = SizeLimit { kind: "a configuration file", bytes: 1 << 20 };
    pub const DIALOGUE: SizeLimit = SizeLimit { kind: "a dialogue", bytes: 1 << 20 };
    pub const PLAN: SizeLimit = SizeLimit { kind: "a plan", bytes: 1 << 20 };
    /// About twice the export of the most users that a cluster holds, and less than an admin message.
    pub const SETTINGS: SizeLimit = SizeLimit { kind: "a settings file", bytes: 60 << 20 };
    pub const USER_LIST: SizeLimit = SizeLimit { kind: "a list of users", bytes: 4 << 20 };
    pub const KEYTAB: SizeLimit = SizeLimit { kind: "a keytab", bytes: 1 << 20 };
    pub const PEM_FILE: SizeLimit = SizeLimit { kind: "a certificate file", bytes: 1 << 20 };
    pub const VOLUME_ID_FILE: SizeLimit = SizeLimit { kind: "a volume id file", bytes: 64 << 10 };
    pub const PASSWORD: SizeLimit = SizeLimit { kind: "the line with a password", bytes: 4 << 10 };
    pub const TOKEN: SizeLimit = SizeLimit { kind: "the line with a token", bytes: 4 << 10 };
    pub const ANSWER: SizeLimit = SizeLimit { kind: "an answer", bytes: 4 << 10 };
}

impl fmt::Display for SizeLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bytes >> 20 {
            0 => write!(f, "{} has at most {} KiB", self.kind, self.bytes >> 10),
            mebibytes => write!(f, "{} has at most {mebibytes} MiB", self.kind),
        }
    }
}

/// Reason why input cannot be used. Callers add the name of the file.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("too large: {0}; check that this is the right input")]
    TooLarge(SizeLimit),
    /// `line` counts from 1.
    #[error("line {line}: {problem}")]
    Encoding { line: usize, problem: EncodingProblem },
    #[error("the line has a carriage return (CR) before its end; remove that")]
    CarriageReturnInLine,
}

impl From<InputError> for io::Error {
    fn from(error: InputError) -> io::Error {
        match error {
            InputError::Io(error) => error,
            other => io::Error::new(io::ErrorKind::InvalidData, other),
        }
    }
}

/// Reads a source to its end. An endless source is refused one byte after the limit.
pub fn read_bytes(source: impl Read, limit: SizeLimit) -> Result<Vec<u8>, InputError> {
    let mut bytes = Vec::new();
    source.take(limit.bytes as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limit.bytes {
        return Err(InputError::TooLarge(limit));
    }
    Ok(bytes)
}

/// Reads a binary file.
pub fn read_file(path: &Path, limit: SizeLimit) -> Result<Vec<u8>, InputError> {
    read_bytes(File::open(path)?, limit)
}

/// Reads text to its end.
pub fn read_text(source: impl Read, limit: SizeLimit) -> Result<String, InputError> {
    decode(&read_bytes(source, limit)?)
}

/// Reads a text file.
pub fn read_text_file(path: &Path, limit: SizeLimit) -> Result<String, InputError> {
    read_text(File::open(path)?, limit)
}

/// Reads keys and certificates, without blanks at the ends of lines. PEM is ASCII, so that comments between its
/// sections may be in any 8-bit encoding.
pub fn read_pem(source: impl Read) -> Result<String, InputError> {
    let bytes = Zeroizing::new(read_bytes(source, SizeLimit::PEM_FILE)?);
    let text = Zeroizing::new(match decode(&bytes) {
        Err(InputError::Encoding { problem: EncodingProblem::NotUtf8, .. }) => {
            decode(String::from_utf8_lossy(&bytes).as_bytes())?
        }
        decoded => decoded?,
    });
    Ok(text.lines().flat_map(|line| [trim_line(line), "\n"]).collect())
}

/// Reads the first line, without its end. Blanks stay, because they may belong to a password. This does not wait for
/// the end of the source, which a script may keep open.
///
/// # Errors
/// Text follows a CR. Taking that for the line's end could silently shorten a password.
pub fn read_line(source: impl BufRead, limit: SizeLimit) -> Result<Zeroizing<String>, InputError> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(limit.bytes + 1));
    for byte in source.bytes() {
        bytes.push(byte?);
        if bytes.len() > limit.bytes {
            return Err(InputError::TooLarge(limit));
        }
        if decoding::ends_with_line_feed(&bytes) {
            break;
        }
    }
    let mut line = Zeroizing::new(decode(&bytes)?);
    let length = line.trim_end_matches('\n').len();
    line.truncate(length);
    if line.contains('\n') {
        return Err(InputError::CarriageReturnInLine);
    }
    Ok(line)
}

/// Removes the blanks around a line, and the byte order mark that concatenated files have at the start of one.
pub fn trim_line(line: &str) -> &str {
    line.trim_start_matches(decoding::BYTE_ORDER_MARK).trim()
}

/// Adds the likely cause to a parser's message if the line at `offset` has a no-break space. Text from a web page or a
/// word processor has them, and they look like blanks.
pub fn explain_syntax_error(text: &str, offset: usize, message: &str) -> String {
    let (before, after) = text.split_at(text.floor_char_boundary(offset));
    let line = [before.rsplit('\n').next(), after.split('\n').next()];
    match line.into_iter().flatten().any(|part| part.contains('\u{a0}')) {
        true => format!("{message}; this line has a no-break space (U+00A0): type a plain space"),
        false => message.to_owned(),
    }
}

/// Finds the line of a byte offset in logarithmic time, so that a file with many errors is reported in linear time.
#[derive(Debug)]
pub struct LineIndex {
    /// Offsets of all line ends, in ascending order.
    line_ends: Vec<usize>,
}

impl LineIndex {
    pub fn new(text: &str) -> LineIndex {
        LineIndex { line_ends: text.match_indices('\n').map(|(offset, _)| offset).collect() }
    }

    /// The number of the line, from 1.
    pub fn line_of(&self, offset: usize) -> usize {
        1 + self.line_ends.partition_point(|end| *end < offset)
    }
}

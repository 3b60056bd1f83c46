//! Converts the bytes of a text file to a string with `\n` as the only line end.

use super::InputError;

pub(super) const BYTE_ORDER_MARK: char = '\u{feff}';
/// Ctrl-Z, with which `copy` on Windows ends the text files that it concatenates.
const END_OF_FILE_MARK: char = '\u{1a}';

/// Reason why bytes are not text, with the remedy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EncodingProblem {
    #[error(
        "save the file as UTF-8: this line has a character in another encoding, such as Latin-1"
    )]
    NotUtf8,
    #[error("save the file as UTF-8: it begins as UTF-16, but this line is not valid UTF-16")]
    NotUtf16,
    #[error(
        "save the file as UTF-8: this line has a zero byte, as in binary files, in UTF-32, and in UTF-16 \
         without a byte order mark"
    )]
    ZeroByte,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark.
///
/// # Errors
/// The first line that is in neither encoding.
pub fn decode(bytes: &[u8]) -> Result<String, InputError> {
    let (valid, problem) = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16_prefix(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16_prefix(rest, u16::from_be_bytes),
        _ => utf8_prefix(bytes),
    };
    let text = normalize(valid);
    let (offset, problem) = match (text.find('\0'), problem) {
        (Some(offset), _) => (offset, EncodingProblem::ZeroByte),
        (None, Some(problem)) => (text.len(), problem),
        (None, None) => return Ok(text),
    };
    Err(InputError::Encoding { line: 1 + text[..offset].matches('\n').count(), problem })
}

/// True if the bytes end with LF in their encoding.
pub(super) fn ends_with_line_feed(bytes: &[u8]) -> bool {
    let has_whole_units = bytes.len().is_multiple_of(2);
    match bytes {
        [0xff, 0xfe, rest @ ..] => has_whole_units && matches!(rest, [.., b'\n', 0]),
        [0xfe, 0xff, rest @ ..] => has_whole_units && matches!(rest, [.., 0, b'\n']),
        _ => matches!(bytes, [.., b'\n']),
    }
}

/// The text up to the first invalid sequence, and the problem if there is such a sequence.
fn utf8_prefix(bytes: &[u8]) -> (String, Option<EncodingProblem>) {
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    (valid.to_owned(), (valid.len() < bytes.len()).then_some(EncodingProblem::NotUtf8))
}

/// The text up to the first invalid code unit, and the problem if there is such a unit.
fn utf16_prefix(bytes: &[u8], unit_of: fn([u8; 2]) -> u16) -> (String, Option<EncodingProblem>) {
    let (pairs, remainder) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for decoded in char::decode_utf16(pairs.iter().copied().map(unit_of)) {
        match decoded {
            Ok(character) => text.push(character),
            Err(_) => return (text, Some(EncodingProblem::NotUtf16)),
        }
    }
    (text, (!remainder.is_empty()).then_some(EncodingProblem::NotUtf16))
}

/// Removes the marks at the start and the end of a file, and converts line ends. CR CR LF, which results when CR LF is
/// converted for Windows again, is one line end.
fn normalize(mut text: String) -> String {
    if text.ends_with(END_OF_FILE_MARK) {
        text.pop();
    }
    let marks = text.len() - text.trim_start_matches(BYTE_ORDER_MARK).len();
    text.drain(..marks);
    if text.contains('\r') {
        text = text.replace("\r\r\n", "\n").replace("\r\n", "\n").replace('\r', "\n");
    }
    text
}

//! Text for names that are not UTF-8. Tools with another character set leave such names on the storage, for example
//! `Gesch\xe4ft` in Latin-1.
//!
//! The server handles all names as text. Each byte that is not part of valid UTF-8 becomes one character of Unicode's
//! Private Use Area, U+EF80 to U+EFFF. The byte can be restored from that character. Clients can therefore open, rename
//! and delete such a file by the name that they see.
//!
//! Each name of the storage has one text, and each text stands for at most one name. If the name of a file really
//! contains one of these characters, its three bytes are replaced in the same way.
//!
//! A colon at the beginning of a name is replaced, too, because the server recognizes the names of streams by it.

use std::borrow::Cow;

/// Code point of the escape for byte 0. The escape for any other byte is this plus the byte.
const ESCAPE_BASE: u32 = 0xEF00;
/// First UTF-8 byte of every escape.
const ESCAPE_LEAD_BYTE: u8 = 0xEE;

/// Converts a name of the storage to the text that the server uses for it.
pub fn decode_name(name: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(name)
        && !contains_escapes(text)
        && !text.starts_with(':')
    {
        return Cow::Borrowed(text);
    }
    let mut text = String::with_capacity(3 * name.len());
    let name = match name.strip_prefix(b":") {
        Some(rest) => {
            text.extend(escape_byte(b':'));
            rest
        }
        None => name,
    };
    for chunk in name.utf8_chunks() {
        for c in chunk.valid().chars() {
            match unescape_char(c) {
                None => text.push(c),
                Some(_) => text.extend(c.encode_utf8(&mut [0; 4]).bytes().filter_map(escape_byte)),
            }
        }
        text.extend(chunk.invalid().iter().copied().filter_map(escape_byte));
    }
    Cow::Owned(text)
}

/// Converts a name or path that the server uses to the bytes that the storage has for it.
pub fn encode_name(text: &str) -> Cow<'_, [u8]> {
    if !contains_escapes(text) {
        return Cow::Borrowed(text.as_bytes());
    }
    let mut bytes = Vec::with_capacity(text.len());
    for c in text.chars() {
        match unescape_char(c) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Cow::Owned(bytes)
}

/// True if [`decode_name`] can return this text. False if its escapes form valid UTF-8, which is never escaped.
pub fn is_canonical_name(text: &str) -> bool {
    !contains_escapes(text) || decode_name(&encode_name(text)) == text
}

fn contains_escapes(text: &str) -> bool {
    text.as_bytes().contains(&ESCAPE_LEAD_BYTE) && text.chars().any(|c| unescape_char(c).is_some())
}

fn escape_byte(byte: u8) -> Option<char> {
    char::from_u32(ESCAPE_BASE + u32::from(byte))
}

fn unescape_char(c: char) -> Option<u8> {
    let byte = u8::try_from(u32::from(c).checked_sub(ESCAPE_BASE)?).ok()?;
    (byte >= 0x80 || byte == b':').then_some(byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_of_a_file_name_round_trip_as_text() {
        for (name, text) in [
            (&b"plain"[..], "plain"),
            ("Stra\u{df}e \u{e000}".as_bytes(), "Stra\u{df}e \u{e000}"),
            (b"Gesch\xe4ft.txt", "Gesch\u{efe4}ft.txt"),
            (b"\xff\xfe", "\u{efff}\u{effe}"),
            // Cut off in the middle of a character.
            (b"a\xe3\x81", "a\u{efe3}\u{ef81}"),
            (b":a:b", "\u{ef3a}a:b"),
            // The very character that stands for 0xe4.
            ("\u{efe4}".as_bytes(), "\u{efee}\u{efbf}\u{efa4}"),
        ] {
            assert_eq!(decode_name(name), text);
            assert_eq!(*encode_name(text), *name, "{text:?}");
            assert!(is_canonical_name(text));
        }
        // Valid UTF-8 and a colon inside a name have plain characters as their text.
        assert!(!is_canonical_name("\u{efc3}\u{efa4}"));
        assert!(!is_canonical_name("a\u{ef3a}"));
    }
}

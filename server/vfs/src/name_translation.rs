//! Replacements for characters that names on the storage have and [MS-FSCC] 2.1.5.2 forbids, such as the colon in
//! `a:b`.
//!
//! Clients see characters of Unicode's Private Use Area instead. macOS and Linux turn them back into the original ones,
//! because they use the same replacements for names of their own. Windows shows a strange character, and can open,
//! rename and delete the file. Names that clients create are stored as the clients spell them.
//!
//! A dot or a space at the end of a name is valid, so clients see it unchanged. macOS and Linux replace it in their
//! requests nevertheless, and those find the name, too.

use std::borrow::Cow;

use super::is_stream;
use super::name_rules::has_reserved_char;

/// The private character for a control character has this code plus that of the control character.
const CONTROL_REPLACEMENT_BASE: u32 = 0xF000;

/// Other forbidden characters, each with its replacement.
const REPLACEMENTS: [(char, char); 8] = [
    ('"', '\u{F020}'),
    ('*', '\u{F021}'),
    (':', '\u{F022}'),
    ('<', '\u{F023}'),
    ('>', '\u{F024}'),
    ('?', '\u{F025}'),
    ('\\', '\u{F026}'),
    ('|', '\u{F027}'),
];

/// Characters that clients replace only at the end of a name, each with its replacement.
const TRAILING_REPLACEMENTS: [(char, char); 2] = [(' ', '\u{F028}'), ('.', '\u{F029}')];

/// Converts a path of the storage to the path that clients see. The name of a stream follows that
/// of its file directly.
pub fn to_client_path(path: &str) -> String {
    let mut converted = String::with_capacity(path.len());
    for (index, name) in path.split('/').enumerate() {
        if is_stream(name) {
            converted.push_str(name);
            continue;
        }
        if index > 0 {
            converted.push('\\');
        }
        converted.push_str(&to_client_name(name));
    }
    converted
}

/// Converts a name of the storage to the name that clients see.
pub fn to_client_name(name: &str) -> Cow<'_, str> {
    if !has_reserved_char(name) {
        return Cow::Borrowed(name);
    }
    Cow::Owned(replace_chars(name, |c, _| {
        if c < ' ' {
            return char::from_u32(CONTROL_REPLACEMENT_BASE + u32::from(c));
        }
        REPLACEMENTS
            .iter()
            .find(|(original, _)| *original == c)
            .map(|(_, replacement)| *replacement)
    }))
}

/// Converts the name of a stream on the storage, without its leading colon, to the name that clients see. Of the
/// characters that are replaced in names of files, only two are invalid here ([MS-FSCC] 2.1.5.3).
pub fn to_client_stream_name(name: &str) -> String {
    replace_chars(name, |c, _| {
        let found = REPLACEMENTS.iter().find(|(original, _)| *original == c);
        found.filter(|_| matches!(c, ':' | '\\')).map(|(_, replacement)| *replacement)
    })
}

/// The character that clients may send in place of `last`, the last character of a name.
pub fn trailing_replacement(last: char) -> Option<char> {
    TRAILING_REPLACEMENTS
        .iter()
        .find(|(original, _)| *original == last)
        .map(|(_, replacement)| *replacement)
}

/// True for the characters that [`trailing_replacement`] returns.
pub fn is_trailing_replacement(c: char) -> bool {
    TRAILING_REPLACEMENTS.iter().any(|(_, replacement)| *replacement == c)
}

/// Converts a name from a client to the name of the storage for which it may stand. `None` if both would be equal.
pub fn to_storage_name(client_name: &str) -> Option<String> {
    let is_private = |c: char| ('\u{F001}'..='\u{F029}').contains(&c);
    if !client_name.contains(is_private) {
        return None;
    }
    let storage_name = replace_chars(client_name, |c, at_end| {
        if ('\u{F001}'..='\u{F01F}').contains(&c) {
            return char::from_u32(u32::from(c) - CONTROL_REPLACEMENT_BASE);
        }
        let end = if at_end { &TRAILING_REPLACEMENTS[..] } else { &[] };
        REPLACEMENTS
            .iter()
            .chain(end)
            .find(|(_, replacement)| *replacement == c)
            .map(|(original, _)| *original)
    });
    Some(storage_name).filter(|storage_name| storage_name != client_name)
}

/// Replaces each character of `name` for which `replacement_for` returns another one. The flag is true for
/// the last character.
fn replace_chars(name: &str, replacement_for: impl Fn(char, bool) -> Option<char>) -> String {
    let mut characters = name.chars().peekable();
    let mut result = String::with_capacity(name.len() + 8);
    while let Some(c) = characters.next() {
        result.push(replacement_for(c, characters.peek().is_none()).unwrap_or(c));
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check_name;

    #[test]
    fn names_that_clients_cannot_use_are_translated_both_ways() {
        for (name, client_name) in [
            ("12:30", "12\u{F022}30"),
            ("a\\b", "a\u{F026}b"),
            ("why?", "why\u{F025}"),
            ("a\tb", "a\u{F009}b"),
        ] {
            assert_eq!(to_client_name(name), client_name);
            assert_eq!(check_name(&to_client_name(name)), Ok(()));
            assert_eq!(to_storage_name(client_name).as_deref(), Some(name));
        }
    }

    #[test]
    fn a_trailing_dot_or_space_is_shown_unchanged_and_found_by_its_replacement() {
        for (name, sent) in [("etc.", "etc\u{F029}"), ("a ", "a\u{F028}"), ("...", "..\u{F029}")] {
            assert_eq!(to_client_name(name), name);
            assert_eq!(to_storage_name(sent).as_deref(), Some(name));
        }
    }

    #[test]
    fn ordinary_names_are_not_translated() {
        // Replacements for last characters have no meaning elsewhere in a name.
        for name in ["a", "a. b", ".", "..", "Straße", "\u{F029}a", "\u{F02A}", "\u{F000}"] {
            assert_eq!(to_client_name(name), name);
            assert_eq!(to_storage_name(name), None, "{name:?}");
        }
    }

    #[test]
    fn paths_are_translated_for_clients() {
        for (path, client) in [
            ("", ""),
            ("a/b", r"a\b"),
            ("a/b/:s t", r"a\b:s t"),
            ("12:30/x?", "12\u{F022}30\\x\u{F025}"),
        ] {
            assert_eq!(to_client_path(path), client);
        }
    }
}

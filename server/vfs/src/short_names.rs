//! 8.3 names ([MS-FSCC] 2.1.5.2.1) of files whose own name has another form.
//!
//! A short name follows from the long one alone. Every node computes it, and none stores it. Case makes no
//! difference. Two long names hardly ever have the same short name; if they do, it denotes neither of them.

use holdfast_proto::types::fold_char;

use crate::hash::fnv1a;

/// Position of the tilde in every short name.
const TILDE_INDEX: usize = 6;
/// Number of base-36 digits of the hash: five before the tilde and one after it.
const HASH_DIGITS: usize = 6;
/// Longest extension, in characters.
const EXTENSION_MAX: usize = 3;

/// Names that Windows takes for devices, whatever their extension.
const DEVICES: [&str; 4] = ["CON", "PRN", "AUX", "NUL"];
/// Names that Windows takes for devices if a digit from 1 to 9 follows.
const NUMBERED_DEVICES: [&str; 2] = ["COM", "LPT"];

/// The short name of a file. `None` if its own name has the form of a short name.
pub fn short_name(name: &str) -> Option<String> {
    if is_8_3_name(name) || matches!(name, "." | "..") {
        return None;
    }
    let (base, extension) = match name.rfind('.') {
        Some(dot) if dot > 0 => (&name[..dot], &name[dot + 1..]),
        _ => (name, ""),
    };
    let mut hash = hash(name);
    let mut digits = [0; HASH_DIGITS];
    for digit in &mut digits {
        *digit = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ"[(hash % 36) as usize];
        hash /= 36;
    }
    let mut short = String::with_capacity(TILDE_INDEX + 2 + 1 + EXTENSION_MAX);
    short.push(first_char(base));
    short.extend(digits[1..].iter().copied().map(char::from));
    short.push('~');
    short.push(char::from(digits[0]));
    let plain = extension.chars().filter(|c| is_8_3_char(*c)).take(EXTENSION_MAX);
    let extension: String = plain.map(|c| c.to_ascii_uppercase()).collect();
    if !extension.is_empty() {
        short.push('.');
        short.push_str(&extension);
    }
    Some(short)
}

/// True for a name in 8.3 form: up to eight characters, and up to three after one dot.
pub fn is_8_3_name(name: &str) -> bool {
    let (base, extension) = name.split_once('.').unwrap_or((name, ""));
    (1..=8).contains(&base.len())
        && extension.len() <= EXTENSION_MAX
        && !name.ends_with('.')
        && base.chars().all(is_8_3_char)
        && extension.chars().all(is_8_3_char)
        && !is_device(base)
}

/// True if `requested` has the form of the names that [`short_name`] makes. For other names, no search
/// for short names is needed.
pub fn may_be_short_name(requested: &str) -> bool {
    let bytes = requested.as_bytes();
    (TILDE_INDEX + 2..=TILDE_INDEX + 3 + EXTENSION_MAX).contains(&bytes.len())
        && bytes[TILDE_INDEX] == b'~'
        && (bytes[0] == b'_' || bytes[0].is_ascii_alphanumeric())
        && bytes[1..TILDE_INDEX]
            .iter()
            .chain([&bytes[TILDE_INDEX + 1]])
            .all(u8::is_ascii_alphanumeric)
        && matches!(bytes[TILDE_INDEX + 2..], [] | [b'.', _, ..])
}

/// True if `requested` is the short name of `name`.
pub fn is_short_name_of(requested: &str, name: &str) -> bool {
    // Fast path: most names differ in the first character.
    requested.starts_with(|first: char| first.eq_ignore_ascii_case(&first_char(name)))
        && short_name(name).is_some_and(|short| short.eq_ignore_ascii_case(requested))
}

/// First character of the short name.
fn first_char(name: &str) -> char {
    let first = name.chars().next().filter(char::is_ascii_alphanumeric);
    first.map_or('_', |first| first.to_ascii_uppercase())
}

/// FNV-1a of the folded name. The upper half is mixed into the lower one.
fn hash(name: &str) -> u64 {
    let utf8 = |c: char| {
        let mut encoded = [0; 4];
        let len = c.encode_utf8(&mut encoded).len();
        encoded.into_iter().take(len)
    };
    let hash = match name.is_ascii() {
        true => fnv1a(name.bytes().map(|byte| byte.to_ascii_uppercase())),
        false => fnv1a(name.chars().map(fold_char).flat_map(utf8)),
    };
    hash ^ hash >> 32
}

fn is_8_3_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "!#$%&'()-@^_`{}~".contains(c)
}

fn is_device(base: &str) -> bool {
    let is_one_of =
        |devices: &[&str], name: &str| devices.iter().any(|d| d.eq_ignore_ascii_case(name));
    let numbered = base.strip_suffix(|last: char| last.is_ascii_digit() && last != '0');
    is_one_of(&DEVICES, base) || numbered.is_some_and(|name| is_one_of(&NUMBERED_DEVICES, name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_name_in_short_form_has_no_other_short_name() {
        for name in ["a", "README.TXT", "readme.md", "~$x.doc", "12345678.123", "COM0", "console"] {
            assert!(is_8_3_name(name), "{name}");
            assert_eq!(short_name(name), None);
        }
    }

    #[test]
    fn long_names_get_a_short_name() {
        for (name, begins, ends) in [
            ("torture_search.txt", "T", ".TXT"),
            ("Annual report.docx", "A", ".DOC"),
            ("page.html", "P", ".HTM"),
            (".profile", "_", ""),
            ("Übung", "_", ""),
            ("a.b.c", "A", ".C"),
            ("a b", "A", ""),
            ("etc.", "E", ""),
            ("name.日本", "N", ""),
            ("aux.c", "A", ".C"),
            ("lpt1", "L", ""),
            ("12:30", "1", ""),
        ] {
            let short = short_name(name).expect("a short name");
            assert!(is_8_3_name(&short) && may_be_short_name(&short), "{name}: {short}");
            assert!(short.starts_with(begins) && short[8..] == *ends, "{name}: {short}");
            assert!(is_short_name_of(&short.to_lowercase(), name), "{name}: {short}");
            assert_eq!(short_name(&name.to_uppercase()), Some(short), "{name}");
        }
        assert_eq!((short_name("."), short_name("..")), (None, None));
    }

    /// Short names must never change: nodes of two versions have to agree, and clients remember them.
    #[test]
    fn short_names_never_change() {
        assert_eq!(short_name("torture_search.txt").as_deref(), Some("TTRT50~E.TXT"));
    }

    #[test]
    fn short_names_in_a_directory_rarely_collide() {
        let short = |number| short_name(&format!("Document {number}.docx")).expect("a short name");
        let all: BTreeSet<String> = (0..20_000).map(short).collect();
        assert!(all.len() > 19_990, "{}", all.len());
    }

    #[test]
    fn other_names_are_not_taken_for_short_names() {
        for name in ["LONGNA~", "LONGNAM~1", "LONGNA~1.", "LONG A~1", "LONGNA~1TXT", "ÄONGN~1", "x"]
        {
            assert!(!may_be_short_name(name), "{name}");
        }
        assert!(!is_short_name_of("LONGNA~1.TXT", "long name.txt"));
    }
}

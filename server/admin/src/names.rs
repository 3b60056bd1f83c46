//! Rules for the names of users and shares.

use tonic::Status;

use crate::built_in_names;

/// The longest user name that all clients accept.
const USER_NAME_MAX: usize = 64;
/// The longest share name ([MS-SRVS] 2.2.4.23 leaves it open; clients stop at 80).
const SHARE_NAME_MAX: usize = 80;
/// Names with another meaning for clients.
const RESERVED_SHARE_NAMES: [&str; 5] = ["IPC$", "ADMIN$", "PIPE", "MAILSLOT", "GLOBAL"];

/// Characters that names of users and groups cannot have.
const FORBIDDEN_IN_ACCOUNTS: &str = "\"/\\[]:;|=,+*?<>@";

/// Why a name is refused, as a message for the administrator.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidName(String);

impl From<InvalidName> for Status {
    fn from(error: InvalidName) -> Status {
        Status::invalid_argument(error.0)
    }
}

/// Refuses the name of a new user if clients could not use it or people could not see all of it.
pub fn check_user_name(name: &str) -> Result<(), InvalidName> {
    check_stored_user_name(name)?;
    check_not_reserved(name)?;
    check_visible("a user's name", name)
}

/// Refuses the name of a new group if clients could not show it or people could not see all of it.
pub fn check_group_name(name: &str) -> Result<(), InvalidName> {
    check_stored_group_name(name)?;
    check_not_reserved(name)?;
    check_visible("a group's name", name)
}

/// Refuses the name of a new share if clients could not use it or people could not see all of it.
pub fn check_share_name(name: &str) -> Result<(), InvalidName> {
    check_stored_share_name(name)?;
    check_visible("a share's name", name)
}

/// Checks the name of a token for the console, which stands for a user in the audit log.
pub fn check_token_name(name: &str) -> Result<(), InvalidName> {
    check_syntax("a token's name", name, USER_NAME_MAX, FORBIDDEN_IN_ACCOUNTS)?;
    check_visible("a token's name", name)
}

/// Checks the name of a user that exists or was exported. Older versions accepted invisible
/// characters.
pub fn check_stored_user_name(name: &str) -> Result<(), InvalidName> {
    check_syntax("a user's name", name, USER_NAME_MAX, FORBIDDEN_IN_ACCOUNTS)
}

/// Checks the name of a group that was exported. Older versions accepted invisible characters.
pub fn check_stored_group_name(name: &str) -> Result<(), InvalidName> {
    check_syntax("a group's name", name, USER_NAME_MAX, FORBIDDEN_IN_ACCOUNTS)
}

/// Checks the name of a share that exists or was exported. Older versions accepted invisible
/// characters.
pub fn check_stored_share_name(name: &str) -> Result<(), InvalidName> {
    if RESERVED_SHARE_NAMES.iter().any(|reserved| reserved.eq_ignore_ascii_case(name)) {
        return Err(InvalidName(format!(
            "\"{name}\" has a meaning of its own to clients; choose another name"
        )));
    }
    check_syntax("a share's name", name, SHARE_NAME_MAX, "\"/\\[]:;|=,+*?<>")
}

fn check_not_reserved(name: &str) -> Result<(), InvalidName> {
    if built_in_names::is_reserved(name) {
        return Err(InvalidName(format!(
            "\"{name}\" is the name or SID of a built-in account; choose another name"
        )));
    }
    Ok(())
}

/// Refuses characters by which two names could look the same, or a name could reorder the text
/// around it.
fn check_visible(subject: &str, name: &str) -> Result<(), InvalidName> {
    let mut follows_visible_non_ascii = false;
    for (position, character) in (1..).zip(name.chars()) {
        let is_spelling = follows_visible_non_ascii && shapes_previous_character(character);
        if is_invisible(character) && !is_spelling {
            return Err(InvalidName(format!(
                "{subject} cannot hold the invisible character U+{:04X} (character {position}): type the \
                 name instead of pasting it",
                u32::from(character)
            )));
        }
        follows_visible_non_ascii = !character.is_ascii() && !is_invisible(character);
    }
    Ok(())
}

/// Joiners and variation selectors, which belong to the spelling of Persian, Indic, Mongolian and
/// Japanese names.
fn shapes_previous_character(character: char) -> bool {
    matches!(u32::from(character), 0x180b..=0x180f | 0x200c | 0x200d | 0xfe00..=0xfe0f | 0xe0100..=0xe01ef)
}

/// Unicode's Default_Ignorable_Code_Point, the separators of lines and paragraphs, and the
/// annotation controls.
fn is_invisible(character: char) -> bool {
    matches!(
        u32::from(character),
        0xad | 0x34f
            | 0x61c
            | 0x115f..=0x1160
            | 0x17b4..=0x17b5
            | 0x180b..=0x180f
            | 0x200b..=0x200f
            | 0x2028..=0x202e
            | 0x2060..=0x206f
            | 0x3164
            | 0xfe00..=0xfe0f
            | 0xfeff
            | 0xffa0
            | 0xfff0..=0xfffb
            | 0x1bca0..=0x1bca3
            | 0x1d173..=0x1d17a
            | 0xe0000..=0xe0fff
    )
}

fn check_syntax(
    subject: &str,
    name: &str,
    length_max: usize,
    forbidden: &str,
) -> Result<(), InvalidName> {
    if name.is_empty() {
        return Err(InvalidName(format!("{subject} cannot be empty")));
    }
    if name.chars().count() > length_max {
        return Err(InvalidName(format!("{subject} has at most {length_max} characters")));
    }
    if name.trim() != name || name.ends_with('.') {
        return Err(InvalidName(format!(
            "{subject} neither begins nor ends with a space, nor ends with a dot"
        )));
    }
    match name.chars().find(|c| c.is_control() || forbidden.contains(*c)) {
        Some(c @ ('\\' | '@')) => Err(InvalidName(format!(
            "{subject} cannot hold \"{c}\": leave out the name of the domain or server"
        ))),
        Some(c) if c.is_control() => {
            Err(InvalidName(format!("{subject} cannot hold control characters")))
        }
        Some(c) => Err(InvalidName(format!(
            "{subject} cannot hold \"{c}\"; these are not allowed: {forbidden}"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_clients_cannot_say_are_refused() {
        for good in ["demo", "Jörg", "a b", "backup$"] {
            assert_eq!(check_share_name(good), Ok(()), "{good}");
        }
        for wrong in ["", "ipc$", "a/b", "a\\b", " a", "a.", "a\nb", &"x".repeat(81)] {
            assert!(check_share_name(wrong).is_err(), "{wrong}");
        }
        assert_eq!(check_user_name("jane.doe"), Ok(()));
        assert!(check_user_name("jane@doe").is_err());
    }

    #[test]
    fn invisible_characters_are_refused_in_new_names_only() {
        for name in ["\u{feff}jane", "ja\u{202e}ne", "jane\u{200b}", "ja\u{200d}ne", "a\u{2028}b"] {
            for check in [check_user_name, check_group_name, check_share_name] {
                assert!(
                    check(name).unwrap_err().to_string().contains("invisible character U+"),
                    "{name:?}"
                );
            }
            for check in [check_stored_user_name, check_stored_group_name, check_stored_share_name]
            {
                assert_eq!(check(name), Ok(()), "{name:?}");
            }
        }
        for name in ["علی\u{200c}رضا", "葛\u{e0100}城", "山田\u{3000}太郎"] {
            assert_eq!(check_user_name(name), Ok(()), "{name:?}");
        }
    }
}

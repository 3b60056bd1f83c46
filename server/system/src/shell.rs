//! Words for the command lines that are shown to users.

/// Quotes a word for a shell.
pub fn shell_quote(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-=,:%".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// The name by which this program was started.
pub fn program_name() -> String {
    std::env::args().next().unwrap_or_else(|| "holdfast".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_for_the_shell() {
        assert_eq!(shell_quote("//127.0.0.1/demo"), "//127.0.0.1/demo");
        assert_eq!(shell_quote("demo%pa ss$"), "'demo%pa ss$'");
        assert_eq!(shell_quote(""), "''");
        assert_eq!(shell_quote("it's"), r"'it'\''s'");
    }
}

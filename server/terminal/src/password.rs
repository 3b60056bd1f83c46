//! Passwords come from a prompt or from standard input, never from the command line, where every
//! user of the host could read them.

use std::io::{self, IsTerminal};

use anyhow::{anyhow, bail};
use holdfast_system::input::SizeLimit;

/// Maximum length in characters. Longer input is a mistake: a file was piped in.
const PASSWORD_LENGTH_MAX: usize = 256;

/// Asks for a new password twice. Without a terminal, this reads one line from standard input.
pub fn read_new(user: &str) -> anyhow::Result<String> {
    let password = read(user)?;
    if io::stdin().is_terminal() && rpassword::prompt_password("Once more: ")? != password {
        bail!("the two passwords differ; nothing was changed");
    }
    Ok(password)
}

/// Asks for the password of a user once. Without a terminal, this reads one line from standard
/// input.
pub fn read(user: &str) -> anyhow::Result<String> {
    let password = if io::stdin().is_terminal() {
        rpassword::prompt_password(format!("Password for \"{user}\": "))?
    } else {
        let line = holdfast_system::input::read_line(io::stdin().lock(), SizeLimit::PASSWORD);
        line.map_err(|error| anyhow!("standard input: {error}"))?.as_str().to_owned()
    };
    validate(&password)?;
    Ok(password)
}

/// Refuses a password that cannot be used, and gives the reason.
pub fn validate(password: &str) -> anyhow::Result<()> {
    if password.is_empty() {
        bail!("the password is empty; pass it on standard input, or type one");
    }
    if password.chars().count() > PASSWORD_LENGTH_MAX {
        bail!("a password has at most {PASSWORD_LENGTH_MAX} characters");
    }
    if password.chars().any(char::is_control) {
        bail!("a password holds no control characters");
    }
    Ok(())
}

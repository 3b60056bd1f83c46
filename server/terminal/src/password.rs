//! Passwords come from a prompt or from standard input, never from the command line, where every
//! user of the host could read them.

use std::io::{self, IsTerminal};

use anyhow::{anyhow, bail};
use holdfast_system::input::SizeLimit;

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
    Ok(holdfast_admin::check_password(password)?)
}

//! Questions on the terminal, such as before a command does something that cannot be undone.

use std::io::{self, IsTerminal, Write};

use anyhow::{anyhow, bail};
use holdfast_input::SizeLimit;

/// The only input that confirms.
const YES: &str = "yes";

/// Prints what a command is about to do, and returns once somebody has confirmed it. `is_confirmed`
/// is true if an argument did that already, as in scripts.
///
/// # Errors
/// The answer is not "yes", or there is no terminal to ask at.
pub fn confirm(prompt: &str, is_confirmed: bool) -> anyhow::Result<()> {
    if is_confirmed {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        bail!("{prompt}\nNothing was done. To confirm this, add --yes");
    }
    eprint!("{prompt}\nType \"{YES}\" to continue: ");
    io::stderr().flush()?;
    let answer = holdfast_input::read_line(io::stdin().lock(), SizeLimit::ANSWER);
    let answer = answer.map_err(|error| anyhow!("nothing was done: {error}"))?;
    match answer.trim().eq_ignore_ascii_case(YES) {
        true => Ok(()),
        false => Err(anyhow!("nothing was done")),
    }
}

/// Like [`confirm`], but without a terminal this prints the prompt and goes on. For commands that
/// an earlier release carried out without asking, so that its scripts keep working.
///
/// # Errors
/// The answer is not "yes".
pub fn confirm_on_terminal(prompt: &str, is_confirmed: bool) -> anyhow::Result<()> {
    if is_confirmed || io::stdin().is_terminal() {
        return confirm(prompt, is_confirmed);
    }
    eprintln!("{prompt}\nContinuing without confirmation, because there is no terminal.");
    Ok(())
}

/// Asks for a value, with `proposal` for an empty answer. Without a terminal, nothing is asked and the answer is None.
///
/// # Errors
/// The terminal cannot be read.
pub fn ask(question: &str, proposal: Option<&str>) -> anyhow::Result<Option<String>> {
    if !io::stdin().is_terminal() {
        return Ok(None);
    }
    let hint = proposal.map(|proposal| format!(" [{proposal}]")).unwrap_or_default();
    eprint!("{question}{hint}: ");
    io::stderr().flush()?;
    let answer = holdfast_input::read_line(io::stdin().lock(), SizeLimit::ANSWER)?;
    let answer = Some(answer.trim()).filter(|answer| !answer.is_empty()).or(proposal);
    Ok(Some(answer.unwrap_or_default().to_owned()))
}

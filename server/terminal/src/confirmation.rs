//! Questions on the terminal, such as before a command does something that cannot be undone.

use std::io::{self, IsTerminal, Write};

use anyhow::{anyhow, bail};
use holdfast_system::input::SizeLimit;

/// The only input that confirms.
const YES: &str = "yes";
/// How often a question is asked. The end of the input reads as an empty answer each time.
const ATTEMPTS_MAX: usize = 5;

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
    eprintln!("{prompt}");
    let parse = |answer: &str| match answer.to_ascii_lowercase().as_str() {
        YES => Ok(true),
        "" | "n" | "no" => Ok(false),
        _ => Err(anyhow!("write \"{YES}\" in full, or \"no\"")),
    };
    match ask(&format!("Type \"{YES}\" to continue"), None, parse) {
        Ok(Some(true)) => Ok(()),
        Ok(_) => bail!("nothing was done"),
        Err(error) => bail!("nothing was done: {error}"),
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

/// Asks for a value, with `proposal` for an empty answer. An answer that `parse` refuses repeats the question. Without a
/// terminal, nothing is asked and the result is None.
///
/// # Errors
/// The terminal cannot be read, or several answers in a row are refused.
pub fn ask<T>(
    question: &str,
    proposal: Option<&str>,
    parse: impl Fn(&str) -> anyhow::Result<T>,
) -> anyhow::Result<Option<T>> {
    if !io::stdin().is_terminal() {
        return Ok(None);
    }
    let hint = proposal.map(|proposal| format!(" [{proposal}]")).unwrap_or_default();
    let mut attempts = 0;
    loop {
        eprint!("{question}{hint}: ");
        io::stderr().flush()?;
        let answer = holdfast_system::input::read_line(io::stdin().lock(), SizeLimit::ANSWER)?;
        let answer = Some(answer.trim()).filter(|answer| !answer.is_empty()).or(proposal);
        attempts += 1;
        match parse(answer.unwrap_or_default()) {
            Err(problem) if attempts < ATTEMPTS_MAX => eprintln!("  {problem}"),
            parsed => return parsed.map(Some),
        }
    }
}

/// Like [`ask`], for a question that has two answers. False without a terminal.
///
/// # Errors
/// As for [`ask`].
pub fn ask_yes_or_no(question: &str, proposal: bool) -> anyhow::Result<bool> {
    let parse = |answer: &str| match answer.to_ascii_lowercase().as_str() {
        "y" | YES => Ok(true),
        "n" | "no" => Ok(false),
        _ => Err(anyhow!("write yes or no")),
    };
    Ok(ask(question, Some(if proposal { YES } else { "no" }), parse)? == Some(true))
}

//! `holdfast-overlay SUBCOMMAND [ARGUMENT]...` runs cargo on the copy of the workspace that has the planted bugs.

use std::os::unix::process::CommandExt;

use anyhow::Context;

fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args_os().skip(1);
    let subcommand = arguments.next().context("name a subcommand of cargo, such as `test`")?;
    let error = holdfast_overlay::cargo(subcommand)?.args(arguments).exec();
    Err(error).context("cannot start cargo")
}

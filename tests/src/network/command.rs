//! Runs `ip` and similar programs and reports their errors.

use std::io::Write;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, anyhow};

/// Runs a program. The error contains the program's own message.
pub fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    output_of(program, arguments).map(drop)
}

/// Runs a program and returns its output.
pub fn output_of(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| anyhow!("{program}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            Err(anyhow!("\"{program} {}\": {}", arguments.join(" "), stderr.trim()))
        }
    }
}

/// Runs `ip`.
pub fn ip(arguments: &[&str]) -> anyhow::Result<()> {
    run("ip", arguments)
}

/// Runs several commands of `ip` in a namespace, or on the host.
pub fn ip_batch(namespace: Option<&str>, commands: &[String]) -> anyhow::Result<()> {
    ip_all(vec![(namespace.map(str::to_owned), commands.to_vec())])
}

/// Runs commands of `ip` in several namespaces at once.
pub fn ip_all(batches: Vec<(Option<String>, Vec<String>)>) -> anyhow::Result<()> {
    let started: Vec<Child> = batches
        .iter()
        .map(|(namespace, commands)| start(namespace, commands))
        .collect::<Result<_, _>>()?;
    let mut result = Ok(());
    for (child, (namespace, commands)) in started.into_iter().zip(&batches) {
        let output = child.wait_with_output().map_err(|error| anyhow!("ip: {error}"))?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let namespace = namespace.as_deref();
            let namespace = namespace.unwrap_or("the host");
            let commands = commands.join("; ");
            result = Err(anyhow!("ip, in {namespace}: {}; of: {commands}", stderr.trim()));
        }
    }
    result
}

fn start(namespace: &Option<String>, commands: &[String]) -> anyhow::Result<Child> {
    let failed = |error: std::io::Error| anyhow!("ip: {error}");
    let mut command = Command::new("ip");
    if let Some(namespace) = namespace {
        command.args(["-n", namespace]);
    }
    let mut child = command
        .args(["-batch", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    let mut stdin = child.stdin.take().context("ip has no input")?;
    stdin.write_all((commands.join("\n") + "\n").as_bytes()).map_err(failed)?;
    Ok(child)
}

//! A run of `holdfast bench` against one server.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, bail};
use serde_json::Value;

use crate::client::TestAccount;
use crate::cluster::program_under_test;

pub struct BenchProcess {
    child: Child,
    target: String,
}

/// The result of the only measurement of a run.
pub struct BenchReport {
    measurement: Value,
    target: String,
}

impl BenchProcess {
    /// `nodes` has address and port of each node. All servers sign with AES-CMAC, unless `options` ask for encryption.
    pub fn start(
        nodes: &[String],
        share: &str,
        account: &TestAccount,
        options: &[&str],
    ) -> anyhow::Result<BenchProcess> {
        let target = format!("//{}/{share}", nodes.join(","));
        let child = Command::new(program_under_test()?)
            .args(["bench", &target, "--user", &account.user, "--json"])
            .args(options)
            .args((!options.contains(&"--encrypt")).then_some("--cmac"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(if options.contains(&"--pause") { Stdio::piped() } else { Stdio::inherit() })
            .spawn()
            .context("holdfast bench")?;
        let mut process = BenchProcess { child, target };
        process.send_line(&account.password)?;
        Ok(process)
    }

    fn send_line(&mut self, line: &str) -> anyhow::Result<()> {
        let input = self.child.stdin.as_mut().context("holdfast bench has no input")?;
        writeln!(input, "{line}").context("holdfast bench does not read its input")
    }

    /// Waits until the run reaches a pause of `--pause`, does `work`, and lets it go on.
    pub fn during_pause<T>(
        &mut self,
        work: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let prompts = self.child.stderr.as_mut().context("holdfast bench does not pause")?;
        let mut line = String::new();
        BufReader::new(prompts).read_line(&mut line)?;
        if !line.starts_with("Press Enter") {
            let report = self.wait()?;
            bail!("{}: {}", self.target, report.failure().unwrap_or(line.trim()));
        }
        let result = work();
        self.send_line("")?;
        result
    }

    pub fn wait(&mut self) -> anyhow::Result<BenchReport> {
        let mut output = Vec::new();
        let mut stdout = self.child.stdout.take().context("holdfast bench has ended before")?;
        stdout
            .read_to_end(&mut output)
            .and_then(|_| self.child.wait())
            .context("holdfast bench")?;
        // A run that fails early prints no report.
        let mut report: Value = serde_json::from_slice(&output).unwrap_or_default();
        let measurement = report.pointer_mut("/measurements/0").map(Value::take);
        Ok(BenchReport {
            measurement: measurement.unwrap_or_default(),
            target: self.target.clone(),
        })
    }
}

impl BenchReport {
    pub fn is_offered(&self) -> bool {
        self.measurement["state"] != "not offered"
    }

    fn failure(&self) -> Option<&str> {
        self.measurement["reason"].as_str()
    }

    pub fn figure(&self, name: &str) -> anyhow::Result<f64> {
        let reason = self.failure().unwrap_or("no figures");
        self.measurement[name].as_f64().with_context(|| format!("{}: {reason}", self.target))
    }
}

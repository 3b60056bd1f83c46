//! Programs append to files on a mount of the Linux kernel's client while nodes are killed one after the other.
//! Afterwards every acknowledged line is on the volume: whole, once and in order.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use rustix::process::Signal;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{FaultContext, FaultReport, RECOVERY_TIMEOUT, kill};
use crate::cluster::ProcessHandle;
use crate::failover::checkers::{Violation, ViolationKind};

/// How long programs write on the mount.
const WRITE_DURATION: Duration = Duration::from_secs(12);
/// Time limit for the kernel to start and mount the share, even on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between the return of a node and the next kill.
const PAUSE: Duration = Duration::from_secs(2);
/// The script that runs a program in a kernel client, and the program.
const CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/linux_client/linux_client.py");
const WRITERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/linux_client/writers.py");

/// What a program on the mount reports at its end.
#[derive(PartialEq, Eq, Debug)]
struct WriterReport {
    name: String,
    acknowledged: usize,
    /// The longest time for a few lines, in seconds, and the errors that the program got.
    description: String,
}

/// The process of the client script. When dropped, it ends with its kernel.
struct KernelClient(Child);

impl Drop for KernelClient {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            let ended = ProcessHandle::open(self.0.id())
                .and_then(|process| process.send_signal(Signal::TERM));
            if let Err(error) = ended.and_then(|()| self.0.wait()) {
                eprintln!("the Linux client cannot be ended: {error}");
            }
        }
    }
}

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let directory = format!("mounted-{}", context.workload.history.now().as_nanos());
    let nodes = context.nodes();
    let server = context.random.pick(&nodes).context("no nodes")?;
    let client = start(context, server, &directory)?;
    let (started_sender, started) = oneshot::channel();
    let reading = tokio::task::spawn_blocking(move || read(client, started_sender));
    match timeout(START_TIMEOUT, started).await {
        Ok(Ok(())) => {}
        Ok(Err(_)) => {
            let result = reading.await?.map_err(|error| error.to_string());
            bail!("the Linux client does not write: {result:?}");
        }
        Err(_) => bail!("the Linux client does not begin to write"),
    }
    let mut reports = Vec::new();
    while !reading.is_finished() {
        // Every second victim is the node that serves the mount. Killing another node may change the leader.
        let victim =
            if reports.len() % 2 == 0 { Some(server) } else { context.random.pick(&nodes) };
        reports.extend(kill(context, victim.into_iter().collect()).await?);
        context.cluster.wait_until_all_listen(RECOVERY_TIMEOUT).await?;
        sleep(PAUSE).await;
    }
    let report = reading.await??;
    if let Some(last) = reports.last_mut() {
        for report in &report {
            last.violations.extend(check_file(&context.cluster.volume().join(&directory), report)?);
            last.description += &format!("; mounted: {} {}", report.name, report.description);
        }
    }
    Ok(reports)
}

fn start(context: &FaultContext<'_>, server: u64, directory: &str) -> anyhow::Result<KernelClient> {
    let address = context.cluster.address(server);
    let account = &context.workload.account;
    let options = format!(
        "port={},vers=3.1.1,hard,persistenthandles,username={},password={}",
        address.port(),
        account.user,
        account.password
    );
    let share = format!("//{}/{}", address.ip(), account.share);
    let limit = (WRITE_DURATION + RECOVERY_TIMEOUT).as_secs().to_string();
    let child = Command::new("python3")
        .args([CLIENT, "--timeout", &limit, "python3", WRITERS, &share, &options, directory])
        .arg(WRITE_DURATION.as_secs().to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        // Ctrl-C must reach only the runner.
        .process_group(0)
        .spawn();
    Ok(KernelClient(child.map_err(|error| anyhow!("python3: {error}"))?))
}

/// Reads the client's output until the client ends. Reports on `started_sender` when its programs have begun to write.
fn read(
    mut client: KernelClient,
    started_sender: oneshot::Sender<()>,
) -> anyhow::Result<Vec<WriterReport>> {
    let output = client.0.stdout.take().context("the Linux client has no output")?;
    let mut started_sender = Some(started_sender);
    let mut report = Vec::new();
    for line in BufReader::new(output).lines() {
        let line = line.map_err(|error| anyhow!("the Linux client: {error}"))?;
        match (parse(&line), started_sender.take()) {
            // Fails only if the receiver has stopped waiting.
            (None, Some(started_sender)) if line == "writing" => drop(started_sender.send(())),
            (Some(writer_report), None) => report.push(writer_report),
            _ => bail!("the Linux client says: {line}"),
        }
    }
    let ended = client.0.wait().map_err(|error| anyhow!("the Linux client: {error}"))?;
    match ended.success() && !report.is_empty() {
        true => Ok(report),
        false => Err(anyhow!("the Linux client ended with {ended} after {report:?}")),
    }
}

/// Reads "NAME ACKNOWLEDGED LONGEST ERRORS".
fn parse(line: &str) -> Option<WriterReport> {
    let mut words = line.split(' ');
    let name = words.next()?.to_owned();
    let acknowledged = words.next()?.parse().ok()?;
    let longest = words.next()?;
    let errors = words.next()?;
    let description = format!("{acknowledged} lines, {longest} s at most, errors: {errors}");
    Some(WriterReport { name, acknowledged, description })
}

/// Compares a file on the volume with the acknowledged lines.
fn check_file(directory: &Path, report: &WriterReport) -> anyhow::Result<Vec<Violation>> {
    let path = directory.join(&report.name);
    let data = fs::read(&path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
    Ok(compare(&data, report))
}

fn compare(data: &[u8], report: &WriterReport) -> Vec<Violation> {
    let name = &report.name;
    let line = |number: usize| format!("{name} line {number:010}\n").into_bytes();
    let found: Vec<&[u8]> = data.chunks(line(0).len()).collect();
    let mut violations = Vec::new();
    if found.len() < report.acknowledged {
        let what = format!("{name} has {} of {} lines", found.len(), report.acknowledged);
        violations.push(Violation::new(ViolationKind::LostWrite, what));
    }
    // An incomplete line after the last acknowledged one is allowed: its write was cut off.
    let acknowledged = found.iter().take(report.acknowledged).enumerate();
    if let Some((number, line)) = acknowledged.into_iter().find(|(at, found)| **found != line(*at))
    {
        let what = format!("line {number} of {name} is {:?}", String::from_utf8_lossy(line));
        violations.push(Violation::new(ViolationKind::TornWrite, what));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_torn_and_repeated_lines_are_detected() {
        let report = parse("direct 3 0.250 EAGAIN*2").unwrap();
        let whole = "direct line 0000000000\ndirect line 0000000001\ndirect line 0000000002\n";
        assert_eq!(compare(whole.as_bytes(), &report), []);
        let kinds = |data: &str| {
            compare(data.as_bytes(), &report).iter().map(|found| found.kind).collect::<Vec<_>>()
        };
        assert_eq!(kinds(&format!("{whole}direct li")), []);
        assert_eq!(kinds(&whole[..46]), [ViolationKind::LostWrite]);
        assert_eq!(kinds(&whole.replace("0001", "0000")), [ViolationKind::TornWrite]);
        assert_eq!(
            kinds(&whole.replace("line 0000000001", "\0\0\0\0 0000000001")),
            [ViolationKind::TornWrite]
        );
    }
}

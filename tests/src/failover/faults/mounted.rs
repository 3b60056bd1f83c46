//! Programs append to files on a mount of the Linux kernel's client while nodes are killed one after the other.
//! Afterwards every acknowledged line is on the volume: whole, once and in order.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{BACK_LIMIT, Scene, Strike, kill};
use crate::cluster::Process;
use crate::failover::checkers::{Kind, Violation};

/// How long programs write on the mount.
const WRITING: Duration = Duration::from_secs(12);
/// Time limit for the kernel to start and mount the share, even on a busy machine.
const START_LIMIT: Duration = Duration::from_secs(60);
/// Pause between the return of a node and the next kill.
const PAUSE: Duration = Duration::from_secs(2);
/// The script that runs a program in a kernel client, and the program.
const CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/linux_client/linux_client.py");
const WRITERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/linux_client/writers.py");

/// What a program on the mount reports at its end.
#[derive(PartialEq, Eq, Debug)]
struct Written {
    name: String,
    acknowledged: usize,
    /// The longest time for a few lines, in seconds, and the errors that the program got.
    about: String,
}

/// The process of the client script. When dropped, it ends with its kernel.
struct Client(Child);

impl Drop for Client {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            let ended = Process::open(self.0.id()).and_then(|process| process.send(Signal::TERM));
            if let Err(error) = ended.and_then(|()| self.0.wait()) {
                eprintln!("the Linux client cannot be ended: {error}");
            }
        }
    }
}

pub async fn strike(scene: &mut Scene<'_>) -> Result<Vec<Strike>, String> {
    let folder = format!("mounted-{}", scene.around.history.now().as_nanos());
    let nodes = scene.nodes();
    let server = scene.random.pick(&nodes).ok_or("no nodes")?;
    let client = start(scene, server, &folder)?;
    let (begun, beginning) = oneshot::channel();
    let reading = tokio::task::spawn_blocking(move || read(client, begun));
    match timeout(START_LIMIT, beginning).await {
        Ok(Ok(())) => {}
        Ok(Err(_)) => return Err(format!("the Linux client does not write: {:?}", reading.await)),
        Err(_) => return Err("the Linux client does not begin to write".to_owned()),
    }
    let mut strikes = Vec::new();
    while !reading.is_finished() {
        // Every second victim is the node that serves the mount. Killing another node may change the leader.
        let victim = if strikes.len() % 2 == 0 { Some(server) } else { scene.random.pick(&nodes) };
        strikes.extend(kill(scene, victim.into_iter().collect()).await?);
        scene.cluster.whole(BACK_LIMIT).await?;
        sleep(PAUSE).await;
    }
    let written = reading.await.map_err(|error| error.to_string())??;
    if let Some(last) = strikes.last_mut() {
        for written in &written {
            last.violations.extend(judge(&scene.cluster.volume().join(&folder), written)?);
            last.about += &format!("; mounted: {} {}", written.name, written.about);
        }
    }
    Ok(strikes)
}

fn start(scene: &Scene<'_>, server: u64, folder: &str) -> Result<Client, String> {
    let address = scene.cluster.address(server);
    let account = &scene.around.account;
    let options = format!(
        "port={},vers=3.1.1,hard,persistenthandles,username={},password={}",
        address.port(),
        account.user,
        account.password
    );
    let share = format!("//{}/{}", address.ip(), account.share);
    let limit = (WRITING + BACK_LIMIT).as_secs().to_string();
    let child = Command::new("python3")
        .args([CLIENT, "--timeout", &limit, "python3", WRITERS, &share, &options, folder])
        .arg(WRITING.as_secs().to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        // Ctrl-C must reach only the runner.
        .process_group(0)
        .spawn();
    Ok(Client(child.map_err(|error| format!("python3: {error}"))?))
}

/// Reads the client's output until the client ends. Reports on `begun` when its programs have begun to write.
fn read(mut client: Client, begun: oneshot::Sender<()>) -> Result<Vec<Written>, String> {
    let output = client.0.stdout.take().ok_or("the Linux client has no output")?;
    let mut begun = Some(begun);
    let mut written = Vec::new();
    for line in BufReader::new(output).lines() {
        let line = line.map_err(|error| format!("the Linux client: {error}"))?;
        match (parse(&line), begun.take()) {
            // Fails only if the receiver has stopped waiting.
            (None, Some(begun)) if line == "writing" => drop(begun.send(())),
            (Some(one), None) => written.push(one),
            _ => return Err(format!("the Linux client says: {line}")),
        }
    }
    let ended = client.0.wait().map_err(|error| format!("the Linux client: {error}"))?;
    match ended.success() && !written.is_empty() {
        true => Ok(written),
        false => Err(format!("the Linux client ended with {ended} after {written:?}")),
    }
}

/// Reads "NAME ACKNOWLEDGED LONGEST ERRORS".
fn parse(line: &str) -> Option<Written> {
    let mut words = line.split(' ');
    let name = words.next()?.to_owned();
    let acknowledged = words.next()?.parse().ok()?;
    let longest = words.next()?;
    let errors = words.next()?;
    let about = format!("{acknowledged} lines, {longest} s at most, errors: {errors}");
    Some(Written { name, acknowledged, about })
}

/// Compares a file on the volume with the acknowledged lines.
fn judge(folder: &Path, written: &Written) -> Result<Vec<Violation>, String> {
    let path = folder.join(&written.name);
    let data = fs::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(compare(&data, written))
}

fn compare(data: &[u8], written: &Written) -> Vec<Violation> {
    let name = &written.name;
    let line = |number: usize| format!("{name} line {number:010}\n").into_bytes();
    let found: Vec<&[u8]> = data.chunks(line(0).len()).collect();
    let mut violations = Vec::new();
    if found.len() < written.acknowledged {
        let what = format!("{name} has {} of {} lines", found.len(), written.acknowledged);
        violations.push(Violation::new(Kind::LostWrite, what));
    }
    // An incomplete line after the last acknowledged one is allowed: its write was cut off.
    let acknowledged = found.iter().take(written.acknowledged).enumerate();
    if let Some((number, line)) = acknowledged.into_iter().find(|(at, found)| **found != line(*at))
    {
        let what = format!("line {number} of {name} is {:?}", String::from_utf8_lossy(line));
        violations.push(Violation::new(Kind::TornWrite, what));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_torn_and_repeated_lines_are_detected() {
        let written = parse("direct 3 0.250 EAGAIN*2").unwrap();
        let whole = "direct line 0000000000\ndirect line 0000000001\ndirect line 0000000002\n";
        assert_eq!(compare(whole.as_bytes(), &written), []);
        let kinds = |data: &str| {
            compare(data.as_bytes(), &written).iter().map(|found| found.kind).collect::<Vec<_>>()
        };
        assert_eq!(kinds(&format!("{whole}direct li")), []);
        assert_eq!(kinds(&whole[..46]), [Kind::LostWrite]);
        assert_eq!(kinds(&whole.replace("0001", "0000")), [Kind::TornWrite]);
        assert_eq!(
            kinds(&whole.replace("line 0000000001", "\0\0\0\0 0000000001")),
            [Kind::TornWrite]
        );
    }
}

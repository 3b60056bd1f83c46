//! `holdfast doctor`: checks that this host and the cluster can meet the guarantees given to
//! clients.

mod devices;
mod fences;
mod permissions;
mod progress;
mod protection;
mod quorum;

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use holdfast_admin::{AdminClient, AdminError, finding_from_wire, health, pb};
use holdfast_chaos::dev;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_doctor::{
    DoctorFinding, Severity, cephfs_fence, domain, host, reachability, worst_severity,
};
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_terminal::node_account::NodeAccount;
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::{block_on, json};
use serde_json::{Value, json};
use tokio::time::sleep;

use progress::ProgressPrinter;

/// How often the progress of an examination is polled.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Stands for no timeout: an examination takes as long as the storage does.
const EXAMINATION_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);
const EXIT_NOT_EXAMINED: u8 = 3;

pub const LONG_ABOUT: &str = "Test clocks, disks, the network, and whether nodes see the same storage.\n\n\
    Without a running node, this tests the host: the clock that limits node leases, the disk of the node's log (how \
    long a sync takes, and whether it is too fast to be true), and each volume.\n\n\
    With a running node, it also measures the connections to all other nodes. Each other node then tests every volume \
    together with this one: what one node creates, writes, renames, removes or locks, the other must see at once. The \
    test uses a hidden directory of the volume (.holdfast-doctor), which is empty afterwards. Clients can go on working. \
    The test takes as long as the storage needs; every 5 s, its progress goes to standard error.\n\n\
    It warns of a volume that has neither a schedule of snapshots nor a backup, and of a mirror that crosses the clients' \
    network in clear.\n\n\
    Run this on every host, because each has its own disks and clock. Run by root, the tests of the host have the \
    permissions of the node's user.";

pub const AFTER_HELP: &str = "Exit status:\n  \
    0  every test has passed; there may be warnings\n  \
    1  a test failed\n  \
    2  nothing could be tested: wrong arguments or configuration file\n  \
    3  no test failed, but some could not be run (UNKNOWN), as when a node is down\n\n\
    Example:\n  holdfast doctor --config node1.toml";

/// What to examine.
#[derive(Args)]
pub struct DoctorArguments {
    #[command(flatten)]
    node: NodeSelector,
    /// Print a JSON object, for programs
    #[arg(long)]
    json: bool,
    /// Only warn of storage that loses data in a power cut, as for clusters of `holdfast dev`
    #[arg(long)]
    trials: bool,
}

/// Runs the command, and returns an exit status of [`AFTER_HELP`].
pub fn run(arguments: &DoctorArguments) -> ExitCode {
    match run_checks(arguments) {
        Ok((config, findings)) => {
            if arguments.json {
                json::print(&report_json(&config, &findings));
            } else {
                print!("{}", format_report(&config, &findings));
            }
            ExitCode::from(exit_status(&findings))
        }
        Err(error) => {
            eprintln!("holdfast: {error}");
            ExitCode::from(2)
        }
    }
}

fn exit_status(findings: &[DoctorFinding]) -> u8 {
    match worst_severity(findings) {
        Severity::Ok | Severity::Warn => 0,
        Severity::Fail => 1,
        Severity::Unknown => EXIT_NOT_EXAMINED,
    }
}

type DoctorReport = (NodeConfig, Vec<DoctorFinding>);

fn run_checks(arguments: &DoctorArguments) -> anyhow::Result<DoctorReport> {
    let config = arguments.node.config()?;
    let trials =
        arguments.trials || config.data_directory.parent().is_some_and(dev::is_dev_directory);
    let mut findings = examine(&config, trials, ExaminationScope::Cluster)?;
    findings.extend(devices::examine_access(&arguments.node.config_file()?, &config));
    Ok((config, findings))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ExaminationScope {
    /// Only what needs no other node.
    Host,
    Cluster,
}

/// Prints the report for a node that was just set up. Returns the worst verdict.
pub fn report_after_setup(
    config: &NodeConfig,
    scope: ExaminationScope,
) -> anyhow::Result<Severity> {
    let findings = examine(config, false, scope)?;
    print!("{}", format_report(config, &findings));
    Ok(worst_severity(&findings))
}

fn examine(
    config: &NodeConfig,
    trials: bool,
    scope: ExaminationScope,
) -> anyhow::Result<Vec<DoctorFinding>> {
    let progress = ProgressPrinter::start("disks and volumes of this host")?;
    let account = NodeAccount::of(&DataDirectory::at(&config.data_directory));
    let mut findings =
        account.run(|| block_on(async { Ok(examine_host(config, &account, trials).await) }))?;
    findings.extend(block_on(async { Ok(fences::examine(config).await) })?);
    findings.extend(block_on(async { Ok(devices::examine(config).await) })?);
    if scope == ExaminationScope::Cluster {
        findings
            .extend(block_on(async { Ok(examine_cluster(config, &account, &progress).await) })?);
    }
    Ok(findings)
}

async fn examine_host(
    config: &NodeConfig,
    account: &NodeAccount,
    trials: bool,
) -> Vec<DoctorFinding> {
    // The tests of a volume that is closed to the node would name wrong causes.
    let mut accessible = devices::with_mounted_volumes(config);
    let mut closed = Vec::new();
    accessible.volumes.retain(|id, path| {
        permissions::examine_volume(account, *id, path)
            .map(|finding| closed.push(finding))
            .is_none()
    });
    let mut findings = host::examine(&accessible, trials).await;
    findings.extend(closed);
    findings.extend(cephfs_fence::examine(&accessible).await);
    findings
}

/// Examines what needs a running node on this host.
async fn examine_cluster(
    config: &NodeConfig,
    account: &NodeAccount,
    progress: &ProgressPrinter,
) -> Vec<DoctorFinding> {
    let directory = DataDirectory::at(&config.data_directory);
    let reply_timeout = host::reply_timeout(config);
    match AdminClient::connect_with_timeout(&directory, reply_timeout).await {
        Ok(mut client) => {
            let examination = examine_through_node(&mut client, config, account, progress);
            quorum::while_present(&directory, examination).await.unwrap_or_else(|error| {
                vec![
                    DoctorFinding::ok("cluster", format!("node {} gave no answer", config.id.0))
                        .fail(error.to_string(), "look at `holdfast status` and the node's log"),
                ]
            })
        }
        // The node may be running, but this user may not ask it.
        Err(error @ AdminError::PermissionDenied { .. }) => {
            vec![
                DoctorFinding::ok("cluster", format!("node {} was not asked", config.id.0))
                    .unknown(
                        format!("what needs other nodes was not examined: {error}"),
                        "run this as that user, or as root",
                    ),
            ]
        }
        Err(error) => examine_without_node(config, &error).await,
    }
}

async fn examine_through_node(
    client: &mut AdminClient,
    config: &NodeConfig,
    account: &NodeAccount,
    progress: &ProgressPrinter,
) -> Result<Vec<DoctorFinding>, AdminError> {
    progress.set("connections to the other nodes");
    let mut findings = client.examine_peers().await?;
    for volume in config.volumes.keys() {
        findings.extend(examine_volume(client, config, volume.0, progress).await?);
    }
    progress.set("domain");
    let mut findings: Vec<DoctorFinding> = findings.into_iter().map(finding_from_wire).collect();
    let mounted = devices::with_mounted_volumes(config);
    findings.extend(permissions::examine_shares(account, &mounted, &client.shares().await?));
    findings.extend(crate::share::overlap::examine(client).await);
    let status = client.status().await?;
    findings.extend(health::examine_voters(&status, HostClock.wall()));
    findings.extend(status.moving_volumes.iter().map(devices::evaluate_ownership));
    // Without a quorum these requests have no answer, which the other findings explain.
    if let Ok(list) = client.list_snapshots().await {
        let evaluate =
            |volume: &_| protection::evaluate_copies(config, *volume, &list.schedules, &status);
        findings.extend(config.volumes.keys().map(evaluate));
    }
    if let Ok(domain) = client.domain_status().await
        && !domain.realm.is_empty()
    {
        findings.extend(domain::evaluate_account(&domain.realm, &domain.troubles));
        findings.push(domain::evaluate_clock(&domain::probe(&domain.realm, &HostClock).await));
    }
    Ok(findings)
}

/// Waits for the examination of a volume as long as the node reports on it.
async fn examine_volume(
    client: &mut AdminClient,
    config: &NodeConfig,
    volume: u64,
    progress: &ProgressPrinter,
) -> Result<Vec<pb::Finding>, AdminError> {
    let directory = DataDirectory::at(&config.data_directory);
    let mut examiner = AdminClient::connect_with_timeout(&directory, EXAMINATION_TIMEOUT).await?;
    progress.set(&format!("volume {volume}"));
    let poll_progress = async {
        loop {
            sleep(PROGRESS_POLL_INTERVAL).await;
            match client.examination_activity(volume).await {
                Ok(activity) if activity.is_empty() => {}
                Ok(activity) => progress.set(&format!("volume {volume}: {activity}")),
                Err(error) => return error,
            }
        }
    };
    tokio::select! {
        biased;
        findings = examiner.examine_volume(volume) => findings,
        error = poll_progress => Err(error),
    }
}

async fn examine_without_node(config: &NodeConfig, error: &AdminError) -> Vec<DoctorFinding> {
    let finding = DoctorFinding::ok("cluster", format!("node {} does not run here", config.id.0));
    let reason = format!("what needs other nodes was not examined: {error}");
    let remedy = "start it, and run this again";
    // Before the first start, the command tests a host for which there is no cluster yet.
    let has_run = !DataDirectory::at(&config.data_directory).log_modified_at().is_zero();
    let mut findings = vec![match has_run {
        true => finding.unknown(reason, remedy),
        false => finding.warn(reason, remedy),
    }];
    for (node, address) in config.peers.iter().filter(|(node, _)| **node != config.id) {
        findings.push(reachability::evaluate(&reachability::probe(*node, address).await));
    }
    findings
}

fn level_label(level: Severity) -> &'static str {
    match level {
        Severity::Ok => "ok",
        Severity::Warn => "warn",
        Severity::Unknown => "UNKNOWN",
        Severity::Fail => "FAIL",
    }
}

/// Formats the findings: a line for each check, with reason and remedy below it. A remedy that
/// applies to several checks is printed once.
fn format_report(config: &NodeConfig, findings: &[DoctorFinding]) -> String {
    let width = findings.iter().map(|finding| finding.check.chars().count()).max().unwrap_or(0);
    let level_width =
        findings.iter().map(|finding| level_label(finding.level).len()).fold(4, usize::max);
    let mut text = format!("{} (node {})\n", config.name, config.id.0);
    let mut printed_remedies: Vec<&str> = Vec::new();
    for finding in findings {
        let DoctorFinding { check, level, figure, reason, remedy } = finding;
        text += &format!("{:<level_width$}  {check:<width$}  {figure}\n", level_label(*level));
        if !reason.is_empty() {
            text += &format!("      {reason}\n");
        }
        if !remedy.is_empty() && !printed_remedies.contains(&remedy.as_str()) {
            text += &format!("      → {remedy}\n");
            printed_remedies.push(remedy);
        }
    }
    text + &format_summary(findings)
}

fn format_summary(findings: &[DoctorFinding]) -> String {
    let count = |level| findings.iter().filter(|finding| finding.level == level).count();
    let unknown = match count(Severity::Unknown) {
        0 => String::new(),
        checks => format!(", {checks} UNKNOWN: the examination is incomplete"),
    };
    let [ok, warn, fail] = [Severity::Ok, Severity::Warn, Severity::Fail].map(count);
    format!("{ok} ok, {warn} warn, {fail} FAIL{unknown}\n")
}

fn report_json(config: &NodeConfig, findings: &[DoctorFinding]) -> Value {
    let finding_json = |finding: &DoctorFinding| {
        json!({
            "check": finding.check,
            "verdict": level_label(finding.level),
            "figure": finding.figure,
            "reason": finding.reason,
            "remedy": finding.remedy,
        })
    };
    json!({
        "node": config.id.0,
        "name": config.name,
        "verdict": level_label(worst_severity(findings)),
        "checks": json::array(findings, finding_json),
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn config() -> NodeConfig {
        let text = "[node]\nid = 3\nfolder = \"n\"\n[cluster]\nlisten = \"127.0.0.1:1\"\n\
                    [[cluster.peer]]\nid = 3\naddress = \"127.0.0.1:1\"\n\
                    [[volume]]\nid = 1\npath = \"v\"\n";
        NodeConfig::parse(Path::new("/etc/n.toml"), text).unwrap()
    }

    #[test]
    fn what_was_not_examined_is_no_pass() {
        let data = DoctorFinding::ok("volume 1: data", "0 of 0 correct");
        let mut findings = vec![data.clone().warn("slow", "wait")];
        assert_eq!(exit_status(&findings), 0);
        findings.push(data.clone().unknown("not examined", "run this again"));
        assert_eq!(exit_status(&findings), 3);
        let output = format_report(&config(), &findings);
        assert!(output.contains("\nUNKNOWN  volume 1: data"), "{output}");
        assert!(output.ends_with("0 FAIL, 1 UNKNOWN: the examination is incomplete\n"), "{output}");
        let output = json::to_string(&report_json(&config(), &findings));
        assert!(output.contains("\"node3\", \"verdict\": \"UNKNOWN\""), "{output}");
        findings.push(data.fail("stale", "mount it again"));
        assert_eq!(exit_status(&findings), 1);
    }

    #[test]
    fn the_report_shows_figure_reason_and_remedy() {
        let findings = [
            DoctorFinding::ok("boot clock", "up 5 s"),
            DoctorFinding::ok("log: sync", "median 2 ms").fail("too fast", "see to it"),
            DoctorFinding::ok("volume 1: sync", "median 2 ms").warn("also", "see to it"),
        ];
        assert_eq!(
            format_report(&config(), &findings),
            "node3 (node 3)\n\
             ok    boot clock      up 5 s\n\
             FAIL  log: sync       median 2 ms\n      too fast\n      → see to it\n\
             warn  volume 1: sync  median 2 ms\n      also\n\
             1 ok, 1 warn, 1 FAIL\n"
        );
        let output = json::to_string(&report_json(&config(), &findings));
        assert!(output.starts_with("{\"node\": 3, \"name\": \"node3\", \"verdict\": \"FAIL\""));
        assert!(output.contains("{\"check\": \"log: sync\", \"verdict\": \"FAIL\""), "{output}");
    }
}

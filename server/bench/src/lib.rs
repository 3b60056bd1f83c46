//! `holdfast bench`: how fast a share is, seen from its clients. It works with any SMB 3 server.

mod client;
mod disk_io;
mod durable_open;
mod latencies;
mod lease_breaks;
mod listings;
mod load;
mod measurement;
mod opens;
pub mod persistent_writer;
mod progress;
mod reconnects;
mod report;
mod transfers;
mod work_directory;

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::{Args, ValueEnum};
use holdfast_proto::NtStatus;
use holdfast_proto::types::SessionId;
use holdfast_system::duration::parse_duration_or_seconds;
use holdfast_system::size;
use holdfast_terminal::share_address::{self, ShareAddress};
use holdfast_terminal::stop_signal::StopToken;
use holdfast_terminal::{CommandResult, json, password};
use tokio::time::{Instant, sleep};

use client::{BenchClient, LogonSettings, RequestError, new_guid};
use measurement::{BenchContext, Measurement, MeasurementError, MeasurementResult};
use progress::ProgressLine;
use work_directory::WorkDirectory;

pub const LONG_ABOUT: &str = "Measure how fast a share is, on this cluster or any other SMB 3 server.\n\n\
    Clients in this program log on, work on the share at the same time, and measure rates and latencies. They work in \
    a new directory of the share, holdfast-bench-..., which is deleted in the end, also after Ctrl-C. Clients of the \
    share notice the load.\n\n\
    The password is asked for, or read as one line from standard input. There is no option for it, because every user \
    of this host could read it there.\n\n\
    Run this on a client, not on a node: it needs CPU time, too. To compare two servers, use the same client \
    and options.";

pub const AFTER_HELP: &str = "Exit status:\n  \
    0  everything was measured that the server offers\n  \
    1  a measurement failed, or none could begin\n\n\
    Examples:\n  \
    holdfast bench //files.example.org/projects --user jane\n  \
    holdfast bench //node1,node2,node3/projects --user jane --clients 24 --only open,create\n  \
    holdfast bench //files.example.org/databases --user jane --only disk --clients 1 --queue-depth 32 --read-percent 70\n  \
    holdfast bench //old-server/projects --user 'OFFICE\\jane' --json < password-file";

/// Maximum number of clients. Each has its own connection.
const CLIENTS_MAX: u64 = 512;
/// Maximum number of files in the directory that is listed.
const FILES_MAX: u64 = 100_000;
/// Range of the time for each measurement, in seconds.
const DURATION_SECONDS: std::ops::RangeInclusive<f64> = 0.1..=3600.0;
/// Range of the size of reads and writes, in bytes.
const IO_SIZE_BYTES: std::ops::RangeInclusive<u32> = 1 << 10..=8 << 20;
/// How long the cleanup retries while no server is reachable.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the cleanup ignores further stop signals.
const UNINTERRUPTIBLE_CLEANUP: Duration = Duration::from_secs(3);
/// Delay before the cleanup tries the next server.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// What to measure, and how.
#[derive(Args)]
pub struct BenchArguments {
    /// Server and share, such as //files.example.org/projects. Clients are spread over several
    /// servers, given as a list (//node1,node2/projects) or one after the other
    #[arg(required = true, value_name = "//SERVER[:PORT]/SHARE", value_parser = ShareAddress::parse)]
    share: Vec<ShareAddress>,
    /// User who logs on: NAME or DOMAIN\NAME. The password is asked for, or read from standard
    /// input
    #[arg(long, value_name = "NAME", value_parser = share_address::parse_user_name)]
    user: String,
    /// Number of clients that work at the same time
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=CLIENTS_MAX))]
    clients: u64,
    /// Time for each measurement, such as 5, 0.5 or 2m
    #[arg(long, default_value = "5", value_parser = parse_duration)]
    seconds: Duration,
    /// Size of each read and write, such as 64k or 1m
    #[arg(long, default_value = "1m", value_parser = parse_size)]
    size: u32,
    /// Number of files in the directory that is listed
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=FILES_MAX))]
    files: u64,
    /// Measure only this. Can be given several times, or as a list [default: all but disk]
    #[arg(long, value_name = "NAME", value_enum, value_delimiter = ',')]
    only: Vec<Measurement>,
    /// Give each client a directory of its own, as with home directories
    #[arg(long = "folder-per-client")]
    directory_per_client: bool,
    /// Encrypt, even if neither server nor share requires it
    #[arg(long)]
    encrypt: bool,
    /// Reads or writes that each client keeps in flight
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    queue_depth: u8,
    /// Sign with AES-CMAC, as Linux and Windows 10 do, even if the server offers AES-GMAC (Holdfast
    /// does not). Sessions that the server encrypts, as Holdfast does by default, are not signed
    #[arg(long, conflicts_with = "encrypt")]
    cmac: bool,
    /// Print a JSON object in the end, for programs
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    disk: disk_io::DiskWorkload,
}

impl BenchArguments {
    /// `disk` fills large files, so it runs only on request.
    fn measurements(&self) -> Vec<Measurement> {
        let all = Measurement::value_variants().iter().copied();
        match self.only.is_empty() {
            true => all.filter(|it| *it != Measurement::Disk).collect(),
            false => self.only.clone(),
        }
    }
}

fn parse_duration(text: &str) -> anyhow::Result<Duration> {
    let time = parse_duration_or_seconds(text)
        .filter(|time| DURATION_SECONDS.contains(&time.as_secs_f64()));
    time.ok_or_else(|| {
        anyhow!(
            "write a time from {} to {} seconds",
            DURATION_SECONDS.start(),
            DURATION_SECONDS.end()
        )
    })
}

/// Parses a size: `65536`, `64k` or `1m`. Returns bytes.
fn parse_size(text: &str) -> anyhow::Result<u32> {
    // Requests are measured in powers of two, so `k` and `m` stand for KiB and MiB.
    let binary = if text.ends_with(['k', 'K', 'm', 'M']) { "iB" } else { "" };
    let bytes =
        size::parse_size(&format!("{text}{binary}")).ok().and_then(|bytes| bytes.try_into().ok());
    bytes
        .filter(|bytes| IO_SIZE_BYTES.contains(bytes))
        .ok_or_else(|| anyhow!("write a size from 1k to 8m, such as 64k"))
}

pub fn run(arguments: BenchArguments) -> CommandResult {
    let target = ShareAddress::merge(arguments.share.clone())?;
    let password = password::read(&arguments.user)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let result = runtime.block_on(measure(&arguments, target, password));
    // A DNS lookup that hangs must not delay the exit.
    runtime.shutdown_background();
    result
}

async fn measure(
    arguments: &BenchArguments,
    target: ShareAddress,
    password: String,
) -> CommandResult {
    let stop = StopToken::on_signals()?;
    let account = LogonSettings {
        user: arguments.user.clone(),
        password,
        share: target.share,
        encrypt: arguments.encrypt,
        cmac: arguments.cmac,
    };
    let first = tokio::select! {
        first = BenchClient::log_on(&target.servers[0], &account, new_guid(), SessionId(0)) => first?,
        () = stop.requested() => bail!("interrupted"),
    };
    let server = first.logon.server;
    let mut disk_workload = arguments.disk;
    disk_workload.block_size = disk_workload.block_size.min(server.max_read).min(server.max_write);
    let bench = BenchContext {
        servers: target.servers,
        account: Arc::new(account),
        directory: WorkDirectory::with_random_name(arguments.directory_per_client),
        client_count: arguments.clients as usize,
        duration: arguments.seconds,
        io_size: arguments.size.min(server.max_read).min(server.max_write),
        queue_depth: arguments.queue_depth.into(),
        disk_workload,
        file_count: arguments.files as usize,
        progress: ProgressLine::new(!arguments.json),
        stop,
    };
    let selected = &arguments.measurements();
    let first = Arc::new(first);
    let results = tokio::select! {
        results = measure_all(&bench, &first, selected, arguments.json) => results,
        () = bench.stop.grace_period_expired() => Err(anyhow!("interrupted")),
    };
    clean_up(&bench, first.clone()).await?;
    let results = results?;
    if arguments.json {
        // Not before the clean-up, which a closed pipe must not prevent.
        holdfast_host::broken_pipe::exit_on_broken_pipe();
        json::print(&report::report_json(&bench, &first.logon, &results));
    }
    let failed = results.iter().filter(|(_, result)| is_failed(result)).count();
    match failed {
        _ if bench.stop.is_requested() => Err(anyhow!("interrupted; nothing is left on the share")),
        0 => Ok(()),
        _ => Err(anyhow!("{failed} of {} measurements failed", selected.len())),
    }
}

fn is_failed(result: &MeasurementResult) -> bool {
    !matches!(result, Ok(_) | Err(MeasurementError::NotOffered(_)))
}

/// Creates the work directory and runs the measurements. Prints each result as a line, unless
/// `is_json`.
async fn measure_all(
    bench: &BenchContext,
    first: &BenchClient,
    selected: &[Measurement],
    is_json: bool,
) -> anyhow::Result<Vec<(Measurement, MeasurementResult)>> {
    let print_line = |text: &str| {
        // Stop if standard output is closed.
        if !is_json && writeln!(std::io::stdout(), "{text}").is_err() {
            bench.stop.request();
        }
    };
    bench
        .directory
        .create(first)
        .await
        .map_err(|error| anyhow!(describe_create_error(bench, &error)))?;
    ensure_same_files(bench).await?;
    print_line(&report::format_header(bench, &first.logon));
    if selected.contains(&Measurement::Disk) {
        print_line(&format!(
            "Disk      {}; {} in flight\n",
            bench.disk_workload.describe(),
            bench.queue_depth
        ));
    }
    print_line(report::HEADINGS);
    let mut results = Vec::new();
    for measurement in selected {
        let work = bench.measure(*measurement);
        let result = bench.progress.show_during(&measurement.name(), "measuring", work).await;
        if bench.stop.is_requested() {
            break;
        }
        print_line(&report::format_row(*measurement, &result));
        let is_unreachable = matches!(result, Err(MeasurementError::Unreachable(_)));
        results.push((*measurement, result));
        if is_unreachable {
            break;
        }
    }
    Ok(results)
}

/// Explains why the directory cannot be created.
fn describe_create_error(bench: &BenchContext, error: &RequestError) -> String {
    let LogonSettings { user, share, .. } = &*bench.account;
    match error.status() {
        Some(NtStatus::ACCESS_DENIED | NtStatus::MEDIA_WRITE_PROTECTED) => format!(
            "\"{user}\" may not create a directory in the share \"{share}\", or the share is read-only; \
             name a share or a user with write access"
        ),
        _ => format!("no directory can be created in the share \"{share}\": {error}"),
    }
}

/// Checks that all servers offer the same files.
async fn ensure_same_files(bench: &BenchContext) -> anyhow::Result<()> {
    for server in bench.servers.iter().skip(1) {
        let client = BenchClient::log_on(server, &bench.account, new_guid(), SessionId(0)).await?;
        let is_visible = bench.directory.is_visible_to(&client).await?;
        client.log_off().await;
        if !is_visible {
            bail!(
                "{server} and {} have different files in the share \"{}\"; name servers of one \
                 cluster, or measure them one after the other",
                bench.servers[0],
                bench.account.share
            );
        }
    }
    Ok(())
}

/// Deletes the work directory. Tries the servers in turn until [`CLEANUP_TIMEOUT`].
async fn clean_up(bench: &BenchContext, first: Arc<BenchClient>) -> anyhow::Result<()> {
    let work = remove_directory(bench, first);
    let result = tokio::select! {
        result = bench.progress.show_during(&bench.directory.name, "deleting the directory", work) => result,
        () = async {
            // People often press Ctrl-C several times. That must not leave the directory behind.
            sleep(UNINTERRUPTIBLE_CLEANUP).await;
            bench.stop.next_request().await;
        } => Err(anyhow!("interrupted")),
    };
    result.map_err(|error| {
        anyhow!(
            "the directory \"{}\" remains in the share \"{}\" ({error}); delete it",
            bench.directory.name,
            bench.account.share
        )
    })
}

async fn remove_directory(bench: &BenchContext, first: Arc<BenchClient>) -> anyhow::Result<()> {
    let deadline = Instant::now() + CLEANUP_TIMEOUT;
    let mut client = Ok(first);
    let mut attempts = 0;
    loop {
        let error = match client {
            Ok(client) => match bench.directory.remove(&client).await {
                Ok(()) => {
                    client.log_off().await;
                    return Ok(());
                }
                Err(error) if error.status().is_some() => return Err(error.into()),
                Err(error) => error.into(),
            },
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            return Err(error);
        }
        sleep(RETRY_DELAY).await;
        attempts += 1;
        let server = bench.server(attempts);
        client = BenchClient::log_on(server, &bench.account, new_guid(), SessionId(0))
            .await
            .map(Arc::new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_sizes_are_read_in_usual_forms() {
        for (text, millis) in [("5", 5000), ("0.5", 500), ("10s", 10_000), ("2m", 120_000)] {
            assert_eq!(parse_duration(text).unwrap(), Duration::from_millis(millis), "{text}");
        }
        for wrong in ["0", "2h", "-1", "nan", "soon", "inf"] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
        for (text, bytes) in [("64k", 64 << 10), ("1M", 1 << 20), ("4096", 4096), ("8m", 8 << 20)] {
            assert_eq!(parse_size(text).unwrap(), bytes, "{text}");
        }
        for wrong in ["", "k", "9m", "100", "1g", "5000m"] {
            assert!(parse_size(wrong).is_err(), "{wrong}");
        }
    }
}

//! Properties of the machine on which a run measures, with the duration of a disk sync.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use anyhow::anyhow;
use tokio::time::Instant;

use super::measure::percentile;

/// Number of syncs to measure, unless `MEASURING_MAX` ends the measurement earlier.
const SYNCS: usize = 200;
const MEASURING_MAX: Duration = Duration::from_secs(2);
/// Bytes written before each sync.
const BYTES_PER_SYNC: usize = 4096;

/// Properties of a machine for the report.
pub struct MachineInfo {
    pub cores: usize,
    pub processor: String,
    pub memory_gib: u64,
    pub kernel: String,
    /// Median duration of `fdatasync` after writing 4 KiB, where the clusters' directories are.
    pub sync_p50: Duration,
    pub sync_p99: Duration,
}

impl MachineInfo {
    /// Reads the machine's properties and measures syncs in `directory`.
    pub fn measure(directory: &Path) -> anyhow::Result<MachineInfo> {
        let read = |file: &str| fs::read_to_string(file).unwrap_or_default();
        let syncs = measure_syncs(directory).map_err(|error| anyhow!("a sync: {error}"))?;
        let memory = field(&read("/proc/meminfo"), "MemTotal").unwrap_or_default();
        let kib = memory.split_whitespace().next().and_then(|kib| kib.parse::<u64>().ok());
        Ok(MachineInfo {
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            processor: field(&read("/proc/cpuinfo"), "model name").unwrap_or("unknown".to_owned()),
            memory_gib: kib.unwrap_or(0).div_ceil(1 << 20),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            sync_p50: percentile(&syncs, 50).unwrap_or_default(),
            sync_p99: percentile(&syncs, 99).unwrap_or_default(),
        })
    }
}

impl std::fmt::Display for MachineInfo {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let MachineInfo { cores, processor, memory_gib, kernel, sync_p50, sync_p99 } = self;
        let millis = |time: &Duration| time.as_secs_f64() * 1000.0;
        write!(
            f,
            "{cores} cores of {processor}, {memory_gib} GiB, Linux {kernel}; fdatasync of 4 KiB takes \
             {:.2} ms (median) and {:.2} ms (p99)",
            millis(sync_p50),
            millis(sync_p99)
        )
    }
}

/// The first field called `name` in a file of /proc.
fn field(text: &str, name: &str) -> Option<String> {
    let line = text.lines().find(|line| line.starts_with(name))?;
    Some(line.split_once(':')?.1.trim().to_owned())
}

fn measure_syncs(directory: &Path) -> io::Result<Vec<Duration>> {
    let path = directory.join(format!("holdfast-sync-{}", std::process::id()));
    let file = File::create_new(&path)?;
    let started_at = Instant::now();
    let mut times = Vec::new();
    let mut measure = || -> io::Result<()> {
        while times.len() < SYNCS && started_at.elapsed() < MEASURING_MAX {
            file.write_all_at(&[1; BYTES_PER_SYNC], (times.len() * BYTES_PER_SYNC) as u64)?;
            let sync_started_at = Instant::now();
            file.sync_data()?;
            times.push(sync_started_at.elapsed());
        }
        Ok(())
    };
    let measured = measure();
    fs::remove_file(&path)?;
    measured.map(|()| times)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_is_described() {
        let machine = MachineInfo::measure(&std::env::temp_dir()).unwrap();
        assert!(machine.cores > 0 && machine.memory_gib > 0);
        assert!(machine.sync_p50 <= machine.sync_p99);
        assert!(machine.to_string().contains("fdatasync"));
        assert_eq!(field("a: 1\nmodel name\t: X 5\n", "model name").unwrap(), "X 5");
        assert_eq!(field("", "model name"), None);
    }
}

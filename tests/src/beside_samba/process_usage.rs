//! What a process takes from its machine.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::time::Duration;

use anyhow::Context;

/// The use of the CPU by a thread, or by all of a process.
#[derive(Clone, Copy, Debug, Default)]
pub struct CpuUsage {
    pub cpu_time: Duration,
    pub context_switches: u64,
}

/// The counters of a process at one moment.
pub struct UsageSample {
    /// By thread id. The sum for a process is known only in steps of 10 ms.
    threads: BTreeMap<OsString, CpuUsage>,
    pub resident_bytes: u64,
}

impl UsageSample {
    pub fn take(pid: u32) -> anyhow::Result<UsageSample> {
        let process = || format!("process {pid}");
        let mut threads = BTreeMap::new();
        for thread in fs::read_dir(format!("/proc/{pid}/task")).with_context(process)? {
            let thread = thread.with_context(process)?;
            // A thread may have ended meanwhile.
            let Ok(stat) = fs::read_to_string(thread.path().join("schedstat")) else { continue };
            let cpu_time = Duration::from_nanos(number_at(&stat, 0)?);
            threads.insert(
                thread.file_name(),
                CpuUsage { cpu_time, context_switches: number_at(&stat, 2)? },
            );
        }
        let memory = fs::read_to_string(format!("/proc/{pid}/statm")).with_context(process)?;
        let resident_bytes = number_at(&memory, 1)? * rustix::param::page_size() as u64;
        Ok(UsageSample { threads, resident_bytes })
    }

    pub fn thread_count(&self) -> usize {
        self.threads.len()
    }

    /// What was used since an earlier sample, by the threads that still exist.
    pub fn since(&self, earlier: &UsageSample) -> CpuUsage {
        let mut used = CpuUsage::default();
        for (thread, now) in &self.threads {
            let before = earlier.threads.get(thread).copied().unwrap_or_default();
            used.cpu_time += now.cpu_time.saturating_sub(before.cpu_time);
            used.context_switches += now.context_switches.saturating_sub(before.context_switches);
        }
        used
    }
}

fn number_at(line: &str, position: usize) -> anyhow::Result<u64> {
    let number = line.split_whitespace().nth(position).and_then(|word| word.parse().ok());
    number.with_context(|| format!("unexpected counters: {line:?}"))
}

//! Simulates another boot of the host for some processes: the boot clock begins again, the boot id changes, and
//! the wall clock has moved on.
//!
//! The kernel changes the boot clock in a time namespace. It cannot change the wall clock for some processes
//! only. libfaketime does that, for programs that ask the C library.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use rustix::time::{ClockId, clock_gettime};

use crate::random::SeededRandom;

/// Mounts a file over the kernel's boot id, and runs the given command line.
const WITH_BOOT_ID: &str = "mount --bind \"$0\" /proc/sys/kernel/random/boot_id && exec \"$@\"";

/// A simulated boot.
pub struct SimulatedBoot {
    boot_id: PathBuf,
    faketime_library: PathBuf,
    clock_offset: Duration,
}

impl SimulatedBoot {
    /// Prepares a boot whose wall clock is `clock_offset` ahead of the host's. The error names what is missing.
    pub fn new(
        root: &Path,
        clock_offset: Duration,
        random: &mut SeededRandom,
    ) -> anyhow::Result<SimulatedBoot> {
        let boot_id = root.join("boot_id");
        fs::write(&boot_id, format!("{}\n", uuid(random)))
            .map_err(|error| anyhow!("{}: {error}", boot_id.display()))?;
        Ok(SimulatedBoot { boot_id, faketime_library: faketime_library()?, clock_offset })
    }

    /// What this machine lacks to simulate a boot.
    pub fn missing_prerequisite() -> Option<String> {
        faketime_library().err().map(|error| error.to_string())
    }

    /// Command prefix that runs a program in the simulated boot. The boot clock begins at 0 now.
    pub fn command_prefix(&self) -> Vec<String> {
        let from_zero = |clock| (-clock_gettime(clock).tv_sec).to_string();
        let mut argv: Vec<String> = ["unshare", "--mount", "--time"].map(str::to_owned).into();
        argv.extend(["--boottime".to_owned(), from_zero(ClockId::Boottime)]);
        argv.extend(["--monotonic".to_owned(), from_zero(ClockId::Monotonic)]);
        argv.extend(["/bin/sh", "-c", WITH_BOOT_ID].map(str::to_owned));
        argv.push(self.boot_id.display().to_string());
        argv.push("env".to_owned());
        argv.push(format!("LD_PRELOAD={}", self.faketime_library.display()));
        argv.push(format!("FAKETIME=+{}", self.clock_offset.as_secs()));
        argv.extend(["FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"].map(str::to_owned));
        argv
    }
}

/// Time since the boot, as the process sees it.
pub fn boot_clock(pid: u32) -> anyhow::Result<Duration> {
    let file = format!("/proc/{pid}/timens_offsets");
    let text = fs::read_to_string(&file).map_err(|error| anyhow!("{file}: {error}"))?;
    let offset = offset_of(&text).ok_or_else(|| anyhow!("{file} says: {text}"))?;
    let own = clock_gettime(ClockId::Boottime).tv_sec;
    Ok(Duration::from_secs(u64::try_from(own + offset).unwrap_or(0)))
}

fn offset_of(text: &str) -> Option<i64> {
    let line = text.lines().find(|line| line.starts_with("boottime"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

fn uuid(random: &mut SeededRandom) -> String {
    let number = (u128::from(random.next_u64()) << 64) | u128::from(random.next_u64());
    let digits = format!("{number:032x}");
    [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]].join("-")
}

fn faketime_library() -> anyhow::Result<PathBuf> {
    let directories = ["/usr/lib", "/usr/lib64"].map(PathBuf::from);
    let below =
        directories.iter().filter_map(|directory| fs::read_dir(directory).ok()).flatten().flatten();
    let all = below.map(|entry| entry.path()).chain(directories.clone());
    let file =
        all.map(|directory| directory.join("faketime/libfaketimeMT.so.1")).find(|it| it.is_file());
    file.context("libfaketime is missing: the wall clock of nodes cannot be set (Debian, Ubuntu: apt install \
         faketime)")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_read() {
        let text = "monotonic      -10000         0\nboottime       -9000         0\n";
        assert_eq!(offset_of(text), Some(-9000));
        assert_eq!(offset_of(""), None);
    }

    #[test]
    fn a_boot_id_looks_like_one() {
        let id = uuid(&mut SeededRandom::new(3));
        let lengths: Vec<usize> = id.split('-').map(str::len).collect();
        assert_eq!(lengths, [8, 4, 4, 4, 12]);
    }
}

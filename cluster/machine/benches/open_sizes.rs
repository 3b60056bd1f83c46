//! Measures how many bytes an open takes.
//!
//! `cargo bench -p holdfast-machine --bench open_sizes`

#![allow(clippy::disallowed_methods, reason = "it measures real memory")]

mod opens;

use std::error::Error;
use std::fs;

use holdfast_machine::encoding::encode_snapshot;

use opens::OpenKind;

/// The memory that this process uses.
fn resident_bytes() -> Result<u64, Box<dyn Error>> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")).ok_or("no VmRSS")?;
    Ok(kib.parse::<u64>()? * 1024)
}

/// Prints how much memory an open takes, and how many bytes in a snapshot. Includes its share of everything else.
fn main() -> Result<(), Box<dyn Error>> {
    let mut all = Vec::new();
    for (kind, name, [opens, ..]) in OpenKind::ALL {
        // All replicas are kept: memory that was freed would be used again, and not be counted.
        let before = resident_bytes()?;
        let (replica, ..) = opens::cluster(kind, opens);
        all.push((replica, name, opens, resident_bytes()?.saturating_sub(before)));
    }
    println!("{:<36} {:>8} {:>14} {:>16}", "bytes an open", "opens", "in memory", "in a snapshot");
    for (replica, name, opens, in_memory) in all {
        let in_a_snapshot = encode_snapshot(&replica.state).len() as u64;
        println!("{name:<36} {opens:>8} {:>14} {:>16}", in_memory / opens, in_a_snapshot / opens);
    }
    Ok(())
}

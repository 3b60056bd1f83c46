//! The rate of the disk itself, as fio measures it.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::Value;

use super::cases::{DiskAccess, DiskCase};

/// Requests per second for the work of a case, on a new file in `directory`.
pub fn measure(case: &DiskCase, directory: &Path, seconds: u64) -> anyhow::Result<f64> {
    let file = directory.join("fio");
    let file_options =
        [format!("--filename={}", file.display()), format!("--size={}m", case.file_mib)];
    if case.access == DiskAccess::SparseWrites {
        std::fs::File::create(&file)?.set_len(u64::from(case.file_mib) << 20)?;
    } else {
        run(&file_options, &["--rw=write", "--bs=1m", "--end_fsync=1"].map(str::to_owned))?;
    }
    let order = if case.access == DiskAccess::SequentialWrites { "rw" } else { "randrw" };
    // With one request in flight, the synchronous calls are faster.
    let engine = if case.depth == 1 { "psync" } else { "libaio" };
    let options = [
        format!("--rw={order}"),
        format!("--rwmixread={}", case.read_percent()),
        format!("--bs={}k", case.block_kib),
        format!("--iodepth={}", case.depth),
        format!("--ioengine={engine}"),
        format!("--runtime={seconds}"),
        "--time_based".to_owned(),
        "--norandommap".to_owned(),
        "--sync=dsync".to_owned(),
    ];
    let job = run(&file_options, &options);
    std::fs::remove_file(&file)?;
    let job = job?;
    let rates = ["read", "write"].map(|direction| job[direction]["iops"].as_f64());
    rates.into_iter().sum::<Option<f64>>().context("fio has printed no rate")
}

/// Returns the report of the job.
fn run(file_options: &[String], options: &[String]) -> anyhow::Result<Value> {
    let output = Command::new("fio")
        .args(["--name=disk", "--direct=1", "--fallocate=none", "--output-format=json"])
        .args(file_options)
        .args(options)
        .output()
        .context("fio: install the package \"fio\"")?;
    ensure!(output.status.success(), "fio: {}", String::from_utf8_lossy(&output.stderr));
    let report: Value = serde_json::from_slice(&output.stdout).context("the report of fio")?;
    Ok(report["jobs"][0].clone())
}

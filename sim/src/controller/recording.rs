//! Writes a plan to a file, with the result of its run.

use std::path::Path;

use anyhow::anyhow;

use super::worker_process::WorkerProgram;
use crate::plan::Plan;
use crate::plan::file::RecordedResult;
use crate::report::RunReport;

/// The recorded result of a run.
pub fn recorded(worker: &WorkerProgram, report: &RunReport) -> anyhow::Result<RecordedResult> {
    Ok(RecordedResult {
        trace: format!("{:016x}", report.trace_hash),
        worker: worker.hash()?.to_owned(),
        violation: report.violation.clone(),
    })
}

/// Writes the file that `run --plan` and `replay` read.
pub fn write(
    path: &Path,
    plan: &Plan,
    worker: &WorkerProgram,
    report: &RunReport,
) -> anyhow::Result<()> {
    let recorded = toml::to_string(&recorded(worker, report)?)?;
    let text = format!("{}\n[recorded]\n{recorded}", plan.to_toml());
    std::fs::write(path, text).map_err(|error| anyhow!("{}: {error}", path.display()))?;
    Ok(())
}

//! Builds the worker: this package, built for the simulator from the copy of the workspace that has the planted bugs.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{anyhow, bail};

/// The target triple of this machine. Cargo gets it explicitly, so that build scripts and macros are not built
/// for the simulator, and that both builds keep separate artefacts.
fn host_triple() -> anyhow::Result<String> {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| OsString::from("rustc"));
    let output = Command::new(rustc)
        .arg("-vV")
        .output()
        .map_err(|error| anyhow!("cannot start rustc: {error}"))?;
    let output = String::from_utf8(output.stdout)?;
    let host = output.lines().find_map(|line| line.strip_prefix("host: "));
    Ok(host.ok_or_else(|| anyhow!("rustc -vV names no host"))?.to_owned())
}

/// Builds the worker and returns its path. The worker contains the planted bugs. A plan can switch one of them
/// on.
pub fn build_worker() -> anyhow::Result<PathBuf> {
    let triple = host_triple()?;
    let mut command = holdfast_overlay::cargo("build")?;
    command
        .args(["--package", "holdfast-sim", "--bin", "holdfast-sim", "--features", "planted"])
        .args(["--target", &triple])
        // With debug assertions, openraft validates its whole state at each access, which takes a quarter of a
        // run.
        .args(["--config", "profile.dev.package.validit.debug-assertions=false"])
        // This crate is compiled last and alone, so a single unit would leave the other cores idle.
        .args(["--config", "profile.dev.package.holdfast-sim.codegen-units=16"])
        .env("RUSTFLAGS", "--cfg madsim")
        // Optimisation shortens a run by a quarter and takes a few seconds more to build.
        .env("CARGO_PROFILE_DEV_OPT_LEVEL", "2")
        .env_remove("CARGO_ENCODED_RUSTFLAGS");
    let worker_path =
        holdfast_overlay::target_dir()?.join(&triple).join("debug").join("holdfast-sim-worker");
    if !worker_path.exists() {
        eprintln!(
            "building the simulated worker: the same program for a simulated world. This takes \
             about eight minutes on two cores, once; later only what has changed is built."
        );
    }
    let status = command.status().map_err(|error| anyhow!("cannot start cargo: {error}"))?;
    if !status.success() {
        bail!("the simulated worker does not build");
    }
    let built = worker_path.with_file_name("holdfast-sim");
    // Running workers keep the file from which they were started.
    let temporary = worker_path.with_extension(std::process::id().to_string());
    std::fs::copy(&built, &temporary).map_err(|error| anyhow!("{}: {error}", built.display()))?;
    std::fs::rename(&temporary, &worker_path)?;
    Ok(worker_path)
}

//! Keeps code that is wrong on purpose out of the product's files.
//!
//! The files in `sim/overlay/bugs` say where each planted bug goes, and what it does there. This crate writes a copy of the
//! workspace that has all of them, each behind its switch, so that one build serves every bug. See `docs/design/simulation.md`.

mod catalogue;
mod copy;
mod edit;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

pub use self::catalogue::PlantedBug;
use self::edit::Edit;

const BUGS_DIRECTORY: &str = "sim/overlay/bugs";

/// The edits of all planted bugs, by the path of the source file in the workspace.
pub struct Overlay(BTreeMap<PathBuf, Vec<Edit>>);

impl Overlay {
    pub fn read() -> anyhow::Result<Overlay> {
        let mut edits_by_file = BTreeMap::<PathBuf, Vec<Edit>>::new();
        for path in copy::files_below(workspace(), Path::new(BUGS_DIRECTORY))? {
            if path.extension() != Some(OsStr::new("toml")) {
                continue;
            }
            let parsed: BTreeMap<PathBuf, Vec<Edit>> =
                toml::from_str(&read_source(&path)?).with_context(|| path.display().to_string())?;
            for (file, edits) in parsed {
                edits_by_file.entry(file).or_default().extend(edits);
            }
        }
        Ok(Overlay(edits_by_file))
    }

    /// The bug of each edit.
    pub fn bugs(&self) -> impl Iterator<Item = PlantedBug> {
        self.0.values().flatten().map(|edit| edit.bug)
    }

    /// The text of each edited file, with its bugs.
    ///
    /// # Errors
    /// Lists every edit that does not fit the sources, and the remedy.
    pub fn edited_sources(&self) -> anyhow::Result<BTreeMap<PathBuf, String>> {
        let mut sources = BTreeMap::new();
        let mut problems = Vec::new();
        for (file, edits) in &self.0 {
            let module = match file.starts_with("cluster") {
                true => "crate::planted",
                false => "holdfast_cluster::planted",
            };
            let edited = read_source(file)
                .map_err(|error| vec![format!("{error:#}")])
                .and_then(|source| edit::apply(&source, edits, module));
            match edited {
                Ok(text) => {
                    sources.insert(file.clone(), text);
                }
                Err(found) => {
                    problems.extend(found.iter().map(|it| format!("{}: {it}", file.display())));
                }
            }
        }
        ensure!(
            problems.is_empty(),
            "planted bugs do not fit the code:\n  {}\nFind their entries in {BUGS_DIRECTORY}/. Update the path, or quote \
             enough of today's code in `code` to match one place. Then run `holdfast-sim planted --recorded`.",
            problems.join("\n  ")
        );
        Ok(sources)
    }
}

/// Brings the copy up to date, and returns a command that runs cargo on it. The copy shares the target directory with the
/// workspace, and so the builds of its dependencies.
pub fn cargo(subcommand: impl AsRef<OsStr>) -> anyhow::Result<Command> {
    // Tests of the product plant this bug, but do not know the names.
    if let Ok(name) = std::env::var("PLANT") {
        ensure!(PlantedBug::from_name(&name).is_some(), "PLANT={name} names no planted bug");
    }
    let target_dir = target_dir()?;
    let copy = target_dir.join("overlay");
    copy::update(workspace(), &copy, Overlay::read()?.edited_sources()?)?;
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command
        .arg(subcommand)
        .arg("--manifest-path")
        .arg(copy.join("Cargo.toml"))
        // Cargo looks for its configuration from the working directory upwards.
        .current_dir(workspace())
        .env("CARGO_TARGET_DIR", target_dir)
        // Cargo would take a crate of the copy and its original for the same, and use one's build for the other. It keeps builds
        // with a wrapper apart, and `env` is a wrapper that changes nothing.
        .env("RUSTC_WORKSPACE_WRAPPER", "env")
        // Without this, `planted::plant` refuses to run.
        .env("HOLDFAST_OVERLAY", "1");
    // `cargo run` sets these for this program. The build script of ring watches them, so that most crates would be built again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| name.to_string_lossy().starts_with(it))
        {
            command.env_remove(name);
        }
    }
    Ok(command)
}

/// The target directory that the environment names, or that of this program.
pub fn target_dir() -> anyhow::Result<PathBuf> {
    if let Some(dir) = std::env::var_os("CARGO_TARGET_DIR") {
        return Ok(std::path::absolute(dir)?);
    }
    let program = std::env::current_exe()?;
    Ok(match program.parent().and_then(Path::parent) {
        Some(target) if target.join("CACHEDIR.TAG").exists() => target.to_owned(),
        _ => workspace().join("target"),
    })
}

fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is in sim/overlay")
}

fn read_source(path: &Path) -> anyhow::Result<String> {
    fs::read_to_string(workspace().join(path))
        .with_context(|| format!("cannot read {}", path.display()))
}

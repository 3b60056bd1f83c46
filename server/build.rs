//! Passes the commit to the program. No other crate depends on it, so a new commit recompiles only this one.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Names the commit for builds without a repository, as in a container.
const COMMIT_VARIABLE: &str = "HOLDFAST_COMMIT";
/// `git archive` replaces this by the commit, as `.gitattributes` requests.
const ARCHIVED_COMMIT: &str = "$Format:%H$";
const SHOWN_DIGITS: usize = 8;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-env-changed={COMMIT_VARIABLE}");
    let commit = abbreviate(&env::var(COMMIT_VARIABLE).unwrap_or_default())
        .or_else(|| abbreviate(ARCHIVED_COMMIT))
        .or_else(commit_of_clone);
    println!("cargo:rustc-env=HOLDFAST_BUILD_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

/// The first digits of a commit's hash. None for other text.
fn abbreviate(hash: &str) -> Option<String> {
    let is_hash = hash.len() >= 7 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then(|| hash.chars().take(SHOWN_DIGITS).collect())
}

fn commit_of_clone() -> Option<String> {
    // Sources that were unpacked within another repository must not take its commit.
    if !Path::new("../.git").exists() {
        return None;
    }
    watch_head();
    abbreviate(&git(&["rev-parse", "HEAD"])?)
}

/// Has cargo run this script again when HEAD moves. A path that is missing would make it run every time.
fn watch_head() {
    let path_of = |name: &str| git(&["rev-parse", "--git-path", name]).map(PathBuf::from);
    let mut watched: Vec<PathBuf> =
        ["HEAD", "packed-refs", "reftable"].into_iter().filter_map(path_of).collect();
    if let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"]).and_then(|it| path_of(&it)) {
        // A packed branch gets its file only with its next commit.
        watched.extend(branch.ancestors().find(|path| path.exists()).map(Path::to_owned));
    }
    for path in watched.iter().filter(|path| path.exists()) {
        println!("cargo:rerun-if-changed={}", path.display());
    }
}

/// The output of git. None if git is missing or fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

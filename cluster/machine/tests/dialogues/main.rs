//! Dialogues with the state machine: `testdata/<topic>/<dialogue>.txt` has commands and their results. Every entry is
//! encoded and decoded, every state is restored from a snapshot, and the invariants are checked after each.
//!
//! `REWRITE=1 cargo test -p holdfast-machine --test dialogues` writes the results anew.

mod inconsistent;
mod open_metadata;
mod reads;
mod settings;
mod show;
mod test_cluster;
mod words;

use std::fs;
use std::path::{Path, PathBuf};

use test_cluster::TestCluster;

fn collect_dialogue_files(dir: &Path, found: &mut Vec<PathBuf>) {
    let mut entries: Vec<PathBuf> =
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    for path in entries {
        if path.is_dir() {
            collect_dialogue_files(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "txt") {
            found.push(path);
        }
    }
}

/// Number of differences after which the test stops: they are enough to show what is wrong.
const DIFFERENCES_MAX: usize = 10;

/// Runs a dialogue, and returns it with the present results. Comments and blank lines stay.
fn run_dialogue(text: &str) -> String {
    let mut cluster = TestCluster::new();
    let mut output = String::new();
    let mut in_results = false;
    let mut commands = Vec::new();
    for line in text.lines().chain([""]) {
        if in_results {
            in_results = !line.is_empty();
            continue;
        }
        if line == "----" {
            output.push_str("----\n");
            for line in commands.drain(..) {
                output.push_str(&cluster.run_line(line));
            }
            output.push('\n');
            in_results = true;
        } else if line.starts_with('#') {
            output.push_str(line);
            output.push('\n');
        } else if !line.is_empty() {
            commands.push(line);
            output.push_str(line);
            output.push('\n');
        } else if output.ends_with('\n')
            && output.lines().last().is_some_and(|l| l.starts_with('#'))
        {
            output.push('\n');
        }
    }
    assert!(commands.is_empty(), "commands without a result: {commands:?}");
    output
}

#[test]
fn dialogues() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata");
    let mut found = Vec::new();
    collect_dialogue_files(&root, &mut found);
    assert!(!found.is_empty());
    let mut differing = Vec::new();
    for path in found {
        let expected = fs::read_to_string(&path).unwrap();
        let output = run_dialogue(&expected);
        if output == expected {
            continue;
        }
        if std::env::var_os("REWRITE").is_some() {
            fs::write(&path, output).unwrap();
        } else {
            for (line, (a, b)) in expected.lines().zip(output.lines()).enumerate() {
                if a != b {
                    differing.push(format!("{}:{}: {a:?}, now {b:?}", path.display(), line + 1));
                    break;
                }
            }
            differing.push(format!("{} differs", path.display()));
            if differing.len() >= DIFFERENCES_MAX {
                break;
            }
        }
    }
    assert!(differing.is_empty(), "{}", differing.join("\n"));
}

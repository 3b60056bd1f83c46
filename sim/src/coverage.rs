//! Which coverage points the runs reached, and which they never did. See [`holdfast_cluster::coverage`].
//!
//! The list of all coverage points comes from the sources. The controller has them, because it builds the worker.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::report::RunCounters;

/// Beginning of a coverage point in a source file.
const MACRO_CALL: &str = concat!("sometimes", "!(");
/// Directories of the workspace that may contain coverage points.
const SOURCE_DIRECTORIES: [&str; 4] = ["cluster/machine/src", "cluster/src", "server", "sim/src"];
/// How many of the rarest coverage points are printed.
const RAREST_SHOWN: usize = 12;

/// For each coverage point, in how many runs it was reached and how often in all.
#[derive(Clone, Debug, Default)]
pub struct CoverageSummary {
    runs: u64,
    reached: BTreeMap<String, (u64, u64)>,
}

impl CoverageSummary {
    /// Adds the coverage points that a run reached.
    pub fn add(&mut self, run: &RunCounters) {
        self.runs += 1;
        for (name, count) in &run.0 {
            let (runs, times) = self.reached.entry(name.clone()).or_default();
            *runs += 1;
            *times += count;
        }
    }

    /// Coverage points that no run reached, with their places.
    fn unreached<'a>(&self, all: &'a BTreeMap<String, String>) -> Vec<(&'a String, &'a String)> {
        all.iter().filter(|(name, _)| !self.reached.contains_key(*name)).collect()
    }

    /// The coverage points that were reached most rarely.
    fn rarest(&self) -> Vec<(&String, u64, u64)> {
        let mut reached: Vec<_> =
            self.reached.iter().map(|(name, (runs, times))| (name, *runs, *times)).collect();
        reached.sort_by_key(|(_, runs, times)| (*runs, *times));
        reached.truncate(RAREST_SHOWN);
        reached
    }
}

impl fmt::Display for CoverageSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = match find_coverage_points() {
            Ok(all) => all,
            Err(error) => {
                return writeln!(f, "cannot find the coverage points in the sources: {error}");
            }
        };
        let unreached = self.unreached(&all);
        writeln!(
            f,
            "{} of {} coverage points reached in {} runs",
            all.len() - unreached.len(),
            all.len(),
            self.runs
        )?;
        for (name, runs, times) in self.rarest() {
            writeln!(f, "  rarely: {name}, {times} times in {runs} runs")?;
        }
        for (name, location) in unreached {
            writeln!(f, "  never: {name}, {location}")?;
        }
        Ok(())
    }
}

/// The file and line of each coverage point, by its name.
pub type CoverageLocations = BTreeMap<String, String>;

/// Finds every coverage point in the sources.
///
/// # Errors
///
/// A source cannot be read, or two coverage points have the same name.
pub fn find_coverage_points() -> io::Result<CoverageLocations> {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut paths = Vec::new();
    for directory in SOURCE_DIRECTORIES {
        collect_source_files(&workspace.join(directory), &mut paths)?;
    }
    let mut found = BTreeMap::new();
    for path in paths {
        let text = fs::read_to_string(&path)?;
        let relative_path = path.strip_prefix(&workspace).unwrap_or(&path).display();
        for (name, line) in points_in_source(&text) {
            let location = format!("{relative_path}:{line}");
            if let Some(other) = found.insert(name.to_owned(), location.clone()) {
                return Err(io::Error::other(format!(
                    "{name} is defined at {other} and at {location}"
                )));
            }
        }
    }
    Ok(found)
}

fn collect_source_files(directory: &Path, found: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_source_files(&path, found)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    Ok(())
}

/// Names of the coverage points in a source file, with their line numbers from 1. A long name is on a line of its
/// own.
fn points_in_source(text: &str) -> impl Iterator<Item = (&str, usize)> {
    text.match_indices(MACRO_CALL).filter_map(|(at, call)| {
        let line_start = text[..at].rfind('\n').map_or(0, |end| end + 1);
        if text[line_start..at].trim_start().starts_with("//") {
            return None;
        }
        let (name, _) = text[at + call.len()..].trim_start().strip_prefix('"')?.split_once('"')?;
        Some((name, 1 + text[..at].matches('\n').count()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mark_has_a_name_of_its_own() {
        let all = find_coverage_points().expect("readable sources");
        assert!(all.len() >= 80, "{} coverage points", all.len());
        let is_plain = |name: &String| name.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
        assert!(all.keys().all(is_plain), "{all:?}");
    }

    #[test]
    fn marks_are_found_in_code_but_not_in_comments() {
        let text = format!(
            "// {MACRO_CALL}\"no\")\nif x {{ {MACRO_CALL}\"one\") }}\n{MACRO_CALL}\n    \"two\",\n x);\n"
        );
        assert_eq!(points_in_source(&text).collect::<Vec<_>>(), [("one", 2), ("two", 3)]);
    }

    #[test]
    fn marks_that_no_run_has_reached_are_reported() {
        let mut coverage = CoverageSummary::default();
        let mut run = RunCounters::default();
        run.add("one", 3);
        coverage.add(&run);
        coverage.add(&RunCounters::default());
        let all = BTreeMap::from([("one", "a:1"), ("two", "b:2")]);
        let all = all
            .into_iter()
            .map(|(name, location)| (name.to_owned(), location.to_owned()))
            .collect();
        let unreached: Vec<&String> =
            coverage.unreached(&all).into_iter().map(|(name, _)| name).collect();
        assert_eq!(unreached, ["two"]);
        assert_eq!(coverage.rarest(), [(&"one".to_owned(), 1, 3)]);
    }
}

//! Which coverage marks the runs reached, and which they never did. See [`holdfast_cluster::mark`].
//!
//! The list of all marks comes from the sources. The controller has them, because it builds the worker.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::report::Counters;

/// Beginning of a mark in a source file.
const MARK: &str = concat!("sometimes", "!(");
/// Folders of the workspace that may contain marks.
const SOURCES: [&str; 4] = ["cluster/machine/src", "cluster/src", "server", "sim/src"];
/// How many of the rarest marks are printed.
const RAREST: usize = 12;

/// For each mark, in how many runs it was reached and how often in all.
#[derive(Clone, Debug, Default)]
pub struct Marks {
    runs: u64,
    met: BTreeMap<String, (u64, u64)>,
}

impl Marks {
    /// Adds the marks that a run reached.
    pub fn add(&mut self, run: &Counters) {
        self.runs += 1;
        for (name, count) in &run.0 {
            let (runs, times) = self.met.entry(name.clone()).or_default();
            *runs += 1;
            *times += count;
        }
    }

    /// Marks that no run reached, with their places.
    fn missed<'a>(&self, all: &'a BTreeMap<String, String>) -> Vec<(&'a String, &'a String)> {
        all.iter().filter(|(name, _)| !self.met.contains_key(*name)).collect()
    }

    /// The marks that were reached most rarely.
    fn rarest(&self) -> Vec<(&String, u64, u64)> {
        let mut met: Vec<_> =
            self.met.iter().map(|(name, (runs, times))| (name, *runs, *times)).collect();
        met.sort_by_key(|(_, runs, times)| (*runs, *times));
        met.truncate(RAREST);
        met
    }
}

impl fmt::Display for Marks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = match placed() {
            Ok(all) => all,
            Err(error) => return writeln!(f, "the marks cannot be read off the sources: {error}"),
        };
        let missed = self.missed(&all);
        writeln!(f, "{} of {} marks met in {} runs", self.met.len(), all.len(), self.runs)?;
        for (name, runs, times) in self.rarest() {
            writeln!(f, "  rarely: {name}, {times} times in {runs} runs")?;
        }
        for (name, place) in missed {
            writeln!(f, "  never: {name}, {place}")?;
        }
        Ok(())
    }
}

/// Every mark and its place in the sources.
///
/// # Errors
///
/// A source cannot be read, or two marks have the same name.
pub fn placed() -> io::Result<BTreeMap<String, String>> {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut paths = Vec::new();
    for folder in SOURCES {
        sources(&workspace.join(folder), &mut paths)?;
    }
    let mut found = BTreeMap::new();
    for path in paths {
        let text = fs::read_to_string(&path)?;
        let shown = path.strip_prefix(&workspace).unwrap_or(&path).display();
        for (name, line) in marks_of(&text) {
            let place = format!("{shown}:{line}");
            if let Some(other) = found.insert(name.to_owned(), place.clone()) {
                return Err(io::Error::other(format!("{name} stands at {other} and at {place}")));
            }
        }
    }
    Ok(found)
}

fn sources(folder: &Path, found: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            sources(&path, found)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    Ok(())
}

/// Names of the marks in a source file, with their line numbers from 1. A long name is on a line of its own.
fn marks_of(text: &str) -> impl Iterator<Item = (&str, usize)> {
    text.match_indices(MARK).filter_map(|(at, mark)| {
        let line_begins = text[..at].rfind('\n').map_or(0, |end| end + 1);
        if text[line_begins..at].trim_start().starts_with("//") {
            return None;
        }
        let (name, _) = text[at + mark.len()..].trim_start().strip_prefix('"')?.split_once('"')?;
        Some((name, 1 + text[..at].matches('\n').count()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mark_has_a_name_of_its_own() {
        let all = placed().expect("readable sources");
        assert!(all.len() >= 80, "{} marks", all.len());
        let is_plain = |name: &String| name.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
        assert!(all.keys().all(is_plain), "{all:?}");
    }

    #[test]
    fn marks_are_found_in_code_but_not_in_comments() {
        let text =
            format!("// {MARK}\"no\")\nif x {{ {MARK}\"one\") }}\n{MARK}\n    \"two\",\n x);\n");
        assert_eq!(marks_of(&text).collect::<Vec<_>>(), [("one", 2), ("two", 3)]);
    }

    #[test]
    fn marks_that_no_run_has_reached_are_reported() {
        let mut marks = Marks::default();
        let mut run = Counters::default();
        run.add("one", 3);
        marks.add(&run);
        marks.add(&Counters::default());
        let all = BTreeMap::from([("one", "a:1"), ("two", "b:2")]);
        let all =
            all.into_iter().map(|(name, place)| (name.to_owned(), place.to_owned())).collect();
        let missed: Vec<&String> = marks.missed(&all).into_iter().map(|(name, _)| name).collect();
        assert_eq!(missed, ["two"]);
        assert_eq!(marks.rarest(), [(&"one".to_owned(), 1, 3)]);
    }
}

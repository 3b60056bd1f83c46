//! The results of a sweep, one line per seed. They are kept however the sweep ends. At worst, an incomplete
//! last line is lost.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};

use crate::report::RunReport;

/// Added to an incomplete line, so that it is not taken for a result.
const TORN_SUFFIX: &str = " torn\n";

/// Prefix of a line that names its origin. A line may have none.
const ORIGIN_PREFIX: &str = "by ";

/// Program and plans that made a result. With others, the same seed may have another result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResultOrigin {
    /// Hash of the worker program.
    pub program: String,
    /// Hash of everything that plans are made from, except for the seed.
    pub plans: String,
}

impl ResultOrigin {
    /// True if a result from `other` is valid for this origin. With `any_build`, results of other builds of the
    /// program are valid, too. A result without an origin counts as one of another build.
    pub fn accepts(&self, other: Option<&ResultOrigin>, any_build: bool) -> bool {
        match other {
            Some(other) => {
                other.plans == self.plans && (any_build || other.program == self.program)
            }
            None => any_build,
        }
    }
}

/// The results file to which a sweep adds lines.
pub struct ResultsFile {
    path: PathBuf,
    origin: ResultOrigin,
    /// True if the last line of the file is incomplete.
    torn: bool,
    /// Lines that could not be written yet.
    unwritten: Vec<String>,
}

/// The newest result of each seed, from those whose origin `accepts` returns true for.
///
/// # Errors
///
/// The file cannot be read. A missing file has no results.
pub fn read(
    path: &Path,
    accepts: impl Fn(Option<&ResultOrigin>) -> bool,
) -> anyhow::Result<BTreeMap<u64, RunReport>> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(parse(&text, accepts)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => bail!("{}: {error}", path.display()),
    }
}

fn parse(text: &str, accepts: impl Fn(Option<&ResultOrigin>) -> bool) -> BTreeMap<u64, RunReport> {
    text.split_inclusive('\n')
        .filter(|line| line.ends_with('\n') && !line.ends_with(TORN_SUFFIX))
        .filter_map(parse_line)
        .filter(|(origin, _)| accepts(origin.as_ref()))
        .map(|(_, report)| (report.seed, report))
        .collect()
}

fn parse_line(line: &str) -> Option<(Option<ResultOrigin>, RunReport)> {
    let Some(rest) = line.strip_prefix(ORIGIN_PREFIX) else {
        return Some((None, RunReport::from_line(line)?));
    };
    let (program, rest) = rest.split_once(' ')?;
    let (plans, report) = rest.split_once(' ')?;
    let origin = ResultOrigin { program: program.to_owned(), plans: plans.to_owned() };
    Some((Some(origin), RunReport::from_line(report)?))
}

impl ResultsFile {
    /// # Errors
    ///
    /// The file exists and cannot be read, or its directory cannot be created.
    pub fn open(path: &Path, origin: ResultOrigin) -> anyhow::Result<ResultsFile> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)
                .map_err(|error| anyhow!("{}: {error}", directory.display()))?;
        }
        let torn = match std::fs::read(path) {
            Ok(bytes) => bytes.last().is_some_and(|last| *last != b'\n'),
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => bail!("{}: {error}", path.display()),
        };
        Ok(ResultsFile { path: path.to_owned(), origin, torn, unwritten: Vec::new() })
    }

    /// Adds a line. If it cannot be written, the next call tries again.
    pub fn add(&mut self, report: &RunReport) {
        let ResultOrigin { program, plans } = &self.origin;
        self.unwritten.push(format!("{ORIGIN_PREFIX}{program} {plans} {}\n", report.to_line()));
        while let Some(line) = self.unwritten.first() {
            let before = if self.torn { TORN_SUFFIX } else { "" };
            let file = OpenOptions::new().create(true).append(true).open(&self.path);
            let written =
                file.and_then(|mut file| file.write_all(format!("{before}{line}").as_bytes()));
            if let Err(error) = written {
                // Part of the line may have been written.
                self.torn = true;
                eprintln!(
                    "{}: {error}; {} results wait",
                    self.path.display(),
                    self.unwritten.len()
                );
                return;
            }
            self.torn = false;
            self.unwritten.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(seed: u64, violation: &str) -> RunReport {
        RunReport { seed, violation: violation.to_owned(), ..RunReport::default() }
    }

    fn result_origin(program: &str, plans: &str) -> ResultOrigin {
        ResultOrigin { program: program.to_owned(), plans: plans.to_owned() }
    }

    fn read_all(path: &Path) -> BTreeMap<u64, RunReport> {
        read(path, |_| true).expect("readable")
    }

    #[test]
    fn only_results_of_the_same_program_and_plans_count() {
        let path = std::env::temp_dir().join(format!("holdfast-makers-{}", std::process::id()));
        std::fs::write(&path, format!("{}\n", report(1, "").to_line())).expect("written");
        let origins =
            [result_origin("old", "p"), result_origin("new", "p"), result_origin("new", "q")];
        for (seed, origin) in (2..).zip(&origins) {
            let mut results = ResultsFile::open(&path, origin.clone()).expect("readable");
            results.add(&report(seed, ""));
        }
        let seeds = |any_build| {
            let known =
                read(&path, |other| origins[1].accepts(other, any_build)).expect("readable");
            known.into_keys().collect::<Vec<u64>>()
        };
        assert_eq!(seeds(false), [3]);
        assert_eq!(seeds(true), [1, 2, 3]);
        assert_eq!(read_all(&path).len(), 4);
        std::fs::remove_file(&path).expect("removed");
    }

    #[test]
    fn a_torn_line_loses_only_its_own_seed() {
        let directory =
            std::env::temp_dir().join(format!("holdfast-results-{}", std::process::id()));
        let path = directory.join("results");
        let origin = result_origin("w", "p");
        ResultsFile::open(&path, origin.clone()).expect("its directory is created");
        let torn = report(2, "locks: two hold it").to_line();
        // Without its end, the line would report no violation.
        let torn = &torn[..torn.len() - "locks: two hold it".len()];
        std::fs::write(&path, format!("{}\n{torn}", report(1, "").to_line())).expect("written");
        assert_eq!(read_all(&path).len(), 1);
        let mut results = ResultsFile::open(&path, origin).expect("readable");
        results.add(&report(3, ""));
        results.add(&report(1, "locks: two hold it"));
        let known = read_all(&path);
        assert_eq!(known.keys().copied().collect::<Vec<u64>>(), [1, 3]);
        assert_eq!(known[&1].checker(), "locks");
        std::fs::remove_dir_all(&directory).expect("removed");
    }

    #[test]
    fn results_that_cannot_be_written_are_written_later() {
        let path = std::env::temp_dir().join(format!("holdfast-room-{}", std::process::id()));
        std::fs::create_dir_all(&path).expect("a directory, where no file can be written");
        let origin = result_origin("w", "p");
        let mut results =
            ResultsFile { path: path.clone(), origin, torn: false, unwritten: Vec::new() };
        results.add(&report(1, ""));
        std::fs::remove_dir_all(&path).expect("removed");
        results.add(&report(2, ""));
        assert_eq!(read_all(&path).len(), 2);
        std::fs::remove_file(&path).expect("removed");
    }
}

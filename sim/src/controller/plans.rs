//! Makes the plans of a command from a seed, a file, or both.

use std::error::Error;

use holdfast_cluster::planted::PlantedBug;

use super::arguments::{self, One, Source};
use crate::plan::Plan;
use crate::plan::file::PlanFile;
use crate::recorder::hash_of;
use crate::report::exit;

/// Source of the plans of a command.
#[derive(Clone)]
pub struct Plans {
    file: Option<PlanFile>,
    planted: Option<PlantedBug>,
    /// Arguments with which a person gets the same plans.
    words: String,
}

impl Plans {
    /// # Errors
    /// The file cannot be read.
    pub fn new(source: &Source) -> Result<Plans, String> {
        let mut words = String::new();
        if let Some(path) = &source.file {
            words += &format!(" --plan {}", path.display());
        }
        if let Some(bug) = source.planted {
            words += &format!(" --planted {}", bug.name());
        }
        let mut file = source.file.as_deref().map(PlanFile::read).transpose()?;
        if source.histories {
            words += " --histories";
            file = Some(PlanFile::new("--histories", "histories = true".to_owned()));
        }
        Ok(Plans { file, planted: source.planted, words })
    }

    /// Makes plans from seeds alone, with a planted bug.
    pub fn with_bug(bug: PlantedBug) -> Plans {
        let words = format!(" --planted {}", bug.name());
        Plans { file: None, planted: Some(bug), words }
    }

    /// The plan of a seed. Without a seed, the file's own seed is used.
    ///
    /// # Errors
    ///
    /// The file contains a mistake, or there is no seed.
    pub fn plan(&self, seed: Option<u64>) -> Result<Plan, String> {
        match (&self.file, seed) {
            (Some(file), _) => file.plan(seed, self.planted),
            (None, Some(seed)) => Ok(Plan::of(seed, self.planted)),
            (None, None) => Err("say the seed with --seed".to_owned()),
        }
    }

    /// Hash of everything that plans are made from, except for the seed.
    pub fn hash(&self) -> String {
        let bug = self.planted.map_or("", PlantedBug::name);
        let text = self.file.as_ref().map_or("", PlanFile::text);
        format!("{:016x}", hash_of(format!("{bug}\n{text}").as_bytes()))
    }

    /// True if plans are made from seeds alone.
    pub fn are_drawn(&self) -> bool {
        self.file.is_none()
    }

    /// The command line with which a person runs a seed again.
    pub fn line(&self, seed: u64) -> String {
        format!("cargo run -p holdfast-sim -- run --seed {seed}{}", self.words)
    }
}

/// The plan of a command that runs only one.
///
/// # Errors
///
/// The plan file contains a mistake, or there is no seed.
pub fn one(one: &One) -> Result<Plan, String> {
    Plans::new(&one.source)?.plan(one.seed)
}

/// The command `plan`.
pub fn print(arguments: &arguments::Plan) -> Result<u8, Box<dyn Error>> {
    let plan = one(&arguments.one)?;
    match arguments.toml {
        true => print!("{}", plan.to_toml()),
        false => print!("{plan}"),
    }
    Ok(exit::OK)
}

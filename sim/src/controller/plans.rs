//! Makes the plans of a command from a seed, a file, or both.

use anyhow::bail;
use holdfast_overlay::PlantedBug;

use super::arguments::{self, PlanSourceArgs, SinglePlanArgs};
use crate::plan::Plan;
use crate::plan::file::PlanFile;
use crate::recorder::hash_of_bytes;
use crate::report::exit;

/// Source of the plans of a command.
#[derive(Clone)]
pub struct PlanSource {
    file: Option<PlanFile>,
    planted: Option<PlantedBug>,
    /// Replaces the newest version of the state machine in plans from seeds alone.
    machine_version: Option<u32>,
    /// Arguments with which a person gets the same plans.
    flags: String,
}

impl PlanSource {
    /// # Errors
    /// The file cannot be read.
    pub fn new(source: &PlanSourceArgs) -> anyhow::Result<PlanSource> {
        let mut flags = String::new();
        if let Some(path) = &source.file {
            flags += &format!(" --plan {}", path.display());
        }
        if let Some(bug) = source.planted {
            flags += &format!(" --planted {}", bug.name());
        }
        let mut file = source.file.as_deref().map(PlanFile::read).transpose()?;
        let kinds = [
            ("histories", source.histories),
            ("races", source.races),
            ("pairs", source.pairs),
            ("rules", source.rules),
            ("shortcuts", source.shortcuts),
            ("moving", source.moving),
            ("failures", source.failures),
            ("handovers", source.handovers),
        ];
        for (key, is_set) in kinds {
            if is_set {
                flags += &format!(" --{key}");
                file = Some(PlanFile::new(&format!("--{key}"), format!("{key} = true")));
            }
        }
        if source.volume_faults {
            flags += " --volume-faults";
            file = Some(PlanFile::new("--volume-faults", "volume_faults = true".to_owned()));
        }
        if let Some(filter) = &source.pair {
            flags += &format!(" --pair '{filter}'");
            let text = format!("pairs = true\n[extras]\npair = {filter:?}");
            file = Some(PlanFile::new("--pair", text));
        }
        Ok(PlanSource { file, planted: source.planted, machine_version: None, flags })
    }

    /// Makes plans from seeds alone, with a planted bug.
    pub fn with_bug(bug: PlantedBug, machine_version: Option<u32>) -> PlanSource {
        let flags = format!(" --planted {}", bug.name());
        PlanSource { file: None, planted: Some(bug), machine_version, flags }
    }

    /// Makes the plans of `--shortcuts`, with a planted bug.
    pub fn shortcuts_with_bug(bug: PlantedBug) -> PlanSource {
        let file = Some(PlanFile::new("--shortcuts", "shortcuts = true".to_owned()));
        let flags = format!(" --shortcuts --planted {}", bug.name());
        PlanSource { file, planted: Some(bug), machine_version: None, flags }
    }

    /// The plan of a seed. Without a seed, the file's own seed is used.
    ///
    /// # Errors
    ///
    /// The file contains a mistake, or there is no seed.
    pub fn plan(&self, seed: Option<u64>) -> anyhow::Result<Plan> {
        match (&self.file, seed) {
            (Some(file), _) => Ok(file.plan(seed, self.planted)?),
            (None, Some(seed)) => {
                let mut plan = Plan::from_seed(seed, self.planted);
                plan.options.machine_version = self.machine_version;
                Ok(plan)
            }
            (None, None) => bail!("give a seed with --seed"),
        }
    }

    /// Hash of everything that plans are made from, except for the seed.
    pub fn hash(&self) -> String {
        let bug = self.planted.map_or("", PlantedBug::name);
        let text = self.file.as_ref().map_or("", PlanFile::text);
        format!("{:016x}", hash_of_bytes(format!("{bug}\n{text}").as_bytes()))
    }

    /// True if plans are made from seeds alone.
    pub fn is_seed_only(&self) -> bool {
        self.file.is_none()
    }

    /// The command line with which a person runs a seed again.
    pub fn rerun_command(&self, seed: u64) -> String {
        format!("cargo run -p holdfast-sim -- run --seed {seed}{}", self.flags)
    }
}

/// The plan of a command that runs only one.
///
/// # Errors
///
/// The plan file contains a mistake, or there is no seed.
pub fn single_plan(arguments: &SinglePlanArgs) -> anyhow::Result<Plan> {
    PlanSource::new(&arguments.source)?.plan(arguments.seed)
}

/// The command `plan`.
pub fn print(arguments: &arguments::PlanArgs) -> anyhow::Result<u8> {
    let plan = single_plan(&arguments.plan)?;
    match arguments.toml {
        true => print!("{}", plan.to_toml()),
        false => print!("{plan}"),
    }
    Ok(exit::OK)
}

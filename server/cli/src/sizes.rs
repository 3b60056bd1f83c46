//! Gets the sizes that the lists of shares and snapshots show.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

use clap::Args;
use holdfast_admin::pb;
use holdfast_maintenance::jobs::JobRunner;
use holdfast_maintenance::volume_job::spawn_job;
use holdfast_system::input::printable;
use holdfast_system::size::format_bytes;
use holdfast_terminal::listing::ListFormat;
use holdfast_terminal::node_selector::NodeSelector;

/// How long a table waits for walks that nobody has asked for.
const BRIEF_WALK_MILLIS: u32 = 1_000;

/// The arguments of a list with sizes.
#[derive(Args)]
pub struct SizedListArguments {
    /// Count the sizes that no quota knows, by visiting every file. That can take long
    #[arg(long)]
    measure: bool,
    #[command(flatten)]
    pub format: ListFormat,
    #[command(flatten)]
    pub node: NodeSelector,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    Shares,
    Snapshots,
}

impl SizedListArguments {
    /// The sizes that could be found, by volume. Standard error says why the others could not.
    pub async fn sizes(&self, subject: Subject) -> anyhow::Result<BTreeMap<u64, pb::SpaceUsage>> {
        let is_table = io::stdout().is_terminal() && !self.format.is_json();
        let job = pb::MeasureSpaceJob {
            shares: subject == Subject::Shares,
            snapshots: subject == Subject::Snapshots,
            walk_millis: (!self.measure).then_some(if is_table { BRIEF_WALK_MILLIS } else { 0 }),
        };
        let runner = JobRunner::for_node(&self.node)?;
        let measure_all = move || {
            let measure = |volume| (volume, runner.measure_space(volume, job));
            anyhow::Ok(Vec::from_iter(runner.volumes()?.into_iter().map(measure)))
        };
        let mut sizes = BTreeMap::new();
        for (volume, usage) in spawn_job(measure_all)?.await?? {
            let usage = usage.unwrap_or_else(|error| pb::SpaceUsage {
                failures: vec![error.to_string()],
                is_complete: true,
                ..pb::SpaceUsage::default()
            });
            for failure in usage.failures.iter().filter(|_| self.measure || is_table) {
                eprintln!("A size is unknown: {}", printable(failure));
            }
            sizes.insert(volume, usage);
        }
        if is_table && !sizes.values().all(|usage| usage.is_complete) {
            eprintln!("Sizes shown as ? take longer to count: add --measure.");
        }
        Ok(sizes)
    }
}

/// A size for a table.
pub fn format_size(bytes: Option<u64>) -> String {
    bytes.map_or("?".to_owned(), format_bytes)
}

//! Plans as files. A file may leave out any setting, which is then drawn from the seed. One file is therefore a
//! scenario for many seeds. A plan that this program writes is complete and is read back unchanged.

use std::path::Path;
use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_overlay::PlantedBug;
use holdfast_system::input::SizeLimit;
use serde::{Deserialize, Serialize};
use toml::Spanned;
use toml::de::{DeTable, DeValue, Error, ValueDeserializer};

use super::faults::Fault;
use super::{Plan, SimFencingMode, serde_formats};
use crate::random_stream::RandomStream;

/// A short scenario, shown in the help as an example.
pub const EXAMPLE: &str = include_str!("example.toml");

/// The recorded result of a run, for `replay`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedResult {
    /// Hash of the trace, in hexadecimal.
    pub trace: String,
    /// Hash of the worker program. Another program may run the plan differently.
    pub worker: String,
    /// The violation. Empty if there was none.
    pub violation: String,
}

/// Why a plan file yields no plan.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PlanError {
    #[error("{file}: {reason}")]
    Unreadable { file: String, reason: String },
    #[error("{file} has no seed: give one with --seed")]
    MissingSeed { file: String },
    /// A mistake in the file. The description begins with the key, if that is known.
    #[error("{file}:{line}: {description}")]
    Invalid { file: String, line: usize, description: String },
    /// The TOML text that was generated from the drawn settings cannot be parsed.
    #[error("{0}")]
    InvalidDrawnSettings(#[from] Error),
}

/// A file with a plan or with a part of one.
#[derive(Clone, Debug)]
pub struct PlanFile {
    /// Name of the file in messages.
    name: String,
    text: String,
}

impl PlanFile {
    /// # Errors
    /// The file cannot be read.
    pub fn read(path: &Path) -> Result<PlanFile, PlanError> {
        let name = path.display().to_string();
        let text =
            holdfast_system::input::read_text_file(path, SizeLimit::PLAN).map_err(|error| {
                PlanError::Unreadable { file: name.clone(), reason: error.to_string() }
            })?;
        Ok(PlanFile { name, text })
    }

    /// Makes a plan file from its text. Messages use `name`.
    pub fn new(name: &str, text: String) -> PlanFile {
        PlanFile { name: name.to_owned(), text }
    }

    /// The text of the file.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The plan of a seed. Settings of the file replace drawn ones, and arguments replace those of the file.
    ///
    /// # Errors
    ///
    /// A mistake in the file, with its line and key; or there is no seed.
    pub fn plan(&self, seed: Option<u64>, planted: Option<PlantedBug>) -> Result<Plan, PlanError> {
        let mut given = self.parse()?;
        given.remove("recorded");
        if planted.is_some() {
            given.remove("planted");
        }
        let planted =
            planted.or_else(|| PlantedBug::from_name(given.get("planted")?.get_ref().as_str()?));
        let seed = match (seed, given.remove("seed")) {
            (Some(seed), _) => seed,
            (None, Some(value)) => self.deserialize(value)?,
            (None, None) => return Err(PlanError::MissingSeed { file: self.name.clone() }),
        };
        let faults = given.remove("faults");
        let volume_faults = given.remove("volume_faults").and_then(|it| it.get_ref().as_bool());
        let failures = given.remove("failures").and_then(|it| it.get_ref().as_bool());
        let handovers = given.remove("handovers").and_then(|value| value.get_ref().as_bool());
        let flag = |key| given.get(key).and_then(|value| value.get_ref().as_bool());
        let is_set = |key| flag(key) == Some(true);
        let drawn = match Plan::from_seed(seed, planted) {
            drawn if volume_faults == Some(true) => drawn.for_volume_faults(),
            drawn if failures == Some(true) => drawn.for_failures(),
            drawn if handovers == Some(true) => drawn.for_handovers(),
            drawn if is_set("moving") => drawn.for_moving_volumes(flag("histories")),
            drawn if is_set("pairs") => drawn.for_pairs(),
            drawn if is_set("races") => drawn.for_races(),
            drawn if is_set("histories") => drawn.for_histories().with_drawn_handovers(),
            drawn if is_set("shortcuts") => drawn.for_shortcuts(),
            drawn if is_set("rules") => drawn.for_rules(),
            drawn => drawn,
        };
        let drawn_text = drawn.settings_toml();
        let mut all = DeTable::parse(&drawn_text)?.into_inner();
        overlay(&mut all, &given);
        let mut plan: Plan = self.deserialize(Spanned::new(0..0, DeValue::Table(all)))?;
        let is_given = |key: &str| given.contains_key(key);
        if plan.fencing != SimFencingMode::Storage && !is_given("second_fence_takes") {
            plan.second_fence_duration = None;
        }
        match faults {
            None => plan.draw_faults(&drawn),
            Some(faults) => {
                plan.faults = self.parse_faults(faults, &plan, is_given("nodes"))?;
                // The cluster must have the nodes and clients that the file names.
                let (node, client) = plan.required_nodes_and_clients();
                if !is_given("nodes") {
                    plan.nodes = plan.nodes.max(node);
                }
                if !is_given("clients") {
                    plan.clients = plan.clients.max(client);
                }
            }
        }
        if let Some((key, description)) = plan.find_invalid_setting() {
            return Err(self.invalid_at(self.key_offset(key), format!("{key}: {description}")));
        }
        plan.resize_clock_skews();
        Ok(plan)
    }

    /// The result of the recorded run, if the file has one.
    ///
    /// # Errors
    ///
    /// A mistake in the file.
    pub fn recorded(&self) -> Result<Option<RecordedResult>, PlanError> {
        self.parse()?.remove("recorded").map(|value| self.deserialize(value)).transpose()
    }

    fn parse(&self) -> Result<DeTable<'_>, PlanError> {
        Ok(DeTable::parse(&self.text).map_err(|error| self.describe_error(&error))?.into_inner())
    }

    fn deserialize<'t, T: Deserialize<'t>>(
        &self,
        value: Spanned<DeValue<'t>>,
    ) -> Result<T, PlanError> {
        T::deserialize(ValueDeserializer::from(value)).map_err(|error| self.describe_error(&error))
    }

    fn parse_faults(
        &self,
        given: Spanned<DeValue<'_>>,
        plan: &Plan,
        is_node_count_given: bool,
    ) -> Result<Vec<(Duration, Fault)>, PlanError> {
        // For a single node, some kinds of faults are never drawn.
        let nodes = if is_node_count_given { plan.nodes } else { plan.nodes.max(3) };
        let plan = &Plan { nodes, ..plan.clone() };
        let mut random = plan.stream(RandomStream::PartialFaults);
        let hint = "write a list of faults, each like { at = \"3s\", crash = { node = 2 } }";
        let format_error = |at: usize| self.invalid_at(at, format!("faults: {hint}"));
        let at = given.span().start;
        let DeValue::Array(entries) = given.into_inner() else { return Err(format_error(at)) };
        let mut faults = Vec::new();
        for entry in entries {
            let span = entry.span();
            let DeValue::Table(mut entry) = entry.into_inner() else {
                return Err(format_error(span.start));
            };
            let at = match entry.remove("at") {
                Some(at) => self.deserialize::<serde_formats::DurationText>(at)?.0,
                None => draw_fault_time(&mut random, plan),
            };
            let Some(kind) = entry.keys().next().filter(|_| entry.len() == 1) else {
                return Err(format_error(span.start));
            };
            let given = Spanned::new(span.clone(), DeValue::Table(entry.clone()));
            let fault = match Fault::deserialize(ValueDeserializer::from(given)) {
                Ok(whole) => whole,
                Err(_) => {
                    // Missing settings of the fault come from one that another seed has drawn.
                    let template = plan.find_fault_template(kind.get_ref(), &mut random);
                    let template = template.map_or("{}".to_owned(), |fault| to_inline_toml(&fault));
                    let mut all = DeValue::parse(&template)?;
                    if let DeValue::Table(all) = all.get_mut() {
                        overlay(all, &entry);
                    }
                    self.deserialize(Spanned::new(span, all.into_inner()))?
                }
            };
            faults.push((at, fault));
        }
        faults.sort_by_key(|(at, _)| *at);
        Ok(faults)
    }

    /// Describes a mistake with its line and key.
    fn describe_error(&self, error: &Error) -> PlanError {
        let at = error.span().map_or(0, |span| span.start);
        let key = self.try_parse().and_then(|table| key_path_at(&table, at));
        let key = key.map(|key| format!("{key}: ")).unwrap_or_default();
        self.invalid_at(at, format!("{key}{}", error.message()))
    }

    fn try_parse(&self) -> Option<DeTable<'_>> {
        DeTable::parse(&self.text).ok().map(Spanned::into_inner)
    }

    /// The error for a mistake at a byte offset of the file.
    fn invalid_at(&self, offset: usize, description: String) -> PlanError {
        let line = 1 + self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        PlanError::Invalid { file: self.name.clone(), line, description }
    }

    /// Byte offset of a dotted key, or of its longest prefix that the file has.
    fn key_offset(&self, key: &str) -> usize {
        let mut at = 0;
        let table = self.try_parse().unwrap_or_default();
        let mut below = Some(&table);
        for name in key.split('.') {
            let Some((key, value)) = below.and_then(|table| table.get_key_value(name)) else {
                break;
            };
            at = key.span().start;
            below = value.get_ref().as_table();
        }
        at
    }
}

/// Names of the keys that lead to a position in the file.
fn key_path_at(table: &DeTable<'_>, at: usize) -> Option<String> {
    table.iter().find_map(|(key, value)| {
        let name = key.get_ref();
        let below = match value.get_ref() {
            DeValue::Table(below) => key_path_at(below, at),
            DeValue::Array(entries) => {
                entries.iter().find_map(|entry| key_path_at(entry.get_ref().as_table()?, at))
            }
            _ => None,
        };
        let here = key.span().contains(&at) || value.span().contains(&at);
        below.map(|path| format!("{name}.{path}")).or_else(|| here.then(|| name.to_string()))
    })
}

/// Replaces drawn settings by those of the file.
fn overlay<'t>(drawn: &mut DeTable<'t>, given: &DeTable<'t>) {
    for (key, value) in given.iter() {
        let name: &str = key.get_ref();
        match (drawn.get_mut(name).map(Spanned::get_mut), value.get_ref()) {
            (Some(DeValue::Table(drawn)), DeValue::Table(given)) => overlay(drawn, given),
            _ => {
                // The key is replaced, too, because it has its position in the file.
                drawn.remove(name);
                drawn.insert(key.clone(), value.clone());
            }
        }
    }
}

/// A random time for a fault: after the cluster and the clients have started, and early enough to have an
/// effect.
fn draw_fault_time(random: &mut SimRandom, plan: &Plan) -> Duration {
    let first = Duration::from_millis(1_500);
    let last = plan.fault_phase.saturating_sub(Duration::from_secs(1));
    first + Duration::from_millis(random.below(last.saturating_sub(first).as_millis() as u64))
}

/// A fault as it appears in the list.
#[derive(Serialize)]
struct FaultEntry<'f> {
    #[serde(with = "serde_formats::time")]
    at: Duration,
    #[serde(flatten)]
    fault: &'f Fault,
}

fn to_inline_toml(value: &impl Serialize) -> String {
    let mut text = String::new();
    value.serialize(toml::ser::ValueSerializer::new(&mut text)).expect("a fault has a text");
    text
}

impl Plan {
    /// The whole plan as a file.
    pub fn to_toml(&self) -> String {
        let all = self.settings_toml();
        // In TOML, a section ends where the next one begins. The list must therefore precede all sections.
        let (settings, sections) = all.split_at(all.find("\n[").unwrap_or(all.len()));
        let entries =
            self.faults.iter().map(|(at, fault)| to_inline_toml(&FaultEntry { at: *at, fault }));
        let faults: String = entries.map(|entry| format!("    {entry},\n")).collect();
        format!("{settings}faults = [\n{faults}]\n{sections}")
    }

    /// All settings except for the faults.
    fn settings_toml(&self) -> String {
        toml::to_string(self).expect("a plan has a text")
    }
}

#[cfg(test)]
mod tests {
    use super::super::TargetNode;
    use super::*;

    fn plan(text: &str, seed: u64) -> Result<Plan, PlanError> {
        PlanFile::new("plan.toml", text.to_owned()).plan(Some(seed), None)
    }

    #[test]
    fn a_plan_is_read_back_as_it_was() {
        for seed in 0..100 {
            let bug = PlantedBug::ALL.into_iter().cycle().nth(seed as usize);
            for planted in [None, bug] {
                let plan = Plan::from_seed(seed, planted);
                let file = PlanFile::new("plan.toml", plan.to_toml());
                assert_eq!(file.plan(None, None).as_ref(), Ok(&plan), "{}", plan.to_toml());
            }
        }
    }

    #[test]
    fn fields_missing_in_a_plan_file_are_drawn_at_random() {
        for seed in 0..100 {
            assert_eq!(plan("", seed), Ok(Plan::from_seed(seed, None)));
            let five = plan("nodes = 5\n[workload]\nfiles = 7", seed).expect("a plan");
            assert_eq!((five.nodes, five.clock_skew_ppm.len(), five.workload.files), (5, 5, 7));
            assert_eq!(five.workload.write, Plan::from_seed(seed, None).workload.write);
        }
    }

    #[test]
    fn a_fault_may_be_given_in_part() {
        let text = "faults = [{ at = '2s', crash = { node = 4 } }, { power_cut = {} }]";
        for seed in 0..100 {
            let plan = plan(text, seed).expect("a plan");
            assert_eq!(plan.faults.len(), 2);
            let crash = plan.faults.iter().find(|(at, _)| *at == Duration::from_secs(2));
            assert!(matches!(crash, Some((_, Fault::Crash { node: TargetNode::Node(4), .. }))));
            assert!(plan.nodes >= 4, "who is named is there");
        }
    }

    #[test]
    fn the_example_is_a_scenario() {
        let plans = (0..50).map(|seed| plan(EXAMPLE, seed).expect("a plan"));
        assert!(plans.into_iter().all(|plan| plan.nodes == 3 && plan.faults.len() == 3));
    }

    #[test]
    fn mistakes_in_a_plan_are_reported_with_line_and_key() {
        let cases = [
            ("nodes = 3\nclints = 4", "plan.toml:2: clints: unknown field"),
            ("\n[workload]\nwrite = 'x'", "plan.toml:3: workload.write: invalid type"),
            ("faulty = '3 days'", "plan.toml:1: faulty: invalid value"),
            ("nodes = 3\n\nnodes = 4", "plan.toml:3: "),
            ("nodes = 12", "plan.toml:1: nodes: a cluster has 1 to 9"),
            ("[workload]\nfiles = 0", "plan.toml:2: workload.files: at least 1"),
            ("faults = [\n{ crsh = {} },\n]", "plan.toml:2: faults.crsh: unknown variant"),
            (
                "faults = [\n{ crash = {} },\n{ freeze = { nod = 2 } },\n]",
                "plan.toml:3: faults.freeze.nod: ",
            ),
            ("faults = [\n{ at = '1s' }]", "plan.toml:2: faults: write a list"),
            ("nodes = 2\nfaults = [{ freeze = { node = 3 } }]", "plan.toml:2: faults: there is no"),
            ("planted = 'such'", "plan.toml:1: planted: invalid value"),
        ];
        for (text, expected) in cases {
            let message = plan(text, 1).expect_err(text).to_string();
            assert!(message.starts_with(expected), "{message}");
        }
        let result = PlanFile::new("plan.toml", String::new()).plan(None, None);
        assert!(result.is_err_and(|error| error.to_string().contains("--seed")));
    }
}

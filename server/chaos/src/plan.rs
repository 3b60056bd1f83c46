//! Plans: TOML files that schedule faults. The keys `at`, `crash`, `freeze`, `node` and `lasts`
//! mean the same as in the simulator's scenarios.

use std::fmt::Display;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_host::config::NODES_MAX;
use holdfast_proto::types::NodeId;
use holdfast_system::duration::parse_duration;
use holdfast_system::input::SizeLimit;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::fault::Fault;
use super::random::SeededRandom;
use super::schedule::draw_trigger_point;
use super::spelling;
use crate::scheduled_fault::{FaultTarget, FaultTrigger, ScheduledFault};
use crate::trigger_point::MessageCounts;

/// A plan with every kind of setting.
pub const EXAMPLE: &str = include_str!("example.toml");

const SETTING_KEYS: [&str; 5] = ["rounds", "seed", "nodes", "limit", "faults"];
/// Keys of an entry in `faults`, besides the fault's name.
const TRIGGER_KEYS: [&str; 3] = ["on", "at", "every"];
const FAULT_SYNTAX_HINT: &str = "write each fault like { on = \"write:2\", crash = {} }";
const TIME_SYNTAX_HINT: &str = "write a time such as \"1.5s\" or \"200ms\"";

/// A parsed plan. Missing settings come from the command line or from defaults.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ChaosPlan {
    pub rounds: Option<u32>,
    pub seed: Option<u64>,
    pub nodes: Option<u8>,
    pub timeout: Option<Duration>,
    faults: Vec<PlannedFault>,
}

/// A fault that comes in every round, or in every so many rounds.
#[derive(Clone, Copy, PartialEq, Debug)]
struct PlannedFault {
    every: u32,
    /// None if the seed determines the request.
    trigger: Option<FaultTrigger>,
    template: ScheduledFault,
}

impl ChaosPlan {
    /// Reads a plan.
    ///
    /// # Errors
    /// The first error, with its line and a remedy.
    pub fn read(file: &Path) -> anyhow::Result<ChaosPlan> {
        let name = file.display().to_string();
        let text = holdfast_system::input::read_text_file(file, SizeLimit::PLAN)
            .map_err(|error| anyhow!("{name}: {error}"))?;
        ChaosPlan::parse(&name, &text)
    }

    fn parse(name: &str, text: &str) -> anyhow::Result<ChaosPlan> {
        let source = PlanSource { name, text };
        let table = DeTable::parse(text).map_err(|error| {
            let span = error.span().unwrap_or_default();
            source.error_at(
                &span,
                holdfast_system::input::explain_syntax_error(text, span.start, error.message()),
            )
        })?;
        let mut plan = ChaosPlan::default();
        for (key, value) in table.get_ref().iter() {
            match &**key.get_ref() {
                "rounds" => plan.rounds = Some(source.parse_number(value, 1..=1_000_000)?),
                "seed" => plan.seed = Some(source.parse_number(value, 0..=i64::MAX as u64)?),
                "nodes" => plan.nodes = Some(source.parse_number(value, 1..=NODES_MAX as u64)?),
                "limit" => plan.timeout = Some(source.parse_time(value)?),
                "faults" => plan.faults = source.parse_faults(value)?,
                other => {
                    return Err(source.unknown_key_error(
                        &key.span(),
                        "setting",
                        other,
                        &SETTING_KEYS,
                    ));
                }
            }
        }
        if plan.faults.is_empty() {
            bail!("{name}: no faults; {FAULT_SYNTAX_HINT} in a list: faults = [ ... ]");
        }
        Ok(plan)
    }

    /// The faults of all rounds.
    pub fn all_faults(&self) -> impl Iterator<Item = &ScheduledFault> {
        self.faults.iter().map(|planned| &planned.template)
    }

    /// The faults of a round, which counts from 1. `messages` are those of a round without faults.
    pub fn faults_for_round(
        &self,
        round: u32,
        seed: u64,
        messages: &MessageCounts,
    ) -> Vec<ScheduledFault> {
        let planned = self.faults.iter().enumerate();
        let due = planned.filter(|(_, planned)| round.is_multiple_of(planned.every));
        let faults = due.filter_map(|(index, planned)| {
            let mut random = SeededRandom::from_seeds(&[seed, u64::from(round), 2, index as u64]);
            let drawn = || {
                draw_trigger_point(planned.template.fault, messages, &mut random)
                    .map(FaultTrigger::OnMessage)
            };
            let trigger = planned.trigger.or_else(drawn)?;
            Some(ScheduledFault { trigger, ..planned.template })
        });
        faults.collect()
    }
}

/// The text of a plan, for messages about it.
struct PlanSource<'t> {
    name: &'t str,
    text: &'t str,
}

impl PlanSource<'_> {
    fn error_at(&self, span: &Range<usize>, message: impl Display) -> anyhow::Error {
        let before = self.text.as_bytes().iter().take(span.start);
        let line = 1 + before.filter(|byte| **byte == b'\n').count();
        anyhow!("{}:{line}: {message}", self.name)
    }

    fn unknown_key_error(
        &self,
        span: &Range<usize>,
        kind: &str,
        word: &str,
        known: &[&str],
    ) -> anyhow::Error {
        let remedy = spelling::suggestion(word, known);
        self.error_at(span, format!("there is no {kind} \"{word}\"; {remedy}"))
    }

    fn parse_number<T: TryFrom<u64>>(
        &self,
        value: &Spanned<DeValue<'_>>,
        range: std::ops::RangeInclusive<u64>,
    ) -> anyhow::Result<T> {
        let number = match value.get_ref() {
            DeValue::Integer(number) => u64::from_str_radix(number.as_str(), number.radix()).ok(),
            _ => None,
        };
        let in_range = number.filter(|number| range.contains(number));
        in_range.and_then(|number| T::try_from(number).ok()).ok_or_else(|| {
            let min = range.start();
            let max = range.end();
            self.error_at(&value.span(), format!("write a number from {min} to {max}"))
        })
    }

    fn parse_time(&self, value: &Spanned<DeValue<'_>>) -> anyhow::Result<Duration> {
        let time = value.get_ref().as_str().and_then(parse_duration);
        time.ok_or_else(|| self.error_at(&value.span(), TIME_SYNTAX_HINT))
    }

    fn parse_faults(&self, value: &Spanned<DeValue<'_>>) -> anyhow::Result<Vec<PlannedFault>> {
        let DeValue::Array(entries) = value.get_ref() else {
            return Err(self.error_at(&value.span(), FAULT_SYNTAX_HINT));
        };
        entries.iter().map(|entry| self.parse_entry(entry)).collect()
    }

    fn parse_entry(&self, entry: &Spanned<DeValue<'_>>) -> anyhow::Result<PlannedFault> {
        let DeValue::Table(table) = entry.get_ref() else {
            return Err(self.error_at(&entry.span(), FAULT_SYNTAX_HINT));
        };
        let mut every = 1;
        let mut trigger = None;
        let mut scheduled = None;
        for (key, value) in table.iter() {
            match &**key.get_ref() {
                "every" => every = self.parse_number(value, 1..=1_000_000)?,
                "at" => trigger = Some(FaultTrigger::After(self.parse_time(value)?)),
                "on" => {
                    let text = value.get_ref().as_str().unwrap_or_default();
                    let point =
                        text.parse().map_err(|error| self.error_at(&value.span(), error))?;
                    trigger = Some(FaultTrigger::OnMessage(point));
                }
                name => {
                    let fault = Fault::from_name(name).map_err(|_| {
                        self.unknown_key_error(&key.span(), "fault", name, &entry_keys())
                    })?;
                    if scheduled.replace(self.parse_fault_settings(fault, value)?).is_some() {
                        return Err(self.error_at(
                            &key.span(),
                            format!("one fault only; {FAULT_SYNTAX_HINT}"),
                        ));
                    }
                }
            }
        }
        let scheduled = scheduled.ok_or_else(|| self.error_at(&entry.span(), FAULT_SYNTAX_HINT))?;
        Ok(PlannedFault { every, trigger, template: scheduled })
    }

    /// Reads the settings of a fault.
    fn parse_fault_settings(
        &self,
        fault: Fault,
        value: &Spanned<DeValue<'_>>,
    ) -> anyhow::Result<ScheduledFault> {
        let DeValue::Table(table) = value.get_ref() else {
            return Err(self.error_at(&value.span(), FAULT_SYNTAX_HINT));
        };
        let mut scheduled = ScheduledFault::new(fault, FaultTrigger::After(Duration::ZERO));
        for (key, value) in table.iter() {
            match &**key.get_ref() {
                "node" if fault.has_target() => scheduled.target = self.parse_target(value)?,
                "lasts" if fault.default_duration().is_some() => {
                    scheduled.duration = self.parse_time(value)?
                }
                other => {
                    let mut known = Vec::new();
                    known.extend(fault.has_target().then_some("node"));
                    known.extend(fault.default_duration().map(|_| "lasts"));
                    if known.is_empty() {
                        let message =
                            format!("write {} = {{}}: it has no settings", plan_key(fault));
                        return Err(self.error_at(&key.span(), message));
                    }
                    let kind = format!("setting of {}", plan_key(fault));
                    return Err(self.unknown_key_error(&key.span(), &kind, other, &known));
                }
            }
        }
        Ok(scheduled)
    }

    fn parse_target(&self, value: &Spanned<DeValue<'_>>) -> anyhow::Result<FaultTarget> {
        match value.get_ref() {
            DeValue::String(word) if word == "leader" => Ok(FaultTarget::Leader),
            DeValue::String(word) if word == "serving" => Ok(FaultTarget::Serving),
            DeValue::Integer(_) => {
                Ok(FaultTarget::Node(NodeId(self.parse_number(value, 1..=NODES_MAX as u64)?)))
            }
            _ => Err(self.error_at(
                &value.span(),
                "write the number of a node, \"leader\", or \"serving\" for the one that serves the command",
            )),
        }
    }
}

/// Name of a fault in plans.
fn plan_key(fault: Fault) -> String {
    fault.name().replace('-', "_")
}

/// Every key that an entry in `faults` can have.
fn entry_keys() -> Vec<&'static str> {
    TRIGGER_KEYS.into_iter().chain(Fault::ALL.map(Fault::name)).collect()
}

#[cfg(test)]
mod tests {
    use holdfast_proto::Opcode;

    use super::*;
    use crate::trigger_point::MessageKind;

    fn parse_error(text: &str) -> String {
        ChaosPlan::parse("p.toml", text).unwrap_err().to_string()
    }

    #[test]
    fn the_example_is_a_plan() {
        let plan = ChaosPlan::parse("example", EXAMPLE).unwrap();
        let messages = MessageCounts::from([
            (MessageKind::Request(Opcode::CREATE), 2),
            (MessageKind::Request(Opcode::WRITE), 3),
        ]);
        let faults = |round| {
            let faults = plan.faults_for_round(round, 7, &messages);
            faults.into_iter().map(|scheduled| scheduled.fault).collect::<Vec<_>>()
        };
        assert_eq!(faults(1), [Fault::Crash]);
        assert_eq!(faults(12), [Fault::Crash, Fault::ResponseLost, Fault::Freeze]);
        let frozen = plan.faults_for_round(4, 7, &messages)[1];
        assert_eq!((frozen.target, frozen.duration), (FaultTarget::Leader, Duration::from_secs(4)));
        assert_eq!(plan.faults_for_round(3, 7, &messages), plan.faults_for_round(3, 7, &messages));
    }

    #[test]
    fn wrong_words_are_named_with_their_line_and_the_nearest_right_one() {
        for (text, expected) in [
            ("round = 3", "p.toml:1: there is no setting \"round\"; did you mean \"rounds\"?"),
            (
                "\nfaults = [{ crahs = {} }]",
                "p.toml:2: there is no fault \"crahs\"; did you mean \"crash\"?",
            ),
            ("faults = [{ evry = 2, crash = {} }]", "did you mean \"every\"?"),
            ("faults = [{ freeze = { last = \"1s\" } }]", "did you mean \"lasts\"?"),
            (
                "faults = [{ crash = { power = true } }]",
                "there is no setting of crash \"power\"; there are node",
            ),
            ("faults = [{ reset = { node = 1 } }]", "it has no settings"),
            ("faults = [{ on = \"wirte:1\", crash = {} }]", "did you mean \"write\"?"),
            ("faults = [{ at = 3, crash = {} }]", "write a time such as"),
            ("faults = [{ freeze = { node = \"boss\" } }]", "\"leader\""),
            ("faults = [{ every = 0, crash = {} }]", "from 1 to"),
            ("faults = [{ at = \"1s\" }]", "write each fault like"),
            ("faults = [{ crash = {}, reset = {} }]", "one fault only"),
            ("rounds = 3", "no faults"),
            ("rounds = ", "p.toml:1: "),
        ] {
            let found = parse_error(text);
            assert!(found.contains(expected), "{text}: {found}");
        }
    }

    #[test]
    fn times_have_units() {
        assert_eq!(parse_duration("1.5s"), Some(Duration::from_millis(1500)));
        assert_eq!(parse_duration("200 ms"), Some(Duration::from_millis(200)));
        for invalid in ["5", "-1s", "1d", "1.2.3s"] {
            assert_eq!(parse_duration(invalid), None, "{invalid}");
        }
    }
}

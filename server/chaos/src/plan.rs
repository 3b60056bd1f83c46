//! Plans: TOML files that say which fault comes when, or how often. Words that the simulator's scenarios have, too,
//! mean the same: `at`, `crash`, `freeze`, `node`, `lasts`.

use std::fmt::Display;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use holdfast_host::config::NODES_MAX;
use holdfast_input::SizeLimit;
use holdfast_proto::types::NodeId;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::fault::Fault;
use super::moment::Messages;
use super::random::Random;
use super::schedule::draw_moment;
use super::spelling;
use super::strike::{Begin, Strike, Target};

/// A plan with every kind of setting.
pub const EXAMPLE: &str = include_str!("example.toml");

const SETTINGS: [&str; 5] = ["rounds", "seed", "nodes", "limit", "faults"];
/// Settings of an entry in `faults`, beside the fault.
const OCCASIONS: [&str; 3] = ["on", "at", "every"];
const FAULT_FORM: &str = "write each fault like { on = \"write:2\", crash = {} }";
const TIME_FORM: &str = "write a time such as \"1.5s\" or \"200ms\"";

/// What a file says. Missing settings come from the command line, or are usual ones.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Plan {
    pub rounds: Option<u32>,
    pub seed: Option<u64>,
    pub nodes: Option<u8>,
    pub limit: Option<Duration>,
    faults: Vec<Planned>,
}

/// A fault that comes in every round, or in every so many rounds.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Planned {
    every: u32,
    /// None if the seed determines the request.
    begin: Option<Begin>,
    strike: Strike,
}

impl Plan {
    /// Reads a plan.
    ///
    /// # Errors
    /// The first mistake, with its line and what to write instead.
    pub fn read(file: &Path) -> Result<Plan, String> {
        let name = file.display().to_string();
        let text = holdfast_input::read_text_file(file, SizeLimit::PLAN)
            .map_err(|error| format!("{name}: {error}"))?;
        Plan::parse(&name, &text)
    }

    fn parse(name: &str, text: &str) -> Result<Plan, String> {
        let source = Source { name, text };
        let table = DeTable::parse(text).map_err(|error| {
            let span = error.span().unwrap_or_default();
            source.wrong(
                &span,
                holdfast_input::explain_syntax_error(text, span.start, error.message()),
            )
        })?;
        let mut plan = Plan::default();
        for (key, value) in table.get_ref().iter() {
            match &**key.get_ref() {
                "rounds" => plan.rounds = Some(source.number(value, 1..=1_000_000)?),
                "seed" => plan.seed = Some(source.number(value, 0..=i64::MAX as u64)?),
                "nodes" => plan.nodes = Some(source.number(value, 1..=NODES_MAX as u64)?),
                "limit" => plan.limit = Some(source.time(value)?),
                "faults" => plan.faults = source.faults(value)?,
                other => return Err(source.unknown(&key.span(), "setting", other, &SETTINGS)),
            }
        }
        if plan.faults.is_empty() {
            return Err(format!("{name}: no faults; {FAULT_FORM} in a list: faults = [ ... ]"));
        }
        Ok(plan)
    }

    /// The faults of all rounds.
    pub fn all_strikes(&self) -> impl Iterator<Item = &Strike> {
        self.faults.iter().map(|planned| &planned.strike)
    }

    /// The faults of a round, which counts from 1. `messages` are those of a round without faults.
    pub fn strikes(&self, round: u32, seed: u64, messages: &Messages) -> Vec<Strike> {
        let planned = self.faults.iter().enumerate();
        let due = planned.filter(|(_, planned)| round.is_multiple_of(planned.every));
        let strikes = due.filter_map(|(index, planned)| {
            let mut random = Random::of(&[seed, u64::from(round), 2, index as u64]);
            let drawn =
                || draw_moment(planned.strike.fault, messages, &mut random).map(Begin::With);
            let begin = planned.begin.or_else(drawn)?;
            Some(Strike { begin, ..planned.strike })
        });
        strikes.collect()
    }
}

/// The text of a plan, for messages about it.
struct Source<'t> {
    name: &'t str,
    text: &'t str,
}

impl Source<'_> {
    fn wrong(&self, at: &Range<usize>, what: impl Display) -> String {
        let before = self.text.as_bytes().iter().take(at.start);
        let line = 1 + before.filter(|byte| **byte == b'\n').count();
        format!("{}:{line}: {what}", self.name)
    }

    fn unknown(&self, at: &Range<usize>, kind: &str, word: &str, known: &[&str]) -> String {
        let remedy = spelling::remedy(word, known);
        self.wrong(at, format!("there is no {kind} \"{word}\"; {remedy}"))
    }

    fn number<T: TryFrom<u64>>(
        &self,
        value: &Spanned<DeValue<'_>>,
        range: std::ops::RangeInclusive<u64>,
    ) -> Result<T, String> {
        let number = match value.get_ref() {
            DeValue::Integer(number) => u64::from_str_radix(number.as_str(), number.radix()).ok(),
            _ => None,
        };
        let fitting = number.filter(|number| range.contains(number));
        fitting.and_then(|number| T::try_from(number).ok()).ok_or_else(|| {
            let least = range.start();
            let most = range.end();
            self.wrong(&value.span(), format!("write a number from {least} to {most}"))
        })
    }

    fn time(&self, value: &Spanned<DeValue<'_>>) -> Result<Duration, String> {
        let time = value.get_ref().as_str().and_then(time);
        time.ok_or_else(|| self.wrong(&value.span(), TIME_FORM))
    }

    fn faults(&self, value: &Spanned<DeValue<'_>>) -> Result<Vec<Planned>, String> {
        let DeValue::Array(entries) = value.get_ref() else {
            return Err(self.wrong(&value.span(), FAULT_FORM));
        };
        entries.iter().map(|entry| self.planned(entry)).collect()
    }

    fn planned(&self, entry: &Spanned<DeValue<'_>>) -> Result<Planned, String> {
        let DeValue::Table(table) = entry.get_ref() else {
            return Err(self.wrong(&entry.span(), FAULT_FORM));
        };
        let mut every = 1;
        let mut begin = None;
        let mut strike = None;
        for (key, value) in table.iter() {
            match &**key.get_ref() {
                "every" => every = self.number(value, 1..=1_000_000)?,
                "at" => begin = Some(Begin::After(self.time(value)?)),
                "on" => {
                    let text = value.get_ref().as_str().unwrap_or_default();
                    let moment = text.parse().map_err(|error| self.wrong(&value.span(), error))?;
                    begin = Some(Begin::With(moment));
                }
                name => {
                    let fault = Fault::from_name(name)
                        .map_err(|_| self.unknown(&key.span(), "fault", name, &fault_words()))?;
                    if strike.replace(self.strike(fault, value)?).is_some() {
                        return Err(
                            self.wrong(&key.span(), format!("one fault only; {FAULT_FORM}"))
                        );
                    }
                }
            }
        }
        let strike = strike.ok_or_else(|| self.wrong(&entry.span(), FAULT_FORM))?;
        Ok(Planned { every, begin, strike })
    }

    /// Reads the settings of a fault.
    fn strike(&self, fault: Fault, value: &Spanned<DeValue<'_>>) -> Result<Strike, String> {
        let DeValue::Table(table) = value.get_ref() else {
            return Err(self.wrong(&value.span(), FAULT_FORM));
        };
        let mut strike = Strike::new(fault, Begin::After(Duration::ZERO));
        for (key, value) in table.iter() {
            match &**key.get_ref() {
                "node" if fault.has_target() => strike.node = self.target(value)?,
                "lasts" if fault.lasts().is_some() => strike.lasts = self.time(value)?,
                other => {
                    let mut known = Vec::new();
                    known.extend(fault.has_target().then_some("node"));
                    known.extend(fault.lasts().map(|_| "lasts"));
                    if known.is_empty() {
                        let what =
                            format!("write {} = {{}}: it has no settings", other_name(fault));
                        return Err(self.wrong(&key.span(), what));
                    }
                    let kind = format!("setting of {}", other_name(fault));
                    return Err(self.unknown(&key.span(), &kind, other, &known));
                }
            }
        }
        Ok(strike)
    }

    fn target(&self, value: &Spanned<DeValue<'_>>) -> Result<Target, String> {
        match value.get_ref() {
            DeValue::String(word) if word == "leader" => Ok(Target::Leader),
            DeValue::String(word) if word == "serving" => Ok(Target::Serving),
            DeValue::Integer(_) => {
                Ok(Target::Node(NodeId(self.number(value, 1..=NODES_MAX as u64)?)))
            }
            _ => Err(self.wrong(
                &value.span(),
                "write the number of a node, \"leader\", or \"serving\" for the one that serves the command",
            )),
        }
    }
}

/// Name of a fault in plans.
fn other_name(fault: Fault) -> String {
    fault.name().replace('-', "_")
}

/// Every word that an entry in `faults` can have.
fn fault_words() -> Vec<&'static str> {
    OCCASIONS.into_iter().chain(Fault::ALL.map(Fault::name)).collect()
}

/// Parses a time as the simulator's scenarios have it: `1.5s`, `200ms`, `2 min`.
fn time(text: &str) -> Option<Duration> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let unit = match unit.trim() {
        "ms" => 0.001,
        "s" => 1.0,
        "min" => 60.0,
        _ => return None,
    };
    Duration::try_from_secs_f64(number.parse::<f64>().ok()? * unit).ok()
}

#[cfg(test)]
mod tests {
    use holdfast_proto::Opcode;

    use super::*;
    use crate::moment::Message;

    fn mistake(text: &str) -> String {
        Plan::parse("p.toml", text).unwrap_err()
    }

    #[test]
    fn the_example_is_a_plan() {
        let plan = Plan::parse("example", EXAMPLE).unwrap();
        let messages = Messages::from([
            (Message::Request(Opcode::CREATE), 2),
            (Message::Request(Opcode::WRITE), 3),
        ]);
        let strikes = |round| {
            let strikes = plan.strikes(round, 7, &messages);
            strikes.into_iter().map(|strike| strike.fault).collect::<Vec<_>>()
        };
        assert_eq!(strikes(1), [Fault::Crash]);
        assert_eq!(strikes(12), [Fault::Crash, Fault::ResponseLost, Fault::Freeze]);
        let frozen = plan.strikes(4, 7, &messages)[1];
        assert_eq!((frozen.node, frozen.lasts), (Target::Leader, Duration::from_secs(4)));
        assert_eq!(plan.strikes(3, 7, &messages), plan.strikes(3, 7, &messages));
    }

    #[test]
    fn wrong_words_are_named_with_their_line_and_the_nearest_right_one() {
        for (text, told) in [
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
            let found = mistake(text);
            assert!(found.contains(told), "{text}: {found}");
        }
    }

    #[test]
    fn times_have_units() {
        assert_eq!(time("1.5s"), Some(Duration::from_millis(1500)));
        assert_eq!(time("200 ms"), Some(Duration::from_millis(200)));
        assert_eq!((time("5"), time("-1s"), time("1h"), time("1.2.3s")), (None, None, None, None));
    }
}

//! The metadata that a fence agent prints for `-o metadata`, and the check of a configuration against them.
//!
//! An agent ignores a parameter that it does not know. Without this check, a typing error would show at the first
//! failure of a host.

use std::collections::{BTreeMap, BTreeSet};

use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};

use crate::config::{AgentParameters, closest_match};
use crate::fence::error::{FenceMethodError, method_error};

/// Only agents that switch power offer `reboot`. One that closes a port of a switch leaves the host running, and its
/// `on` would let the fenced process write again.
const REQUIRED_ACTIONS: [&str; 4] = ["off", "status", "on", "reboot"];
/// Agents that offer all of these actions, and report a host as off that may still run.
const AGENTS_WITHOUT_POWER_SWITCH: [(&str, &str); 4] = [
    ("fence_aws_vpc_net", "only blocks the network of a host"),
    ("fence_crosslink", "takes a host that does not answer for one that is off"),
    ("fence_dummy", "only pretends to switch"),
    ("fence_evacuate", "only moves the instances of a host"),
];

const PASSWORD_ON_COMMAND_LINE: &str = "the agent would put the password on the command line of ipmitool, where \
    every user can read it; leave it out, and set ipmitool_path to a script with the line: exec ipmitool \"$@\" -f FILE";

/// The actions and parameters of an agent.
#[derive(Debug, Default)]
pub(super) struct AgentMetadata {
    /// The agent's own name, whatever its file is called.
    name: String,
    actions: BTreeSet<String>,
    parameters: BTreeMap<String, ParameterMetadata>,
}

#[derive(Debug, Default)]
struct ParameterMetadata {
    is_required: bool,
    is_deprecated: bool,
    has_default: bool,
    /// The deprecated name of the same parameter.
    obsoletes: Option<String>,
    value_type: ParameterType,
}

#[derive(Debug, Default)]
enum ParameterType {
    #[default]
    Text,
    Boolean,
    Number,
    Choice(Vec<String>),
}

impl AgentMetadata {
    pub(super) fn parse(xml: &str) -> Result<AgentMetadata, quick_xml::Error> {
        let mut reader = Reader::from_str(xml);
        let mut metadata = AgentMetadata::default();
        let mut current_parameter = String::new();
        loop {
            let element = match reader.read_event()? {
                Event::Start(element) | Event::Empty(element) => element,
                Event::Eof => return Ok(metadata),
                _ => continue,
            };
            match element.name().0 {
                "resource-agent" => {
                    metadata.name = attribute(&element, "name")?.unwrap_or_default()
                }
                "action" => metadata.actions.extend(attribute(&element, "name")?),
                "parameter" => {
                    current_parameter = attribute(&element, "name")?.unwrap_or_default();
                    let parameter = ParameterMetadata::from_element(&element)?;
                    metadata.parameters.insert(current_parameter.clone(), parameter);
                }
                _ => {
                    if let Some(parameter) = metadata.parameters.get_mut(&current_parameter) {
                        parameter.read_child(&element)?;
                    }
                }
            }
        }
    }

    /// Fails unless the agent's `off` ends everything that runs on a host.
    pub(super) fn check_switches_power(&self) -> Result<(), FenceMethodError> {
        let missing = REQUIRED_ACTIONS.into_iter().find(|action| !self.actions.contains(*action));
        let known = AGENTS_WITHOUT_POWER_SWITCH.iter().find(|(name, _)| *name == self.name);
        let reason = match (missing, known) {
            (Some(action), _) => format!("has no action \"{action}\""),
            (None, Some((_, reason))) => (*reason).to_owned(),
            (None, None) => return Ok(()),
        };
        Err(method_error!(
            "it {reason}; name an agent that switches the power of hosts, or use fence.command"
        ))
    }

    /// Returns a message for each parameter of one host that is unknown, invalid, missing or unsafe.
    pub(super) fn parameter_problems(&self, configured: &AgentParameters) -> Vec<String> {
        let unknown = configured.names().filter(|name| !self.parameters.contains_key(*name));
        let mut problems: Vec<String> = unknown.map(|name| self.explain_unknown(name)).collect();
        let has_password = configured.names().any(|name| matches!(name, "password" | "passwd"));
        if has_password && self.parameters.contains_key("ipmitool_path") {
            problems.push(PASSWORD_ON_COMMAND_LINE.to_owned());
        }
        for (name, parameter) in &self.parameters {
            if let Some(value) = configured.values.get(name)
                && let Some(expected) = parameter.value_type.expectation_unmet_by(value)
            {
                problems.push(format!("parameter \"{name}\": \"{value}\" is not {expected}"));
            }
            let is_configured = configured.names().any(|configured| {
                configured == name || Some(configured) == parameter.obsoletes.as_deref()
            });
            let is_needed = parameter.is_required
                && !parameter.is_deprecated
                && !parameter.has_default
                && name != "action";
            if is_needed && !is_configured {
                problems.push(format!("parameter \"{name}\" is required: add it"));
            }
        }
        problems
    }

    fn explain_unknown(&self, name: &str) -> String {
        let known: Vec<&str> = self.parameters.keys().map(String::as_str).collect();
        match closest_match(name, &known) {
            Some(suggestion) => {
                format!("there is no parameter \"{name}\"; did you mean \"{suggestion}\"?")
            }
            None => format!("there is no parameter \"{name}\"; the agent's manual page lists them"),
        }
    }
}

impl ParameterMetadata {
    fn from_element(element: &BytesStart<'_>) -> Result<ParameterMetadata, quick_xml::Error> {
        Ok(ParameterMetadata {
            is_required: attribute(element, "required")?.as_deref() == Some("1"),
            is_deprecated: attribute(element, "deprecated")?.as_deref() == Some("1"),
            obsoletes: attribute(element, "obsoletes")?,
            ..ParameterMetadata::default()
        })
    }

    /// Reads an element below `<parameter>`.
    fn read_child(&mut self, element: &BytesStart<'_>) -> Result<(), quick_xml::Error> {
        match (element.name().0, &mut self.value_type) {
            ("content", value_type) => {
                self.has_default = attribute(element, "default")?.is_some();
                *value_type = match attribute(element, "type")?.as_deref() {
                    Some("boolean") => ParameterType::Boolean,
                    Some("integer" | "second") => ParameterType::Number,
                    Some("select") => ParameterType::Choice(Vec::new()),
                    _ => ParameterType::Text,
                };
            }
            ("option", ParameterType::Choice(choices)) => {
                choices.extend(attribute(element, "value")?)
            }
            _ => {}
        }
        Ok(())
    }
}

impl ParameterType {
    /// Describes the valid values, if `value` is not among them.
    fn expectation_unmet_by(&self, value: &str) -> Option<String> {
        let is_value = |word: &str| word.eq_ignore_ascii_case(value);
        match self {
            ParameterType::Text => None,
            ParameterType::Boolean => {
                let words = ["1", "0", "true", "false", "yes", "no", "on", "off"];
                (!words.into_iter().any(is_value)).then(|| "true or false".to_owned())
            }
            ParameterType::Number => {
                value.parse::<i64>().is_err().then(|| "a whole number".to_owned())
            }
            ParameterType::Choice(choices) => (!choices.iter().any(|choice| is_value(choice)))
                .then(|| format!("one of {}", choices.join(", "))),
        }
    }
}

/// The raw value of an attribute. The attributes that this module reads contain no XML entities.
fn attribute(element: &BytesStart<'_>, name: &str) -> Result<Option<String>, quick_xml::Error> {
    Ok(element.try_get_attribute(name)?.map(|attribute| attribute.value.into_owned()))
}

//! Reads settings from a TOML document, and records every problem with its line.
//!
//! A [`ConfigSection`] remembers which settings were read. [`ConfigSection::reject_unknown_keys`] reports all others in the
//! file. Reading continues after a problem, so that all of them are reported.

use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use holdfast_cluster::peer_address::PeerAddress;
use holdfast_system::input::LineIndex;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::problem::{ConfigProblem, InvalidSetting, invalid_setting};
use super::suggestion::{closest_match, misplaced_setting_hint};

/// A parsed file, and its problems so far.
pub struct ConfigDocument<'t> {
    lines: LineIndex,
    table: Spanned<DeTable<'t>>,
    problems: RefCell<Vec<ConfigProblem>>,
}

impl<'t> ConfigDocument<'t> {
    /// Parses a file. Fails if the text is not TOML.
    pub fn parse(text: &'t str) -> Result<ConfigDocument<'t>, ConfigProblem> {
        let lines = LineIndex::new(text);
        let table = DeTable::parse(text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let line = lines.line_of(offset);
            let message =
                holdfast_system::input::explain_syntax_error(text, offset, error.message());
            let explanation = syntax_problem(text, line, &message);
            ConfigProblem { line, setting: String::new(), message: explanation }
        })?;
        Ok(ConfigDocument { lines, table, problems: RefCell::default() })
    }

    /// The whole file as a section.
    pub fn root(&self) -> ConfigSection<'_> {
        ConfigSection {
            document: self,
            name: String::new(),
            table: Some(self.table.get_ref()),
            line: 1,
            known_keys: RefCell::default(),
        }
    }

    /// All recorded problems, in the order of lines.
    pub fn into_problems(self) -> Vec<ConfigProblem> {
        let mut problems = self.problems.into_inner();
        problems.sort_by_key(|problem| problem.line);
        problems
    }

    fn line_of(&self, offset: usize) -> usize {
        self.lines.line_of(offset)
    }
}

/// Explains why a line is not TOML. `message` is the parser's.
fn syntax_problem(text: &str, line: usize, message: &str) -> String {
    let written = text.lines().nth(line - 1).unwrap_or_default().trim();
    let section = written.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    match section {
        Some((section @ ("cluster.peer" | "volume"), _)) => {
            format!("there may be several: write [[{section}]], with two brackets")
        }
        _ => message.to_owned(),
    }
}

/// A `[section]`, which may be missing from the file.
pub struct ConfigSection<'d> {
    document: &'d ConfigDocument<'d>,
    /// Name with the sections above, joined by dots. Empty for the file itself.
    name: String,
    table: Option<&'d DeTable<'d>>,
    /// Line of the section. If it is missing, that of the section above it.
    line: usize,
    known_keys: RefCell<Vec<&'static str>>,
}

impl<'d> ConfigSection<'d> {
    /// Reads a setting that must exist. `None` if it is missing or wrong, which is recorded.
    pub fn required<T>(
        &self,
        key: &'static str,
        read: impl FnOnce(&ConfigValue<'d>) -> Result<T, InvalidSetting>,
    ) -> Option<T> {
        if self.is_absent(key) {
            self.known_keys.borrow_mut().push(key);
            self.record_problem(self.line, key, "this setting is required".to_owned());
            return None;
        }
        self.optional(key, read)
    }

    /// Reads a setting that may be missing. `None` if it is missing, or if it is wrong, which is recorded.
    pub fn optional<T>(
        &self,
        key: &'static str,
        read: impl FnOnce(&ConfigValue<'d>) -> Result<T, InvalidSetting>,
    ) -> Option<T> {
        self.known_keys.borrow_mut().push(key);
        let (line, value) = self.entry(key)?;
        match read(&ConfigValue(value)) {
            Ok(value) => Some(value),
            Err(InvalidSetting(message)) => {
                self.record_problem(line, key, message);
                None
            }
        }
    }

    /// True if the setting is missing.
    pub fn is_absent(&self, key: &str) -> bool {
        self.entry(key).is_none()
    }

    /// The section `[key]` below this one.
    pub fn section(&self, key: &'static str) -> ConfigSection<'d> {
        self.known_keys.borrow_mut().push(key);
        let (line, table) = match self.entry(key) {
            None => (self.line, None),
            Some((line, DeValue::Table(table))) => (line, Some(table)),
            Some((line, _)) => {
                self.record_problem(
                    line,
                    key,
                    format!("this is a section: write [{}]", self.qualified_name(key)),
                );
                (line, None)
            }
        };
        self.subsection(key, line, table)
    }

    /// The sections `[[key]]` below this one, in the file's order.
    pub fn sections(&self, key: &'static str) -> Vec<ConfigSection<'d>> {
        self.known_keys.borrow_mut().push(key);
        match self.entry(key) {
            None => Vec::new(),
            Some((_, DeValue::Array(entries))) => entries
                .iter()
                .filter_map(|entry| {
                    let line = self.document.line_of(entry.span().start);
                    let table = entry.get_ref().as_table();
                    if table.is_none() {
                        self.record_problem(
                            line,
                            key,
                            format!("write [[{}]] for each", self.qualified_name(key)),
                        );
                    }
                    table.map(|table| self.subsection(key, line, Some(table)))
                })
                .collect(),
            Some((line, _)) => {
                self.record_problem(
                    line,
                    key,
                    format!(
                        "there may be several: write [[{}]], with two brackets",
                        self.qualified_name(key)
                    ),
                );
                Vec::new()
            }
        }
    }

    /// Records that a setting contradicts another one.
    pub fn reject(&self, key: &'static str, message: &str) {
        let line = self.entry(key).map_or(self.line, |(line, _)| line);
        self.record_problem(line, key, message.to_owned());
    }

    /// Records every setting in the file that was not read.
    pub fn reject_unknown_keys(&self) {
        let Some(table) = self.table else { return };
        let known_keys = self.known_keys.borrow();
        for key in table.keys() {
            let name: &str = key.get_ref();
            if known_keys.contains(&name) {
                continue;
            }
            let message = match (
                misplaced_setting_hint(&self.qualified_name(name)),
                closest_match(name, &known_keys),
            ) {
                (Some(remedy), _) => remedy.to_owned(),
                (None, Some(suggestion)) => {
                    format!("there is no such setting; did you mean \"{suggestion}\"?")
                }
                (None, None) => {
                    format!("there is no such setting; there are {}", known_keys.join(", "))
                }
            };
            self.record_problem(self.document.line_of(key.span().start), name, message);
        }
    }

    /// The line of a setting's name, and its value.
    fn entry(&self, key: &str) -> Option<(usize, &'d DeValue<'d>)> {
        let (name, value) = self.table?.get_key_value(key)?;
        Some((self.document.line_of(name.span().start), value.get_ref()))
    }

    fn subsection(
        &self,
        key: &str,
        line: usize,
        table: Option<&'d DeTable<'d>>,
    ) -> ConfigSection<'d> {
        ConfigSection {
            document: self.document,
            name: self.qualified_name(key),
            table,
            line,
            known_keys: RefCell::default(),
        }
    }

    fn qualified_name(&self, key: &str) -> String {
        if self.name.is_empty() { key.to_owned() } else { format!("{}.{key}", self.name) }
    }

    fn record_problem(&self, line: usize, key: &str, message: String) {
        self.document.problems.borrow_mut().push(ConfigProblem {
            line,
            setting: self.qualified_name(key),
            message,
        });
    }
}

/// Result of reading a section that the file need not have.
pub enum OptionalSection<T> {
    Absent,
    Valid(T),
}

impl<T> OptionalSection<T> {
    pub fn into_option(self) -> Option<T> {
        match self {
            OptionalSection::Absent => None,
            OptionalSection::Valid(settings) => Some(settings),
        }
    }
}

/// Value of a setting. The error of each method describes valid values.
pub struct ConfigValue<'d>(&'d DeValue<'d>);

impl ConfigValue<'_> {
    /// A whole number within `range`.
    pub fn number(&self, range: RangeInclusive<u64>) -> Result<u64, InvalidSetting> {
        let expected = format!("a whole number from {} to {}", range.start(), range.end());
        let written = self
            .0
            .as_integer()
            .ok_or_else(|| invalid_setting!("{} is not {expected}", self.type_description()))?;
        let digits: String = written.as_str().chars().filter(|c| !matches!(c, '_' | '+')).collect();
        u64::from_str_radix(&digits, written.radix())
            .ok()
            .filter(|number| range.contains(number))
            .ok_or_else(|| invalid_setting!("{} is not {expected}", written.as_str()))
    }

    /// True or false.
    pub fn flag(&self) -> Result<bool, InvalidSetting> {
        self.0.as_bool().ok_or_else(|| {
            invalid_setting!("{} is neither true nor false", self.type_description())
        })
    }

    /// Text that is not empty.
    pub fn text(&self) -> Result<String, InvalidSetting> {
        match self.0.as_str() {
            Some("") => Err(invalid_setting!("it is empty")),
            Some(text) => Ok(text.to_owned()),
            None => Err(invalid_setting!("{} is not text in quotes", self.type_description())),
        }
    }

    /// A path. Relative ones start at `base`.
    pub fn path(&self, base: &Path) -> Result<PathBuf, InvalidSetting> {
        let text = self.text()?;
        if text == "~" || text.starts_with("~/") {
            let rest = text.trim_start_matches('~');
            return Err(invalid_setting!(
                "\"{text}\": only shells know what ~ means. Write the whole path, such as \"/home/jane{rest}\""
            ));
        }
        Ok(base.join(text))
    }

    /// An address with its port.
    pub fn address(&self) -> Result<SocketAddr, InvalidSetting> {
        let text = self.text()?;
        let address: SocketAddr = text.parse().map_err(|_| invalid_address(&text))?;
        if address.port() == 0 {
            Err(invalid_setting!("port 0 names no port"))
        } else {
            Ok(address)
        }
    }

    /// An IP address or DNS name with its port, at which other nodes reach a node.
    pub fn node_address(&self) -> Result<PeerAddress, InvalidSetting> {
        let parsed: PeerAddress =
            self.text()?.parse().map_err(|error| invalid_setting!("{error}"))?;
        if parsed.dns_name().is_some() {
            return Ok(parsed);
        }
        let address = self.address()?;
        if address.ip().to_canonical().is_unspecified() {
            return Err(invalid_setting!(
                "{address} means every address of a host, and none that leads there: write the \
                 address at which the other nodes reach this node, such as \"192.0.2.1:14451\""
            ));
        }
        Ok(parsed)
    }

    /// One or more addresses.
    pub fn addresses(&self) -> Result<Vec<SocketAddr>, InvalidSetting> {
        let Some(list) = self.0.as_array() else {
            return Err(invalid_setting!(
                "{} is not a list of addresses: [\"127.0.0.1:4451\"]",
                self.type_description()
            ));
        };
        if list.is_empty() {
            return Err(invalid_setting!(
                "the list is empty; name at least one address: [\"127.0.0.1:4451\"]"
            ));
        }
        list.iter().map(|entry| ConfigValue(entry.get_ref()).address()).collect()
    }

    /// A list of addresses of single hosts, without ports. It may be empty.
    pub fn ip_addresses(&self) -> Result<Vec<IpAddr>, InvalidSetting> {
        let Some(list) = self.0.as_array() else {
            return Err(invalid_setting!(
                "{} is not a list of addresses: [\"203.0.113.7\"]",
                self.type_description()
            ));
        };
        let parse = |text: String| match text.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(address) if !address.is_unspecified() => Ok(address),
            _ => Err(invalid_setting!(
                "{text:?} is not the IP address of one host, without a port: \"203.0.113.7\""
            )),
        };
        list.iter().map(|entry| parse(ConfigValue(entry.get_ref()).text()?)).collect()
    }

    /// A list of strings, which may be empty.
    pub fn strings(&self) -> Result<Vec<String>, InvalidSetting> {
        let Some(list) = self.0.as_array() else {
            return Err(invalid_setting!(
                "{} is not a list of words: [\"/usr/local/sbin/cut-off\", \"now\"]",
                self.type_description()
            ));
        };
        let word = |entry: &DeValue<'_>| match entry.as_str() {
            Some(word) => Ok(word.to_owned()),
            None => {
                Err(invalid_setting!("this {} in the list is not text in quotes", entry.type_str()))
            }
        };
        list.iter().map(|entry| word(entry.get_ref())).collect()
    }

    /// Text, a whole number or a flag, as text. True is 1, and false is 0.
    pub fn scalar(&self) -> Result<String, InvalidSetting> {
        match self.0 {
            DeValue::Boolean(flag) => Ok(u8::from(*flag).to_string()),
            DeValue::Integer(_) => self.number(0..=u64::MAX).map(|number| number.to_string()),
            _ => self.text(),
        }
    }

    /// The names and values of a table whose names are not known in advance.
    pub fn entries(&self) -> Result<Vec<(&str, ConfigValue<'_>)>, InvalidSetting> {
        let Some(table) = self.0.as_table() else {
            return Err(invalid_setting!(
                "{} is not a table: {{ name = \"value\" }}",
                self.type_description()
            ));
        };
        Ok(table
            .iter()
            .map(|(name, value)| (&**name.get_ref(), ConfigValue(value.get_ref())))
            .collect())
    }

    fn type_description(&self) -> String {
        format!("this {}", self.0.type_str())
    }
}

/// Explains what is wrong with the text of an address.
fn invalid_address(text: &str) -> InvalidSetting {
    let host = text.rsplit_once(':').map_or(text, |(host, _)| host);
    let is_name = !host.contains(':') && host.contains(|c: char| c.is_ascii_alphabetic());
    let message = match is_name {
        true => "is a host name, which this setting does not take: write an IP address with a port",
        false => "is not an address with a port",
    };
    invalid_setting!("\"{text}\" {message}, such as \"192.0.2.1:445\" or \"[2001:db8::1]:445\"")
}

//! Reads an `smb.conf` and its includes as Samba does (smb.conf(5)).

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{anyhow, bail, ensure};
use holdfast_cluster::state::limits;
use holdfast_system::input::{InputError, SizeLimit};

use super::parameter_tables::UNKNOWN;
use super::parameters::{self, ParameterStatus, key_of};

const INCLUDE_DEPTH_MAX: usize = 16;
/// Bytes of all files together. A file counts each time it is included.
const TOTAL_BYTES_MAX: usize = 4 << 20;
/// Each share starts with a copy of the global parameters.
const SECTION_PARAMETERS_MAX: usize = 1_024;

/// One line that is neither blank, a comment nor a section header.
pub struct ConfParameter {
    /// `FILE:LINE`.
    pub place: String,
    /// Index in [`SambaConfig::shares`]. None for `[global]`.
    pub share: Option<usize>,
    /// The line as Samba reads it.
    pub text: String,
    /// The name without case and spaces, and with synonyms replaced.
    pub key: String,
    /// The value for `key`: a boolean is `yes` or `no`, and inverted for a synonym such as `writable`.
    pub value: String,
    pub status: ParameterStatus,
}

#[derive(Clone, Default)]
pub struct ConfSection {
    pub name: String,
    /// The parameters in effect, as indexes in [`SambaConfig::parameters`] by key.
    pub effective: BTreeMap<String, usize>,
}

#[derive(Default)]
pub struct SambaConfig {
    pub parameters: Vec<ConfParameter>,
    pub global: ConfSection,
    pub shares: Vec<ConfSection>,
    /// The index of the first `include` whose file was not read.
    pub unread_include: Option<usize>,
}

impl SambaConfig {
    pub fn read(path: &Path) -> anyhow::Result<SambaConfig> {
        let text = read_text(path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
        SambaConfig::parse(&text, path)
    }

    /// Fails with every line that has an error.
    pub fn parse(text: &str, path: &Path) -> anyhow::Result<SambaConfig> {
        let mut reader = ConfReader::default();
        reader.read(text, path, 0)?;
        if !reader.errors.is_empty() {
            bail!("nothing was written:\n  {}", reader.errors.join("\n  "));
        }
        let mut config = reader.config;
        ensure!(
            !config.shares.is_empty(),
            "{} defines no share, so nothing was written. Pass Samba's smb.conf; if its shares are in the registry, \
             include a file with the output of `net conf list`{}",
            path.display(),
            super::usershares::warning(|name| config.value(&config.global, name))
                .map(|it| format!(". {it}"))
                .unwrap_or_default()
        );
        if !config.is_domain_member() {
            let unused = config.parameters.iter_mut().filter(|parameter| {
                parameters::is_for_domain_members(&parameter.key)
                    && matches!(parameter.status, ParameterStatus::Restricts(_))
            });
            for parameter in unused {
                parameter.status =
                    ParameterStatus::needless("the server is not a member of a domain");
            }
        }
        config.unread_include = config.parameters.iter().position(|parameter| {
            parameter.key == "include" && matches!(parameter.status, ParameterStatus::Restricts(_))
        });
        // A share has the global defaults of the moment of its header. Samba looks these parameters up later.
        // An unknown one may be of either kind.
        let unknown = ParameterStatus::restricts(UNKNOWN);
        let late = config.global.effective.iter().filter(|(key, index)| {
            key.contains(':')
                || parameters::is_global(key)
                || config.parameters[**index].status == unknown
        });
        for (key, index) in late {
            for share in &mut config.shares {
                let own = share.effective.entry(key.clone()).or_insert(*index);
                if config.parameters[*own].share.is_none() {
                    *own = *index;
                }
            }
        }
        Ok(config)
    }

    pub fn is_domain_member(&self) -> bool {
        let value = |name| key_of(self.value(&self.global, name).unwrap_or_default());
        matches!(&*value("security"), "ads" | "domain")
            || value("server role").starts_with("member")
    }

    /// The NetBIOS name of the domain, as Samba spells it in paths.
    pub fn workgroup(&self) -> String {
        self.value(&self.global, "workgroup").unwrap_or("WORKGROUP").to_uppercase()
    }

    /// The value of a parameter. `name` may have spaces.
    pub fn value(&self, section: &ConfSection, name: &str) -> Option<&str> {
        section.effective.get(&key_of(name)).map(|index| self.parameters[*index].value.as_str())
    }
}

#[derive(Default)]
struct ConfReader {
    config: SambaConfig,
    current_share: Option<usize>,
    share_indexes: BTreeMap<String, usize>,
    total_bytes: usize,
    errors: Vec<String>,
}

impl ConfReader {
    fn read(&mut self, text: &str, path: &Path, depth: usize) -> anyhow::Result<()> {
        self.total_bytes += text.len();
        for (number, line) in logical_lines(text) {
            let place = format!("{}:{number}", path.display());
            match line.strip_prefix('[').map(|rest| rest.split_once(']')) {
                Some(Some((name, _))) if !name.trim().is_empty() => self.begin_section(name),
                Some(_) => self.errors.push(format!("{place}: write a section header as [NAME]")),
                None => self.add_parameter(&place, line, depth)?,
            }
            if self.config.shares.len() > limits::SHARES
                || self.section().effective.len() > SECTION_PARAMETERS_MAX
            {
                bail!(
                    "{place}: more than {} shares, or {SECTION_PARAMETERS_MAX} parameters in a section",
                    limits::SHARES
                );
            }
        }
        Ok(())
    }

    /// A repeated header continues its section.
    fn begin_section(&mut self, name: &str) {
        let SambaConfig { global, shares, .. } = &mut self.config;
        self.current_share = (!matches!(&*key_of(name), "global" | "globals")).then(|| {
            *self.share_indexes.entry(name.to_lowercase()).or_insert_with(|| {
                shares.push(ConfSection {
                    name: name.to_owned(),
                    effective: global.effective.clone(),
                });
                shares.len() - 1
            })
        });
    }

    fn section(&mut self) -> &mut ConfSection {
        self.current_share.map_or(&mut self.config.global, |index| &mut self.config.shares[index])
    }

    fn add_parameter(&mut self, place: &str, text: String, depth: usize) -> anyhow::Result<()> {
        let (name, value) = text.split_once('=').unwrap_or_default();
        let (key, value) = match parameters::normalize(name, value.trim()) {
            Ok(normalized) => normalized,
            Err(error) => {
                self.errors.push(format!("{place}: {}: {error}", name.trim().escape_debug()));
                return Ok(());
            }
        };
        let index = self.config.parameters.len();
        let share = self.current_share;
        let status = parameters::classify(&key, &value);
        self.config.parameters.push(ConfParameter {
            place: place.to_owned(),
            share,
            text,
            key: key.clone(),
            value: value.clone(),
            status,
        });
        self.config.parameters[index].status = match &*key {
            "" => ParameterStatus::needless("Samba ignores a line that is not NAME = VALUE"),
            "include" | "copy" if value.is_empty() => {
                ParameterStatus::needless("it is switched off")
            }
            "include" => self.include(place, &value, depth)?,
            "copy" => self.copy(place, &value),
            key if share.is_some() && parameters::is_global(key) => {
                ParameterStatus::needless("Samba ignores it outside [global]")
            }
            _ => {
                self.section().effective.insert(key, index);
                return Ok(());
            }
        };
        Ok(())
    }

    fn include(
        &mut self,
        place: &str,
        path: &str,
        depth: usize,
    ) -> anyhow::Result<ParameterStatus> {
        if path.eq_ignore_ascii_case("registry") {
            return Ok(ParameterStatus::restricts(
                "include a file with the output of `net conf list` instead",
            ));
        }
        if path.contains('%') {
            return Ok(ParameterStatus::restricts("settings cannot depend on the client"));
        }
        if depth == INCLUDE_DEPTH_MAX || self.total_bytes > TOTAL_BYTES_MAX {
            bail!(
                "{place}: includes nest deeper than {INCLUDE_DEPTH_MAX} or exceed {} MiB: does a file include itself?",
                TOTAL_BYTES_MAX >> 20
            );
        }
        match read_text(Path::new(path)) {
            Ok(text) => self.read(&text, Path::new(path), depth + 1)?,
            // Samba ignores a missing file, but it may exist on Samba's own host.
            Err(InputError::Io(error)) if error.kind() == ErrorKind::NotFound => {
                return Ok(ParameterStatus::restricts(
                    "the file does not exist here: provide it, or remove the line",
                ));
            }
            Err(error) => self.errors.push(format!("{place}: {}: {error}", path.escape_debug())),
        }
        Ok(ParameterStatus::TakenOver)
    }

    /// What the share has set itself stays.
    fn copy(&mut self, place: &str, name: &str) -> ParameterStatus {
        let source = self.share_indexes.get(&name.to_lowercase());
        if let Some((source, target)) = source.zip(self.current_share) {
            let SambaConfig { parameters, shares, .. } = &mut self.config;
            let own = shares[target]
                .effective
                .iter()
                .filter(|(_, index)| parameters[**index].share == Some(target));
            shares[target].effective = shares[*source]
                .effective
                .iter()
                .chain(own)
                .map(|(key, index)| (key.clone(), *index))
                .collect();
        } else {
            self.errors
                .push(format!("{place}: there is no share {name:?} above this line to copy"));
        }
        ParameterStatus::TakenOver
    }
}

/// Old files have comments in Latin-1. A value with such bytes is refused later, if it matters.
fn read_text(path: &Path) -> Result<String, InputError> {
    let bytes = holdfast_system::input::read_file(path, SizeLimit::CONFIGURATION)?;
    holdfast_system::input::decode(&bytes)
        .or_else(|_| holdfast_system::input::decode(String::from_utf8_lossy(&bytes).as_bytes()))
}

/// Joins continued lines, and shortens each run of white space to its first character. A comment is never continued.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines = Vec::new();
    let mut physical = (1..).zip(text.lines());
    while let Some((number, first)) = physical.next() {
        let mut line = first.trim_ascii().to_owned();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        while line.ends_with('\\') {
            line.pop();
            line += physical.next().map_or("", |(_, next)| next.trim_ascii_end());
        }
        let mut characters: Vec<char> = line.trim_ascii().chars().collect();
        characters.dedup_by(|next, previous| {
            next.is_ascii_whitespace() && previous.is_ascii_whitespace()
        });
        lines.push((number, characters.into_iter().collect()));
    }
    lines
}

/// Splits a list at commas, semicolons and white space, except between quotation marks.
pub fn split_list(value: &str) -> Vec<String> {
    let mut is_quoted = false;
    let items = value.split(|character| {
        is_quoted ^= character == '"';
        !is_quoted && matches!(character, ' ' | '\t' | ',' | ';')
    });
    items.map(|item| item.replace('"', "")).filter(|item| !item.is_empty()).collect()
}

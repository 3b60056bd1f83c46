//! Parses a settings file. Each section is deserialized separately, so that all invalid ones are
//! reported.

use std::collections::BTreeMap;

use holdfast_system::input::LineIndex;
use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Error, ValueDeserializer};

use super::file::{END_SECTION, FORMAT_VERSION, SettingsFile};
use super::problems::SettingsProblems;
use super::problems::{FileLines, SectionLines};

/// Maximum number of blanks, line ends and punctuation marks. The parser's memory grows with them
/// rather than with the file's size. An export of the maximum number of users has about 3 million.
const SEPARATORS_MAX: usize = 8_000_000;
/// Of a larger file only the first syntax error is reported, because each error needs memory.
const RECOVERY_BYTES_MAX: usize = 256 << 10;
/// Invalid keys that are reported for one section. Each costs a pass over it.
const SECTION_PROBLEMS_MAX: usize = 32;

impl SettingsFile {
    /// Parses the content of a file.
    ///
    /// # Errors
    /// The file has another format version, is truncated, or has invalid sections.
    pub fn parse(text: &str) -> Result<SettingsFile, SettingsProblems> {
        SettingsFile::parse_body(strip_end_section(text)?)
    }

    /// Parses a file for `holdfast apply`. One that people wrote needs its `[end]` only if missing sections mean deletions.
    ///
    /// # Errors
    /// As for [`SettingsFile::parse`].
    pub fn parse_for_apply(text: &str, deletes: bool) -> Result<SettingsFile, SettingsProblems> {
        let is_export = text.lines().any(|line| line.starts_with("program = "));
        if is_export || text.lines().any(is_end_line) {
            return SettingsFile::parse(text);
        }
        if deletes {
            let line = text.lines().count() + 1;
            return Err(format!("line {line}: --delete needs [{END_SECTION}] as the last line, which shows that the file is complete").into());
        }
        SettingsFile::parse_body(text)
    }

    fn parse_body(body: &str) -> Result<SettingsFile, SettingsProblems> {
        let is_separator = |byte: &u8| {
            byte.is_ascii() && !byte.is_ascii_alphanumeric() && !matches!(byte, b'-' | b'_')
        };
        if body.bytes().filter(is_separator).count() > SEPARATORS_MAX {
            return Err(format!(
                "too large: a settings file has at most {SEPARATORS_MAX} blanks, line ends and punctuation \
                 marks; divide its parts among several files"
            )
            .into());
        }
        let mut parser =
            SectionParser { lines: LineIndex::new(body), problems: SettingsProblems::default() };
        let mut root = parser.parse_syntax(body)?;
        let lines = parser.locate_sections(&root);
        check_format(&root)?;
        let is_export = root.get("program").is_some();
        for (key, value) in root.iter() {
            parser.check_escapes(body, key.get_ref(), value, is_export);
        }
        let users = parser.take_sections(&mut root, "user");
        let shares = parser.take_sections(&mut root, "share");
        let groups = parser.take_sections(&mut root, "group");
        let addresses = parser.take_sections(&mut root, "address");
        let privileges = parser.take_sections(&mut root, "privilege");
        let schedules = parser.take_sections(&mut root, "snapshot_schedule");
        match parser.deserialize::<SettingsFile>(Spanned::new(0..0, DeValue::Table(root))) {
            Some(mut file) if parser.problems.is_empty() => {
                file.lines = lines;
                file.users = users;
                file.shares = shares;
                file.groups = groups;
                file.addresses = addresses;
                file.privileges = privileges;
                file.schedules = schedules;
                Ok(file)
            }
            _ => Err(parser.problems),
        }
    }
}

/// The text before the line `[end]`, which only comments may follow.
fn strip_end_section(text: &str) -> Result<&str, SettingsProblems> {
    let mut offset = text.len();
    // The first line after `[end]` that is neither blank nor a comment.
    let mut trailing_offset = None;
    for line in text.split_inclusive('\n').rev() {
        offset -= line.len();
        if is_end_line(line) {
            let Some(trailing_offset) = trailing_offset else { return Ok(&text[..offset]) };
            let line = 1 + text[..trailing_offset].matches('\n').count();
            return Err(format!(
                "line {line}: only comments may follow [{END_SECTION}]: move this above it"
            )
            .into());
        }
        if !without_comment(line).is_empty() {
            trailing_offset = Some(offset);
        }
    }
    Err(match text.contains("format") && text.contains("[cluster]") {
        true => format!("the file is cut short: its last line is not [{END_SECTION}]"),
        false => "this is not a file of `holdfast cluster export`".to_owned(),
    }
    .into())
}

fn without_comment(line: &str) -> &str {
    line.split_once('#').map_or(line, |(content, _)| content).trim()
}

fn is_end_line(line: &str) -> bool {
    let section = without_comment(line).strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    section.is_some_and(|section| section.trim() == END_SECTION)
}

/// Removes the innermost key of a table that an error at `offset` is about.
fn remove_key_at(value: &mut DeValue<'_>, offset: usize) -> Option<String> {
    let DeValue::Table(table) = value else { return None };
    if let Some(key) =
        table.iter_mut().find_map(|(_, inner)| remove_key_at(inner.get_mut(), offset))
    {
        return Some(key);
    }
    let (key, _) = table
        .iter()
        .find(|(key, value)| key.span().contains(&offset) || value.span().contains(&offset))?;
    let key = key.get_ref().to_string();
    table.remove(key.as_str());
    Some(key)
}

/// Refuses a file in the format of another version. A missing format is reported with the other
/// fields.
fn check_format(root: &DeTable<'_>) -> Result<(), SettingsProblems> {
    let number = |value: &Spanned<DeValue<'_>>| {
        let literal = value.get_ref().as_integer()?;
        u32::from_str_radix(literal.as_str(), literal.radix()).ok()
    };
    let Some(format) =
        root.get("format").and_then(number).filter(|format| *format != FORMAT_VERSION)
    else {
        return Ok(());
    };
    let program =
        root.get("program").and_then(|value| value.get_ref().as_str()).unwrap_or_default();
    Err(format!(
        "the file has format {format}, and this program reads format {FORMAT_VERSION}: import it with Holdfast {program}").into())
}

/// Converts values of the file, and collects their problems.
struct SectionParser {
    lines: LineIndex,
    problems: SettingsProblems,
}

impl SectionParser {
    /// Reports the first syntax error of each line.
    fn parse_syntax<'t>(&self, body: &'t str) -> Result<DeTable<'t>, SettingsProblems> {
        if body.len() > RECOVERY_BYTES_MAX {
            return DeTable::parse(body)
                .map(Spanned::into_inner)
                .map_err(|error| self.syntax_problems(body, &[error]));
        }
        let (root, errors) = DeTable::parse_recoverable(body);
        if errors.is_empty() {
            Ok(root.into_inner())
        } else {
            Err(self.syntax_problems(body, &errors))
        }
    }

    fn syntax_problems(&self, body: &str, errors: &[Error]) -> SettingsProblems {
        let mut by_line = BTreeMap::new();
        for error in errors {
            let offset = error.span().map_or(0, |span| span.start);
            by_line.entry(self.lines.line_of(offset)).or_insert_with(|| {
                holdfast_system::input::explain_syntax_error(body, offset, error.message())
            });
        }
        let mut problems = SettingsProblems::default();
        by_line.iter().for_each(|(line, message)| problems.push(format!("line {line}: {message}")));
        problems
    }

    fn locate_sections(&self, root: &DeTable<'_>) -> FileLines {
        let locate = |section: &Spanned<DeValue<'_>>| {
            let keys = section.get_ref().as_table().into_iter().flat_map(|table| table.keys());
            let keys =
                keys.map(|key| (key.get_ref().to_string(), self.lines.line_of(key.span().start)));
            SectionLines { header: self.lines.line_of(section.span().start), keys: keys.collect() }
        };
        let sections = root.iter().map(|(name, value)| {
            let lines = value
                .get_ref()
                .as_array()
                .map_or_else(|| vec![locate(value)], |all| all.iter().map(locate).collect());
            (name.get_ref().to_string(), lines)
        });
        FileLines(sections.collect())
    }

    /// Reports texts in which a backslash, as in `"OFFICE\nina"`, has become a control character.
    fn check_escapes(
        &mut self,
        body: &str,
        key: &str,
        value: &Spanned<DeValue<'_>>,
        is_export: bool,
    ) {
        // A comment may have several lines, an existing directory any name, and a secret must not be quoted.
        if matches!(key, "comment" | "password_hash" | "kerberos_keys" | "keytab")
            || key == "path" && is_export
        {
            return;
        }
        match value.get_ref() {
            DeValue::Table(table) => {
                for (key, value) in table.iter() {
                    self.check_escapes(body, key.get_ref(), value, is_export);
                }
            }
            DeValue::Array(values) => {
                values.iter().for_each(|value| self.check_escapes(body, key, value, is_export));
            }
            DeValue::String(text) if text.contains(char::is_control) => {
                let written = body.get(value.span()).unwrap_or_default();
                if written.starts_with('"') && written.contains('\\') {
                    self.problems.push(format!(
                        "line {}: between double quotes, this backslash stands for a control character. Use single quotes: '{}'",
                        self.lines.line_of(value.span().start),
                        written.trim_matches('"').replace(char::is_control, " ")
                    ));
                }
            }
            _ => {}
        }
    }

    /// Removes the `[[name]]` sections from the table, and returns the valid ones.
    fn take_sections<T: DeserializeOwned>(&mut self, root: &mut DeTable<'_>, name: &str) -> Vec<T> {
        let Some(value) = root.remove(name) else { return Vec::new() };
        let line = self.lines.line_of(value.span().start);
        let DeValue::Array(sections) = value.into_inner() else {
            self.problems.push(format!("line {line}: write [[{name}]], with two brackets"));
            return Vec::new();
        };
        sections.into_iter().filter_map(|section| self.deserialize(section)).collect()
    }

    /// serde stops at the first error, so each invalid key is removed before the next attempt.
    fn deserialize<T: DeserializeOwned>(&mut self, mut value: Spanned<DeValue<'_>>) -> Option<T> {
        let start = value.span().start;
        let mut removed: Vec<String> = Vec::new();
        while removed.len() < SECTION_PROBLEMS_MAX {
            let error = match T::deserialize(ValueDeserializer::from(value.clone())) {
                Ok(section) => return removed.is_empty().then_some(section),
                Err(error) => error,
            };
            let missing_key =
                error.message().strip_prefix("missing field ").map(|key| key.trim_matches('`'));
            if !removed.iter().any(|key| Some(key.as_str()) == missing_key) {
                self.problems.push(self.describe(&error, start));
            }
            if missing_key.is_some() {
                break;
            }
            removed.push(remove_key_at(value.get_mut(), error.span()?.start)?);
        }
        None
    }

    /// Names the line without quoting it, because it may hold a secret. `start` is used if the
    /// error has no span.
    fn describe(&self, error: &Error, start: usize) -> String {
        let line = self.lines.line_of(error.span().map_or(start, |span| span.start));
        format!("line {line}: {}", error.message())
    }
}

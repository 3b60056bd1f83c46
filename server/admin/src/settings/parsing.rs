//! Parses a settings file. Each section is deserialized separately, so that all invalid ones are
//! reported.

use holdfast_input::LineIndex;
use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Error, ValueDeserializer};

use super::file::{END_SECTION, FORMAT_VERSION, SettingsFile};
use super::problems::SettingsProblems;

/// Maximum number of blanks, line ends and punctuation marks. The parser's memory grows with them
/// rather than with the file's size. An export of the maximum number of users has about 3 million.
const SEPARATORS_MAX: usize = 8_000_000;

impl SettingsFile {
    /// Parses the content of a file.
    ///
    /// # Errors
    /// The file has another format version, is truncated, or has invalid sections.
    pub fn parse(text: &str) -> Result<SettingsFile, SettingsProblems> {
        let is_separator = |byte: &u8| {
            byte.is_ascii() && !byte.is_ascii_alphanumeric() && !matches!(byte, b'-' | b'_')
        };
        let body = strip_end_section(text)?;
        if body.bytes().filter(is_separator).count() > SEPARATORS_MAX {
            return Err(format!(
                "too large: a settings file has at most {SEPARATORS_MAX} blanks, line ends and punctuation \
                 marks; divide its parts among several files"
            )
            .into());
        }
        let mut parser =
            SectionParser { lines: LineIndex::new(body), problems: SettingsProblems::default() };
        let mut root = DeTable::parse(body)
            .map_err(|error| {
                let offset = error.span().map_or(0, |span| span.start);
                let message = holdfast_input::explain_syntax_error(body, offset, error.message());
                format!("line {}: {message}", parser.lines.line_of(offset))
            })?
            .into_inner();
        check_format(&root)?;
        let users = parser.take_sections(&mut root, "user");
        let shares = parser.take_sections(&mut root, "share");
        let groups = parser.take_sections(&mut root, "group");
        let addresses = parser.take_sections(&mut root, "address");
        match parser.deserialize::<SettingsFile>(Spanned::new(0..0, DeValue::Table(root))) {
            Some(mut file) if parser.problems.is_empty() => {
                file.users = users;
                file.shares = shares;
                file.groups = groups;
                file.addresses = addresses;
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
        let content = line.split_once('#').map_or(line, |(content, _)| content).trim();
        let section = content.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if section.is_some_and(|section| section.trim() == END_SECTION) {
            let Some(trailing_offset) = trailing_offset else { return Ok(&text[..offset]) };
            let line = 1 + text[..trailing_offset].matches('\n').count();
            return Err(format!(
                "line {line}: only comments may follow [{END_SECTION}]: move this above it"
            )
            .into());
        }
        if !content.is_empty() {
            trailing_offset = Some(offset);
        }
    }
    Err(match text.contains("format") && text.contains("[cluster]") {
        true => format!("the file is cut short: its last line is not [{END_SECTION}]"),
        false => "this is not a file of `holdfast cluster export`".to_owned(),
    }
    .into())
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

    fn deserialize<T: DeserializeOwned>(&mut self, value: Spanned<DeValue<'_>>) -> Option<T> {
        let start = value.span().start;
        let converted = T::deserialize(ValueDeserializer::from(value));
        converted.map_err(|error| self.problems.push(self.describe(&error, start))).ok()
    }

    /// Names the line without quoting it, because it may hold a secret. `start` is used if the
    /// error has no span.
    fn describe(&self, error: &Error, start: usize) -> String {
        let line = self.lines.line_of(error.span().map_or(start, |span| span.start));
        format!("line {line}: {}", error.message())
    }
}

//! Parses a settings file. Each user, share, group and address is parsed by itself, so that all wrong ones are reported.

use holdfast_input::LineIndex;
use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Error, ValueDeserializer};

use super::file::{END, FORMAT, SettingsFile};
use super::problems::Problems;

/// The most blanks, line ends and punctuation marks of a file. The parser's memory grows with them rather than with the
/// file's size. An export of the most users that a cluster holds has about 3 million.
const SEPARATORS_MAX: usize = 8_000_000;

impl SettingsFile {
    /// Reads the content of a file.
    ///
    /// # Errors
    /// The file is of another version, cut short, or has wrong parts.
    pub fn parse(text: &str) -> Result<SettingsFile, Problems> {
        let is_separator = |byte: &u8| {
            byte.is_ascii() && !byte.is_ascii_alphanumeric() && !matches!(byte, b'-' | b'_')
        };
        let body = before_end(text)?;
        if body.bytes().filter(is_separator).count() > SEPARATORS_MAX {
            return Err(format!(
                "too large: a settings file has at most {SEPARATORS_MAX} blanks, line ends and punctuation \
                 marks; divide its parts among several files"
            )
            .into());
        }
        let mut parser = Parser { lines: LineIndex::new(body), problems: Problems::default() };
        let mut root = DeTable::parse(body)
            .map_err(|error| {
                let offset = error.span().map_or(0, |span| span.start);
                let message = holdfast_input::explain_syntax_error(body, offset, error.message());
                format!("line {}: {message}", parser.lines.line_of(offset))
            })?
            .into_inner();
        check_format(&root)?;
        let users = parser.parts(&mut root, "user");
        let shares = parser.parts(&mut root, "share");
        let groups = parser.parts(&mut root, "group");
        let addresses = parser.parts(&mut root, "address");
        match parser.value::<SettingsFile>(Spanned::new(0..0, DeValue::Table(root))) {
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
fn before_end(text: &str) -> Result<&str, String> {
    let mut offset = text.len();
    // The first line after `[end]` that is neither blank nor a comment.
    let mut surplus = None;
    for line in text.split_inclusive('\n').rev() {
        offset -= line.len();
        let content = line.split_once('#').map_or(line, |(content, _)| content).trim();
        let section = content.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if section.is_some_and(|section| section.trim() == END) {
            let Some(surplus) = surplus else { return Ok(&text[..offset]) };
            let line = 1 + text[..surplus].matches('\n').count();
            return Err(format!(
                "line {line}: only comments may follow [{END}]: move this above it"
            ));
        }
        if !content.is_empty() {
            surplus = Some(offset);
        }
    }
    Err(match text.contains("format") && text.contains("[cluster]") {
        true => format!("the file is cut short: its last line is not [{END}]"),
        false => "this is not a file of `holdfast cluster export`".to_owned(),
    })
}

/// Refuses a file in the format of another version. A missing format is reported with the other fields.
fn check_format(root: &DeTable<'_>) -> Result<(), String> {
    let number = |value: &Spanned<DeValue<'_>>| {
        let written = value.get_ref().as_integer()?;
        u32::from_str_radix(written.as_str(), written.radix()).ok()
    };
    let Some(format) = root.get("format").and_then(number).filter(|format| *format != FORMAT)
    else {
        return Ok(());
    };
    let program =
        root.get("program").and_then(|value| value.get_ref().as_str()).unwrap_or_default();
    Err(format!(
        "the file has format {format}, and this program reads format {FORMAT}: import it with Holdfast {program}"
    ))
}

/// Converts values of the file, and collects their problems.
struct Parser {
    lines: LineIndex,
    problems: Problems,
}

impl Parser {
    /// Takes the `[[name]]` parts out of the file, and returns the valid ones.
    fn parts<T: DeserializeOwned>(&mut self, root: &mut DeTable<'_>, name: &str) -> Vec<T> {
        let Some(value) = root.remove(name) else { return Vec::new() };
        let line = self.lines.line_of(value.span().start);
        let DeValue::Array(parts) = value.into_inner() else {
            self.problems.push(format!("line {line}: write [[{name}]], with two brackets"));
            return Vec::new();
        };
        parts.into_iter().filter_map(|part| self.value(part)).collect()
    }

    fn value<T: DeserializeOwned>(&mut self, value: Spanned<DeValue<'_>>) -> Option<T> {
        let start = value.span().start;
        let converted = T::deserialize(ValueDeserializer::from(value));
        converted.map_err(|error| self.problems.push(self.describe(&error, start))).ok()
    }

    /// Names the line without quoting it, because it may hold a secret. `start` counts if the error has no position.
    fn describe(&self, error: &Error, start: usize) -> String {
        let line = self.lines.line_of(error.span().map_or(start, |span| span.start));
        format!("line {line}: {}", error.message())
    }
}

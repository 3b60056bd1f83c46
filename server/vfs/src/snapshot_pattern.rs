//! Pattern for the paths of a volume's snapshots, such as `.snapshots/%Y-%m-%dT%H%M%SZ`. The time
//! in the path is the snapshot's, in UTC.

use holdfast_proto::types::{DateTime, FileTime};
use thiserror::Error;

use super::VolumePath;

/// A path below the root of a volume. One of its components contains the time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotPattern {
    text: String,
    /// The directory that contains the snapshots.
    directory: VolumePath,
    /// Format of the snapshots' names.
    name_format: Vec<PatternPart>,
    /// Path of the volume's root within a snapshot.
    root_in_snapshot: VolumePath,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum PatternPart {
    Text(String),
    Field(char),
}

/// Reason why a snapshot pattern is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum SnapshotPatternError {
    /// The text is no path below the root, or does not begin with a directory for snapshots alone.
    #[error(
        "write a path below the volume's root that begins with a directory that holds only snapshots"
    )]
    Path,
    /// No component contains the time, several do, or year, month or day is missing.
    #[error("exactly one directory of the path must contain the time: at least %Y, %m and %d")]
    Time,
    /// Another letter than those of the time's fields follows a `%`, or a field occurs twice.
    #[error("a time consists of %Y, %m, %d, %H, %M and %S, each at most once")]
    Field,
}

impl SnapshotPattern {
    /// Parses a pattern.
    pub fn parse(text: &str) -> Result<SnapshotPattern, SnapshotPatternError> {
        let components: Vec<&str> = text.split('/').collect();
        let path = |part: &[&str]| match part {
            [] => Ok(VolumePath::root()),
            part if part.contains(&"") => Err(SnapshotPatternError::Path),
            part => VolumePath::parse(&part.join("/")).map_err(|_| SnapshotPatternError::Path),
        };
        let time_components: Vec<usize> =
            (0..components.len()).filter(|index| components[*index].contains('%')).collect();
        let [index] = time_components[..] else { return Err(SnapshotPatternError::Time) };
        if index == 0 {
            return Err(SnapshotPatternError::Path);
        }
        Ok(SnapshotPattern {
            text: text.to_owned(),
            directory: path(&components[..index])?,
            name_format: parts(components[index])?,
            root_in_snapshot: path(&components[index + 1..])?,
        })
    }

    /// The pattern as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The directory that contains the snapshots.
    pub fn directory(&self) -> &VolumePath {
        &self.directory
    }

    /// First component of the path. This directory is hidden from clients.
    pub fn hidden_directory(&self) -> &str {
        self.directory.components().next().unwrap_or_default()
    }

    /// Number of components from the volume's root to the copy of that root in a snapshot.
    pub fn depth(&self) -> usize {
        self.directory.components().count() + 1 + self.root_in_snapshot.components().count()
    }

    /// Time of the snapshot with this name. `None` if the name does not match the pattern.
    pub fn time_of(&self, name: &str) -> Option<FileTime> {
        let mut rest = name;
        let mut date_time = DateTime::default();
        for part in &self.name_format {
            match part {
                PatternPart::Text(text) => rest = rest.strip_prefix(text.as_str())?,
                PatternPart::Field(field) => {
                    let digits = rest.get(..width(*field))?;
                    rest = &rest[digits.len()..];
                    digits.bytes().all(|byte| byte.is_ascii_digit()).then_some(())?;
                    *value(&mut date_time, *field) = digits.parse().ok()?;
                }
            }
        }
        rest.is_empty().then(|| date_time.to_file_time())?
    }

    /// Path of the volume's root in the snapshot of this time. `None` if no name of a snapshot has the time.
    pub fn root_at(&self, time: FileTime) -> Option<VolumePath> {
        let snapshot = self.directory.join(&self.name_at(time)?);
        Some(self.root_in_snapshot.components().fold(snapshot, |path, name| path.join(name)))
    }

    /// True if every second has a name.
    pub fn has_seconds(&self) -> bool {
        "HMS".chars().all(|field| self.name_format.contains(&PatternPart::Field(field)))
    }

    /// True if a snapshot is a copy of the volume's root, and not of a directory above it.
    pub(crate) fn ends_with_time(&self) -> bool {
        self.root_in_snapshot.is_root()
    }

    /// The inverse of [`SnapshotPattern::time_of`].
    pub(crate) fn name_at(&self, time: FileTime) -> Option<String> {
        let mut fields = DateTime::of(time);
        let mut name = String::new();
        for part in &self.name_format {
            match part {
                PatternPart::Text(text) => name += text,
                PatternPart::Field(field) => {
                    let value = *value(&mut fields, *field);
                    let width = width(*field);
                    name += &format!("{value:0width$}");
                }
            }
        }
        // Fields of the time that the name does not contain must be zero.
        let parsed = self.time_of(&name)?;
        (DateTime::of(parsed) == DateTime::of(time)).then_some(name)
    }
}

fn parts(name: &str) -> Result<Vec<PatternPart>, SnapshotPatternError> {
    let mut parts = Vec::new();
    let mut text = String::new();
    let mut characters = name.chars();
    while let Some(c) = characters.next() {
        if c != '%' {
            text.push(c);
            continue;
        }
        let field = characters.next().filter(|field| "YmdHMS".contains(*field));
        let field = PatternPart::Field(field.ok_or(SnapshotPatternError::Field)?);
        if parts.contains(&field) {
            return Err(SnapshotPatternError::Field);
        }
        if !text.is_empty() {
            parts.push(PatternPart::Text(std::mem::take(&mut text)));
        }
        parts.push(field);
    }
    if !text.is_empty() {
        parts.push(PatternPart::Text(text));
    }
    match ['Y', 'm', 'd'].iter().all(|field| parts.contains(&PatternPart::Field(*field))) {
        true => Ok(parts),
        false => Err(SnapshotPatternError::Time),
    }
}

fn width(field: char) -> usize {
    if field == 'Y' { 4 } else { 2 }
}

fn value(date_time: &mut DateTime, field: char) -> &mut u64 {
    match field {
        'Y' => &mut date_time.year,
        'm' => &mut date_time.month,
        'd' => &mut date_time.day,
        'H' => &mut date_time.hour,
        'M' => &mut date_time.minute,
        _ => &mut date_time.second,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(year: u64, month: u64, day: u64, hour: u64) -> FileTime {
        let time = DateTime { year, month, day, hour, ..DateTime::default() };
        time.to_file_time().expect("a time")
    }

    #[test]
    fn snapshot_names_and_times_are_converted_both_ways() {
        for (pattern, name, time, root) in [
            (
                ".snapshots/%Y-%m-%dT%H%M%SZ",
                "2024-02-29T130000Z",
                at(2024, 2, 29, 13),
                ".snapshots/2024-02-29T130000Z",
            ),
            (
                ".snap/daily_%Y%m%d/data/shares",
                "daily_20240229",
                at(2024, 2, 29, 0),
                ".snap/daily_20240229/data/shares",
            ),
        ] {
            let pattern = SnapshotPattern::parse(pattern).expect(pattern);
            assert_eq!(pattern.time_of(name), Some(time));
            let found = pattern.root_at(time).expect("a path");
            assert_eq!(found.as_str(), root);
            assert_eq!(pattern.root_at(FileTime(time.0 + 9_999_999)), Some(found));
            for other in
                ["", "2024-02-29", "2024-02-30T130000Z", "daily_2024022é", "daily_202402291"]
            {
                assert_eq!(pattern.time_of(other), None, "{other}");
            }
        }
        let daily = SnapshotPattern::parse(".snap/%Y-%m-%d").expect("a pattern");
        assert_eq!(daily.root_at(at(2024, 2, 29, 1)), None);
    }

    #[test]
    fn invalid_snapshot_patterns_are_refused() {
        use SnapshotPatternError::*;
        for (text, expected) in [
            ("", Time),
            (".snapshots/daily", Time),
            ("%Y/%m-%d", Time),
            (".snapshots/%Y-%m", Time),
            ("%Y-%m-%d", Path),
            ("/.snapshots/%Y-%m-%d", Path),
            ("../%Y-%m-%d", Path),
            (".snapshots/%Y-%m-%d/..", Path),
            (".snapshots/%Y-%m-%d/", Path),
            (".snapshots/%Y-%m-%d-%j", Field),
            (".snapshots/%Y-%m-%d-%Y", Field),
            (".snapshots/%Y-%m-%d%", Field),
        ] {
            assert_eq!(SnapshotPattern::parse(text), Err(expected), "{text}");
        }
    }
}

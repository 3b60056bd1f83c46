//! Pattern for the paths of a volume's snapshots, such as `.snapshots/%Y-%m-%dT%H%M%SZ`. The time
//! in the path is the snapshot's, in UTC. A `*` beside the time stands for any label or number. With `*` in place of the
//! time, the snapshots are snapper's, which records their times in files.

use holdfast_proto::types::{DateTime, FileTime};
use thiserror::Error;

use super::VolumePath;

/// The most wildcards in a pattern. Each multiplies the work of matching a name by up to its length.
const WILDCARDS_MAX: usize = 2;
/// What the names of Holdfast's own snapshots have in place of a wildcard.
const OWN_LABEL: &str = "holdfast";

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
    /// Any text, also none.
    Wildcard,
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
    #[error(
        "exactly one directory of the path must contain the time: at least %Y, %m and %d, or * as in snapper's .snapshots/*/snapshot"
    )]
    Time,
    /// Another letter than those of the time's fields follows a `%`, or a field occurs twice.
    #[error("a time consists of %Y, %m, %d, %H, %M and %S, each at most once")]
    Field,
    #[error("a pattern has at most {WILDCARDS_MAX} wildcards (*)")]
    Wildcards,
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
            (0..components.len()).filter(|index| components[*index].contains(['%', '*'])).collect();
        let [index] = time_components[..] else { return Err(SnapshotPatternError::Time) };
        if index == 0 {
            return Err(SnapshotPatternError::Path);
        }
        let pattern = SnapshotPattern {
            text: text.to_owned(),
            directory: path(&components[..index])?,
            name_format: parts(components[index])?,
            root_in_snapshot: path(&components[index + 1..])?,
        };
        // Snapper's file with the time lies beside the snapshot, so the path has to continue.
        let is_snappers = pattern.is_snappers() && !pattern.ends_with_time();
        if !is_snappers && !pattern.has_fields("Ymd") {
            return Err(SnapshotPatternError::Time);
        }
        Ok(pattern)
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

    /// Time of the snapshot with this name. `None` if the name does not match the pattern, or has no time.
    pub fn time_of(&self, name: &str) -> Option<FileTime> {
        match_parts(&self.name_format, name, DateTime::default())
    }

    /// Path of the volume's root in the snapshot that Holdfast makes at this time. `None` if no name has the time.
    pub fn root_at(&self, time: FileTime) -> Option<VolumePath> {
        Some(self.root_in(&self.name_at(time)?))
    }

    /// Path of the volume's root in the snapshot with this name.
    pub(crate) fn root_in(&self, name: &str) -> VolumePath {
        let snapshot = self.directory.join(name);
        self.root_in_snapshot.components().fold(snapshot, |path, name| path.join(name))
    }

    /// True if every second has a name.
    pub fn has_seconds(&self) -> bool {
        self.has_fields("HMS")
    }

    fn has_fields(&self, fields: &str) -> bool {
        fields.chars().all(|field| self.name_format.contains(&PatternPart::Field(field)))
    }

    /// True if the name of a snapshot does not follow from its time.
    pub(crate) fn has_wildcard(&self) -> bool {
        self.name_format.contains(&PatternPart::Wildcard)
    }

    /// True if snapshots have any name, and snapper has recorded their times.
    pub(crate) fn is_snappers(&self) -> bool {
        self.name_format == [PatternPart::Wildcard]
    }

    /// True if a snapshot is a copy of the volume's root, and not of a directory above it.
    pub(crate) fn ends_with_time(&self) -> bool {
        self.root_in_snapshot.is_root()
    }

    /// The name of the snapshot that Holdfast makes at this time.
    pub(crate) fn name_at(&self, time: FileTime) -> Option<String> {
        let mut fields = DateTime::of(time);
        let mut name = String::new();
        for part in &self.name_format {
            match part {
                PatternPart::Text(text) => name += text,
                PatternPart::Wildcard => name += OWN_LABEL,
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

/// The time in `name`, if that matches `parts`. `date_time` has the fields that earlier parts have matched.
fn match_parts(parts: &[PatternPart], name: &str, mut date_time: DateTime) -> Option<FileTime> {
    let Some((part, later_parts)) = parts.split_first() else {
        return name.is_empty().then(|| date_time.to_file_time())?;
    };
    match part {
        PatternPart::Text(text) => {
            match_parts(later_parts, name.strip_prefix(text.as_str())?, date_time)
        }
        PatternPart::Field(field) => {
            let (digits, rest) = name.split_at_checked(width(*field))?;
            digits.bytes().all(|byte| byte.is_ascii_digit()).then_some(())?;
            *value(&mut date_time, *field) = digits.parse().ok()?;
            match_parts(later_parts, rest, date_time)
        }
        PatternPart::Wildcard => (0..=name.len())
            .filter_map(|skipped| name.get(skipped..))
            .find_map(|rest| match_parts(later_parts, rest, date_time)),
    }
}

fn parts(name: &str) -> Result<Vec<PatternPart>, SnapshotPatternError> {
    if name.matches('*').count() > WILDCARDS_MAX {
        return Err(SnapshotPatternError::Wildcards);
    }
    let mut parts = Vec::new();
    let mut characters = name.chars();
    while let Some(c) = characters.next() {
        match (c, parts.last_mut()) {
            ('*', _) => parts.push(PatternPart::Wildcard),
            ('%', _) => {
                let field = characters.next().filter(|field| "YmdHMS".contains(*field));
                let field = field.map(PatternPart::Field).filter(|field| !parts.contains(field));
                parts.push(field.ok_or(SnapshotPatternError::Field)?);
            }
            (_, Some(PatternPart::Text(text))) => text.push(c),
            _ => parts.push(PatternPart::Text(c.to_string())),
        }
    }
    Ok(parts)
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
    fn a_wildcard_matches_any_label_or_number() {
        let time = at(2024, 2, 29, 13);
        for (pattern, name) in [
            ("autosnap_%Y-%m-%d_%H:%M:%S_*", "autosnap_2024-02-29_13:00:00_hourly"),
            ("zfs-auto-snap_*-%Y-%m-%d-%H%M", "zfs-auto-snap_täglich-2-2024-02-29-1300"),
            ("*.%Y%m%dT%H%M*", "home.20240229T1300"),
            ("*.%Y%m%dT%H%M*", "home.20240229T1300_1"),
        ] {
            let pattern = SnapshotPattern::parse(&format!(".snap/{pattern}")).expect(pattern);
            assert_eq!(pattern.time_of(name), Some(time), "{name}");
            assert_eq!(pattern.time_of(&name.replace("29", "30")), None, "{name}");
            assert!(pattern.name_at(time).is_some_and(|own| own.contains(OWN_LABEL)), "{name}");
        }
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
            (".snapshots/*", Time),
            (".snapshots/daily-*/snapshot", Time),
            (".snapshots/*/%Y-%m-%d", Time),
            (".snapshots/*%Y*%m*%d", Wildcards),
        ] {
            assert_eq!(SnapshotPattern::parse(text), Err(expected), "{text}");
        }
    }
}

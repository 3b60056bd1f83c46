//! The name of a CREATE ([MS-SMB2] 2.2.13, [MS-FSCC] 2.1.5).

use holdfast_node::request::nt_status;
use holdfast_proto::NtStatus;
use holdfast_vfs::name_rules::{MAX_NAME_BYTES, MAX_NAME_UNITS, MAX_STREAM_NAME};
use holdfast_vfs::{MAX_DEPTH, NameError, check_name, check_stream_name};

/// The stream type of a file's data ([MS-FSCC] 2.1.5.4).
pub const DATA_TYPE: &str = "$DATA";
/// The stream type of a directory's index.
pub const INDEX_TYPE: &str = "$INDEX_ALLOCATION";
/// Stream name of a directory's index.
const INDEX_NAME: &str = "$I30";
/// Suffixes with which a directory on the way to a file may be named ([MS-FSA] 2.1.5.1, phase 6).
const DIRECTORY_SUFFIXES: [&str; 3] = [":$I30", "::$INDEX_ALLOCATION", ":$I30:$INDEX_ALLOCATION"];

/// What the end of a name implies about the kind of its object ([MS-FSA] 2.1.5.1, phase 7).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NameEnding {
    /// The name may denote a file or a directory.
    Plain,
    /// A trailing backslash, which only the name of a directory may have.
    Backslash,
    /// A named stream, or the file's own data as `file::$DATA`.
    DataStream,
    /// `::$INDEX_ALLOCATION`, which requests a directory as FILE_DIRECTORY_FILE does.
    DirectoryIndex,
}

/// A valid name of a CREATE.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ParsedName {
    /// Components of the path below a share. The share's root has none. A last component that
    /// begins with a colon is a named stream of the file before it.
    pub components: Vec<String>,
    pub ending: NameEnding,
}

/// Parses and checks the name of a CREATE.
pub fn parse(name: &str) -> Result<ParsedName, NtStatus> {
    if name.starts_with('\\') {
        // 3.3.5.9: a name must not begin with a separator.
        return Err(NtStatus::INVALID_PARAMETER);
    }
    let (path, ending, stream) = split_ending(name)?;
    let mut components = Vec::new();
    if !path.is_empty() {
        components.extend(path.split('\\').map(|part| without_directory_suffix(part).to_owned()));
    }
    if components.len() > MAX_DEPTH {
        return Err(NtStatus::OBJECT_NAME_INVALID);
    }
    check_dots(&components)?;
    for component in &components {
        check_name(component)
            .map_err(|refusal| refusal_status(component, refusal, MAX_NAME_BYTES))?;
    }
    components.extend(stream);
    Ok(ParsedName { components, ending })
}

/// The components of a name that is to be given to a file, as in [`ParsedName`].
pub fn components(name: &str) -> Result<Vec<String>, NtStatus> {
    let parsed = parse(name)?;
    match parsed.ending {
        NameEnding::DirectoryIndex => Err(NtStatus::OBJECT_NAME_INVALID),
        _ => Ok(parsed.components),
    }
}

/// Splits a name into the path of a file, the kind of its ending, and the named stream if it has
/// one.
fn split_ending(name: &str) -> Result<(&str, NameEnding, Option<String>), NtStatus> {
    if let Some(path) = name.strip_suffix('\\') {
        return Ok((path, NameEnding::Backslash, None));
    }
    let last = name.rfind('\\').map_or(0, |separator| separator + 1);
    let Some(colon) = name[last..].find(':') else { return Ok((name, NameEnding::Plain, None)) };
    let (path, suffix) = name.split_at(last + colon);
    match suffix[1..].split_once(':') {
        Some((index, stream_type)) if stream_type.eq_ignore_ascii_case(INDEX_TYPE) => {
            if !index.is_empty() && !index.eq_ignore_ascii_case(INDEX_NAME) {
                return Err(NtStatus::INVALID_PARAMETER);
            }
            Ok((path, NameEnding::DirectoryIndex, None))
        }
        _ => Ok((path, NameEnding::DataStream, parse_stream(suffix)?)),
    }
}

fn without_directory_suffix(component: &str) -> &str {
    let (name, suffix) = component.split_at(component.find(':').unwrap_or(component.len()));
    let is_known = DIRECTORY_SUFFIXES.iter().any(|known| known.eq_ignore_ascii_case(suffix));
    if is_known { name } else { component }
}

/// The status for a refused name of a file, or of a stream without its colon.
///
/// More than 255 characters make a name invalid ([MS-FSCC] 2.1.5). A valid name may still be too
/// long for the storage, which counts bytes. The status does not show by how much, so that is
/// logged.
fn refusal_status(name: &str, refusal: NameError, most: usize) -> NtStatus {
    if refusal == NameError::TooLong {
        let characters = name.encode_utf16().count();
        if characters > MAX_NAME_UNITS {
            return NtStatus::OBJECT_NAME_INVALID;
        }
        let bytes = name.len();
        tracing::info!(
            name,
            characters,
            bytes,
            most,
            "refused a name: it has too many bytes in UTF-8"
        );
    }
    nt_status::from_name_refusal(refusal)
}

/// 3.3.5.9: `.` and `..` are refused, not resolved. A path that leads out of its share gets a
/// status of its own (seen with Windows).
fn check_dots(components: &[String]) -> Result<(), NtStatus> {
    let mut depth = 0_usize;
    let mut has_no_dots = true;
    for component in components {
        match component.as_str() {
            ".." => depth = depth.checked_sub(1).ok_or(NtStatus::OBJECT_PATH_SYNTAX_BAD)?,
            "." => {}
            _ => {
                depth += 1;
                continue;
            }
        }
        has_no_dots = false;
    }
    if has_no_dots { Ok(()) } else { Err(NtStatus::INVALID_PARAMETER) }
}

/// Parses `:name` or `:name:$DATA` as `:name`, and `::$DATA` as the file's own data. Other types of
/// streams are not supported.
pub fn parse_stream(text: &str) -> Result<Option<String>, NtStatus> {
    if text.eq_ignore_ascii_case("::$DATA") {
        return Ok(None);
    }
    let stream = match text.rfind(':') {
        Some(0) | None => text,
        Some(colon) if text[colon..].eq_ignore_ascii_case(":$DATA") => &text[..colon],
        Some(_) => return Err(NtStatus::OBJECT_NAME_INVALID),
    };
    let name = stream.strip_prefix(':').unwrap_or(stream);
    check_stream_name(stream).map_err(|refusal| refusal_status(name, refusal, MAX_STREAM_NAME))?;
    Ok(Some(stream.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_split() {
        assert_eq!(components("").unwrap(), Vec::<String>::new());
        assert_eq!(components("a\\B c").unwrap(), ["a", "B c"]);
        assert_eq!(components("a\\").unwrap(), ["a"]);
        assert_eq!(components("a::$data").unwrap(), ["a"]);
    }

    #[test]
    fn streams_come_last() {
        assert_eq!(components("a\\b:s").unwrap(), ["a", "b", ":s"]);
        assert_eq!(components("b:\x05S?*:$dAtA").unwrap(), ["b", ":\x05S?*"]);
        assert_eq!(components(":s").unwrap(), [":s"]);
        for name in ["a\\b::$DATA", "b:s", "b:$I30"] {
            assert_eq!(parse(name).unwrap().ending, NameEnding::DataStream, "{name}");
        }
    }

    #[test]
    fn invalid_paths_are_refused() {
        assert_eq!(components("\\a"), Err(NtStatus::INVALID_PARAMETER));
        for unresolved in [".", "a\\..\\b", "a\\.\\b"] {
            assert_eq!(components(unresolved), Err(NtStatus::INVALID_PARAMETER));
        }
        for outside in ["..", "..\\..", "a\\..\\..\\b"] {
            assert_eq!(components(outside), Err(NtStatus::OBJECT_PATH_SYNTAX_BAD));
        }
        for bad in ["a\\\\b", "a/b", "a\0b", "a*"] {
            assert_eq!(components(bad), Err(NtStatus::OBJECT_NAME_INVALID), "{bad:?}");
        }
        let streams = ["a:", "a:s:", "a:s:$FOO", "a:s:$DATA:x", "a:s:t:$DATA", "a:s/t", "a:s\\b"];
        for bad in streams.into_iter().chain(["a:s\\", "a*:s", "a\\:s", "a::", "a::$FOO"]) {
            assert_eq!(components(bad), Err(NtStatus::OBJECT_NAME_INVALID), "{bad:?}");
        }
    }
}

//! The name of a CREATE ([MS-SMB2] 2.2.13, [MS-FSCC] 2.1.5).

use holdfast_proto::NtStatus;

use crate::node::request::nt_status;
use crate::vfs::name_rules::{MAX_NAME_BYTES, MAX_NAME_UNITS};
use crate::vfs::{MAX_DEPTH, NameRefusal, check_name, check_stream_name};

/// The stream type of a file's data ([MS-FSCC] 2.1.5.4).
pub const DATA_TYPE: &str = "$DATA";
/// The stream type of a directory's index.
pub const INDEX_TYPE: &str = "$INDEX_ALLOCATION";

/// Splits a name into the components of a path below a share. The share's root has none. A last
/// component that begins with a colon is a named stream of the file before it.
pub fn components(name: &str) -> Result<Vec<String>, NtStatus> {
    if name.is_empty() {
        return Ok(Vec::new());
    }
    if name.starts_with('\\') {
        // 3.3.5.9: a name must not begin with a separator.
        return Err(NtStatus::INVALID_PARAMETER);
    }
    let last = name.rfind('\\').map_or(0, |separator| separator + 1);
    let (path, stream) = match name[last..].find(':') {
        Some(colon) => (&name[..last + colon], stream(&name[last + colon..])?),
        // A separator at the end does not change the meaning.
        None => (name.strip_suffix('\\').unwrap_or(name), None),
    };
    let mut components = Vec::new();
    if !path.is_empty() {
        components.extend(path.split('\\').map(str::to_owned));
    }
    if components.len() > MAX_DEPTH {
        return Err(NtStatus::OBJECT_NAME_INVALID);
    }
    check_dots(&components)?;
    for component in &components {
        check_name(component).map_err(|refusal| refused(component, refusal))?;
    }
    components.extend(stream);
    Ok(components)
}

/// The status for a refused name. A name with few enough characters may still be too long for the
/// storage, which counts bytes. Users only learn that it is too long, so the log says by how much.
fn refused(name: &str, refusal: NameRefusal) -> NtStatus {
    let characters = name.encode_utf16().count();
    if refusal == NameRefusal::TooLong && characters <= MAX_NAME_UNITS {
        let (bytes, most) = (name.len(), MAX_NAME_BYTES);
        tracing::info!(
            name,
            characters,
            bytes,
            most,
            "refused a name: it has too many bytes in UTF-8"
        );
    }
    nt_status::of_name_refusal(refusal)
}

/// 3.3.5.9: `.` and `..` are refused, not resolved. A path that leads out of its share gets a
/// status of its own (seen with Windows).
fn check_dots(components: &[String]) -> Result<(), NtStatus> {
    let mut depth = 0_usize;
    let mut resolved = true;
    for component in components {
        match component.as_str() {
            ".." => depth = depth.checked_sub(1).ok_or(NtStatus::OBJECT_PATH_SYNTAX_BAD)?,
            "." => {}
            _ => {
                depth += 1;
                continue;
            }
        }
        resolved = false;
    }
    if resolved { Ok(()) } else { Err(NtStatus::INVALID_PARAMETER) }
}

/// True if the name refers to data: a stream, or the file's own data as `file::$DATA`.
pub fn means_data(name: &str) -> bool {
    name.rsplit('\\').next().is_some_and(|last| last.contains(':'))
}

/// Parses `:name` or `:name:$DATA` as `:name`, and `::$DATA` as the file's own data. Other types of
/// streams are not supported.
pub fn stream(text: &str) -> Result<Option<String>, NtStatus> {
    if text.eq_ignore_ascii_case("::$DATA") {
        return Ok(None);
    }
    let stream = match text.rfind(':') {
        Some(0) | None => text,
        Some(colon) if text[colon..].eq_ignore_ascii_case(":$DATA") => &text[..colon],
        Some(_) => return Err(NtStatus::OBJECT_NAME_INVALID),
    };
    check_stream_name(stream).map_err(nt_status::of_name_refusal)?;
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
        assert!(means_data("a\\b::$DATA") && means_data("b:s") && !means_data("a:s\\b"));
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

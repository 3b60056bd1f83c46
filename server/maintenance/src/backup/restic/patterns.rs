//! Writes paths as the patterns of restic's `--exclude-file` and `--include-file`.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::tree::paths::path_on_host;

/// Each pattern matches its path below `root`. restic trims the lines, and expands variables in them.
pub fn pattern_file<'a>(root: &Path, paths: impl IntoIterator<Item = &'a String>) -> Vec<u8> {
    let mut file = Vec::new();
    for path in paths {
        for chunk in path_on_host(root, path).as_os_str().as_bytes().utf8_chunks() {
            for character in chunk.valid().chars() {
                let escaped = match character {
                    '$' => "$$".to_owned(),
                    // No line can contain a line feed. The range adds only two other control characters.
                    '\n' => "[\t-\u{b}]".to_owned(),
                    '*' | '?' | '[' | ']' | '\\' => format!("\\{character}"),
                    _ if character.is_whitespace() => format!("[{character}]"),
                    _ => character.to_string(),
                };
                file.extend_from_slice(escaped.as_bytes());
            }
            file.extend_from_slice(chunk.invalid());
        }
        file.push(b'\n');
    }
    file
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_neither_a_wildcard_nor_a_variable() {
        let paths = ["a*/$HOME ".to_owned(), "[b]\n".to_owned()];
        assert_eq!(pattern_file(Path::new("/"), &paths), b"/a\\*/$$HOME[ ]\n/\\[b\\][\t-\x0b]\n");
    }
}

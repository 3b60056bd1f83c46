//! Shares that users have made with `net usershare` or a file manager. They are files in a directory, and not in `smb.conf`.
//!
//! Debian and Ubuntu build Samba with usershares switched on, so no parameter need mention them.

use std::io;
use std::path::{Path, PathBuf};

use holdfast_system::files::entry_names;
use holdfast_system::input::printable;

const DEFAULT_STATE_DIRECTORY: &str = "/var/lib/samba";

/// Names the usershares, which are not converted. None if there are none. `global` looks up a global parameter.
pub fn warning<'c>(global: impl Fn(&str) -> Option<&'c str>) -> Option<String> {
    if global("usershare max shares") == Some("0") {
        return None;
    }
    let state = Path::new(global("state directory").unwrap_or(DEFAULT_STATE_DIRECTORY));
    let directory =
        global("usershare path").map_or_else(|| state.join("usershares"), PathBuf::from);
    let remedy = "`net usershare info --long` shows their paths and rights. Add those that you need to the settings file.";
    match entry_names(&directory, &|_| false) {
        Ok(names) if names.is_empty() => None,
        Ok(mut names) => {
            names.sort();
            let names: Vec<_> = names.iter().map(|name| name.to_string_lossy()).collect();
            Some(format!(
                "These usershares are left out: {}. {remedy}",
                printable(&names.join(", "))
            ))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            Some(format!("Usershares are left out, and cannot be listed: {error}. {remedy}"))
        }
    }
}

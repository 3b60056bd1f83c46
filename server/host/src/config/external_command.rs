//! A setting that names an external program, and the checks that make it trustworthy.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_system::program::ExternalCommand;

use super::fence::TIMEOUT_DEFAULT;
use crate::config::problem::{InvalidSetting, invalid_setting};
use crate::config::quoted;
use crate::config::reader::ConfigSection;

/// A command with the default timeout. `argv` is the program, then its arguments.
///
/// # Errors
/// `argv` is empty, or the program fails [`check_program`].
pub fn from_argv(mut argv: Vec<String>) -> Result<ExternalCommand, InvalidSetting> {
    if argv.is_empty() {
        return Err(invalid_setting!(
            "the list is empty; name a program and its arguments: [\"/usr/local/sbin/cut-off\", \"now\"]"
        ));
    }
    let program = PathBuf::from(argv.remove(0));
    check_program(&program)?;
    Ok(ExternalCommand { program, arguments: argv, timeout: TIMEOUT_DEFAULT })
}

/// Reads the command in the setting `key`.
pub(super) fn read(
    section: &ConfigSection<'_>,
    key: &'static str,
    timeout: Duration,
) -> Option<ExternalCommand> {
    let command = section.optional(key, |value| value.strings().and_then(from_argv))?;
    Some(ExternalCommand { timeout, ..command })
}

/// The line of the setting `key`.
pub(super) fn to_toml(command: &ExternalCommand, key: &str) -> String {
    let mut argv = vec![quoted(&command.program.to_string_lossy())];
    argv.extend(command.arguments.iter().map(|argument| quoted(argument)));
    format!("{key} = [{}]\n", argv.join(", "))
}

/// Checks a program that root is to run. Only root may be able to change or replace it.
pub fn check_program_for_root(program: &Path) -> Result<(), InvalidSetting> {
    check_program(program)?;
    let unreadable = |error| invalid_setting!("{}: {error}", program.display());
    let resolved = fs::canonicalize(program).map_err(unreadable)?;
    for path in program.ancestors().chain(resolved.ancestors()) {
        if fs::metadata(path).map_err(unreadable)?.uid() != 0 {
            let shown = path.display();
            return Err(invalid_setting!(
                "root runs this command, and another user owns {shown}: chown root {shown}"
            ));
        }
    }
    Ok(())
}

/// Checks a program of the configuration. A node runs it with its own rights and trusts its result. The program
/// must therefore exist, and no other user may be able to replace it.
pub fn check_program(program: &Path) -> Result<(), InvalidSetting> {
    let shown = program.display();
    if !program.is_absolute() {
        return Err(invalid_setting!(
            "\"{shown}\" is not an absolute path such as /usr/local/sbin/cut-off; no search path \
             and no shell is used"
        ));
    }
    let io_error =
        |error| invalid_setting!("{shown}: {error}; name a program that is on this host");
    let resolved = fs::canonicalize(program).map_err(io_error)?;
    let metadata = fs::metadata(&resolved).map_err(io_error)?;
    if !metadata.is_file() {
        return Err(invalid_setting!("{shown} is not a file; name a program"));
    }
    if metadata.mode() & 0o111 == 0 {
        return Err(invalid_setting!("{shown} is not executable: chmod 0755 {shown}"));
    }
    if metadata.mode() & 0o022 != 0 {
        return Err(invalid_setting!(
            "{shown} may be written by others than its owner, who could then have anything run by \
             this node: chmod go-w {shown}"
        ));
    }
    let own_uid = rustix::process::geteuid().as_raw();
    if metadata.uid() != 0 && metadata.uid() != own_uid && own_uid != 0 {
        return Err(invalid_setting!(
            "{shown} belongs to user id {}; it must be root's, or belong to the user who runs this \
             node ({own_uid})",
            metadata.uid()
        ));
    }
    // A user who may write in a directory above the program could replace it. Group-writable directories
    // are accepted, because some distributions ship /usr/local like that.
    let ancestors = program.ancestors().skip(1).chain(resolved.ancestors().skip(1));
    for directory in ancestors {
        let mode = fs::metadata(directory).map_err(io_error)?.mode();
        if mode & 0o002 != 0 && mode & 0o1000 == 0 {
            return Err(invalid_setting!(
                "{shown}: everybody may write in {}, and put another program there: chmod o-w {}",
                directory.display(),
                directory.display()
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_fence_command_that_others_can_change_is_refused() {
        let directory = std::env::temp_dir().join(format!("holdfast-fence-{}", std::process::id()));
        fs::create_dir(&directory).unwrap();
        let program = directory.join("cut-off");
        fs::write(&program, "#!/bin/sh\n").unwrap();
        let mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode));
        let check = || check_program(&program);

        mode(&program, 0o755).unwrap();
        let good = check();
        mode(&program, 0o775).unwrap();
        let group = check();
        mode(&program, 0o755).unwrap();
        mode(&directory, 0o777).unwrap();
        let anybody = check();
        mode(&directory, 0o1777).unwrap();
        let sticky = check();
        fs::remove_dir_all(&directory).unwrap();

        assert_eq!((good, sticky), (Ok(()), Ok(())));
        assert!(group.unwrap_err().to_string().contains("chmod go-w"));
        assert!(anybody.unwrap_err().to_string().contains("chmod o-w"));
    }
}

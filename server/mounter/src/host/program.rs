//! Runs the programs of this machine, and checks that only root can change them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_device::DeviceError;
use holdfast_system::program::{Finished, Program, ProgramError};

use super::{Context, LocalHost, Programs};

/// Fails if the program is not installed.
pub fn system_program(
    name: &str,
    package: &str,
    arguments: &[&str],
) -> Result<Program, DeviceError> {
    Program::system(name, package, arguments).map_err(device_error)
}

fn device_error(ProgramError(problem): ProgramError) -> DeviceError {
    DeviceError(problem)
}

impl Programs for LocalHost {
    fn is_root(&self) -> bool {
        rustix::process::geteuid().is_root()
    }

    fn run_tool(
        &self,
        name: &str,
        package: &str,
        arguments: &[&str],
        time_limit: Option<Duration>,
    ) -> Result<String, DeviceError> {
        system_program(name, package, arguments)?.time_limit(time_limit).run().map_err(device_error)
    }

    fn run(&self, program: Program) -> Result<(), DeviceError> {
        program.run().map(drop).map_err(device_error)
    }

    fn finish(&self, mut program: Program) -> Result<Finished, DeviceError> {
        program.finish().map_err(device_error)
    }

    fn check_trusted(&self, program: &Path) -> Result<(), DeviceError> {
        let name = program.display();
        if !program.is_absolute() {
            return Err(DeviceError(format!(
                "`{name}` is not an absolute path. Give the full path."
            )));
        }
        let target: PathBuf = fs::canonicalize(program).map_err(|error| {
            DeviceError(format!("Cannot find {name}: {error}. Install it, or correct the path."))
        })?;
        let metadata = fs::metadata(&target).cannot("examine", &target)?;
        if !metadata.is_file() || metadata.mode() & 0o111 == 0 {
            return Err(DeviceError(format!("{name} is not executable. Run `chmod +x {name}`.")));
        }
        for path in program.ancestors().chain(target.ancestors()) {
            let metadata = fs::metadata(path).cannot("examine", path)?;
            if is_writable_by_others(metadata.uid(), metadata.mode(), metadata.is_dir()) {
                let path = path.display();
                return Err(DeviceError(format!(
                    "{name} runs as root, but other users can change {path}. Run `chown root {path}` and \
                     `chmod go-w {path}`, or move the program."
                )));
            }
        }
        Ok(())
    }
}

fn is_writable_by_others(owner: u32, mode: u32, is_directory: bool) -> bool {
    // In a sticky directory, other users cannot replace root's entries.
    let is_sticky = is_directory && mode & 0o1000 != 0;
    owner != 0 || (mode & 0o022 != 0 && !is_sticky)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_programs_that_root_alone_can_change_are_trusted() {
        assert!(!is_writable_by_others(0, 0o755, false));
        assert!(!is_writable_by_others(0, 0o1777, true));
        assert!(is_writable_by_others(0, 0o1777, false));
        assert!(is_writable_by_others(0, 0o775, true));
        assert!(is_writable_by_others(1000, 0o555, false));
        assert!(LocalHost.check_trusted(Path::new("sh")).unwrap_err().0.contains("absolute"));
    }
}

//! Runs the tools of DRBD in the model. A program outlives the helper that has started it.

use std::ffi::OsStr;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use holdfast_device::DeviceError;

use super::{delay_if_slow, system_call};
use crate::kernel::drbd::commands;

/// With this delay, an inspection takes longer than a stall of the storage.
const SLOW_START_DELAY: Duration = Duration::from_millis(3500);

pub struct Program {
    words: Vec<String>,
}

pub struct Finished {
    pub status: ExitStatus,
}

impl Finished {
    pub fn message(&self) -> String {
        String::new()
    }
}

impl Program {
    pub fn new(path: &Path, _: &[impl AsRef<str>]) -> Program {
        unreachable!("the model has no program {}", path.display())
    }

    pub fn system(name: &str, _package: &str, arguments: &[&str]) -> Result<Program, DeviceError> {
        Ok(Program { words: [name].iter().chain(arguments).map(|word| word.to_string()).collect() })
    }

    pub fn env(self, _: &str, _: impl AsRef<OsStr>) -> Program {
        self
    }

    /// A tool of DRBD that waits for a disk cannot be killed, so a limit changes nothing.
    pub fn time_limit(self, _: Option<Duration>) -> Program {
        self
    }

    pub fn run(self) -> Result<String, DeviceError> {
        delay_if_slow(SLOW_START_DELAY);
        system_call(async move |host| {
            let words: Vec<&str> = self.words.iter().map(String::as_str).collect();
            commands::run(host, &words).await
        })
    }

    pub fn finish(&mut self) -> Result<Finished, DeviceError> {
        unreachable!("only the test of the fence reads an exit status")
    }
}

pub fn check_trusted(_: &Path) -> Result<(), DeviceError> {
    Ok(())
}

//! Runs the tools of DRBD in the model. A program outlives the helper that has started it.

use std::path::Path;
use std::time::Duration;

use holdfast_device::DeviceError;
use holdfast_mounter::host::{Finished, Program, Programs};

use super::{ModelHost, delay_if_slow, system_call};
use crate::kernel::drbd::commands;

/// With this delay, an inspection takes longer than a stall of the storage.
const SLOW_START_DELAY: Duration = Duration::from_millis(3500);

impl Programs for ModelHost {
    fn is_root(&self) -> bool {
        true
    }

    /// A tool of DRBD that waits for a disk cannot be killed, so a time limit changes nothing.
    fn run_tool(
        &self,
        name: &str,
        _package: &str,
        arguments: &[&str],
        _: Option<Duration>,
    ) -> Result<String, DeviceError> {
        let words: Vec<String> =
            [name].iter().chain(arguments).map(|word| (*word).to_owned()).collect();
        delay_if_slow(SLOW_START_DELAY);
        system_call(async move |host| {
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            commands::run(host, &words).await
        })
    }

    fn run(&self, _: Program) -> Result<(), DeviceError> {
        unreachable!("the search has no device with an administrator's commands")
    }

    fn finish(&self, _: Program) -> Result<Finished, DeviceError> {
        unreachable!("the search does not test the fence")
    }

    fn check_trusted(&self, _: &Path) -> Result<(), DeviceError> {
        Ok(())
    }
}

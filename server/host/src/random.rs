//! The host's random numbers.

use holdfast_cluster::ports::RandomSource;

/// The kernel's generator.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostRandom;

impl RandomSource for HostRandom {
    /// Without randomness there are no keys and no identifiers, so the process ends.
    fn fill(&self, out: &mut [u8]) {
        if let Err(error) = getrandom::fill(out) {
            tracing::error!(
                %error,
                "cannot read random numbers from the kernel: this process ends"
            );
            crate::own_process::kill();
        }
    }
}

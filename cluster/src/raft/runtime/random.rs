//! Randomness for Raft's election timeouts: the operating system's, or the simulated world's.

use rand_core::TryRng;

/// Draws from the operating system (outside the simulator) or from the world's seed (inside).
#[derive(Clone, Copy, Debug, Default)]
pub struct RuntimeRng(());

impl RuntimeRng {
    /// A handle; it has no state of its own.
    pub fn new() -> Self {
        Self(())
    }
}

impl TryRng for RuntimeRng {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        let mut bytes = [0; 4];
        fill(&mut bytes);
        Ok(u32::from_le_bytes(bytes))
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        let mut bytes = [0; 8];
        fill(&mut bytes);
        Ok(u64::from_le_bytes(bytes))
    }

    fn try_fill_bytes(&mut self, dst: &mut [u8]) -> Result<(), !> {
        fill(dst);
        Ok(())
    }
}

#[cfg(not(madsim))]
fn fill(dst: &mut [u8]) {
    // A Linux that can start a process at all has getrandom(2). Without randomness no node could elect or authenticate
    // anything, so the process must stop.
    getrandom::fill(dst).expect("the operating system gives randomness");
}

#[cfg(madsim)]
fn fill(dst: &mut [u8]) {
    use madsim::rand::RngCore;
    madsim::rand::thread_rng().fill_bytes(dst);
}

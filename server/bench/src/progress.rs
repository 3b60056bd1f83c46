//! A line on the terminal that says what takes so long.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Time between two updates of the line.
const INTERVAL: Duration = Duration::from_millis(500);

/// What the current measurement does. Shown only if standard error is a terminal.
pub struct Progress {
    is_shown: bool,
    doing: Mutex<&'static str>,
}

impl Progress {
    /// `wanted` is false if the output is for programs.
    pub fn new(wanted: bool) -> Progress {
        Progress { is_shown: wanted && io::stderr().is_terminal(), doing: Mutex::new("") }
    }

    pub fn doing(&self, what: &'static str) {
        *self.doing.lock() = what;
    }

    /// Runs `work` and shows the line meanwhile: the name of the work, and what it does at first.
    pub async fn during<T>(
        &self,
        name: &str,
        doing: &'static str,
        work: impl Future<Output = T>,
    ) -> T {
        self.doing(doing);
        let begun = Instant::now();
        let done = tokio::select! {
            done = work => done,
            () = async {
                loop {
                    let doing = *self.doing.lock();
                    self.write(&format!("{name}: {doing}, {} s", begun.elapsed().as_secs()));
                    sleep(INTERVAL).await;
                }
            } => unreachable!("the line is updated without end"),
        };
        self.write("");
        done
    }

    /// Replaces the line.
    fn write(&self, line: &str) {
        if self.is_shown {
            // Progress that nobody can see does not matter.
            let _ = write!(io::stderr(), "\r\x1b[K{line}").and_then(|()| io::stderr().flush());
        }
    }
}

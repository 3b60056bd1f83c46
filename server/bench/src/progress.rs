//! The progress line on the terminal.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Time between two updates of the line.
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);

/// What the current measurement does. Shown only if standard error is a terminal.
pub struct ProgressLine {
    is_shown: bool,
    activity: Mutex<&'static str>,
}

impl ProgressLine {
    /// `is_enabled` is false if the output is for programs.
    pub fn new(is_enabled: bool) -> ProgressLine {
        ProgressLine {
            is_shown: is_enabled && io::stderr().is_terminal(),
            activity: Mutex::new(""),
        }
    }

    pub fn activity(&self, activity: &'static str) {
        *self.activity.lock() = activity;
    }

    /// Runs `work`, and meanwhile shows its name, the current activity and the elapsed time.
    pub async fn show_during<T>(
        &self,
        name: &str,
        activity: &'static str,
        work: impl Future<Output = T>,
    ) -> T {
        self.activity(activity);
        let started_at = Instant::now();
        let result = tokio::select! {
            result = work => result,
            () = async {
                loop {
                    let activity = *self.activity.lock();
                    self.write(&format!("{name}: {activity}, {} s", started_at.elapsed().as_secs()));
                    sleep(UPDATE_INTERVAL).await;
                }
            } => unreachable!("the line is updated without end"),
        };
        self.write("");
        result
    }

    /// Replaces the line.
    fn write(&self, line: &str) {
        if self.is_shown {
            // Progress that nobody can see does not matter.
            let _ = write!(io::stderr(), "\r\x1b[K{line}").and_then(|()| io::stderr().flush());
        }
    }
}

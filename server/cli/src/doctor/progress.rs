//! Shows on standard error what a long examination is waiting for.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{io, thread};

use parking_lot::Mutex;

const PRINT_INTERVAL: Duration = Duration::from_secs(5);

/// Prints the current activity regularly until it is dropped. It has a thread of its own, because a
/// mount that hangs blocks the thread that examines the host.
pub(super) struct ProgressPrinter {
    activity: Arc<Mutex<String>>,
    /// The thread ends when this is dropped.
    _running: Sender<()>,
}

impl ProgressPrinter {
    pub(super) fn start(activity: &str) -> io::Result<ProgressPrinter> {
        let activity = Arc::new(Mutex::new(activity.to_owned()));
        let current = Arc::clone(&activity);
        let (running, ended) = channel();
        thread::Builder::new().name("progress".to_owned()).spawn(move || {
            let mut elapsed = Duration::ZERO;
            while ended.recv_timeout(PRINT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                elapsed += PRINT_INTERVAL;
                eprintln!("{} s: examining {}", elapsed.as_secs(), current.lock());
            }
        })?;
        Ok(ProgressPrinter { activity, _running: running })
    }

    pub(super) fn set(&self, activity: &str) {
        activity.clone_into(&mut self.activity.lock());
    }
}

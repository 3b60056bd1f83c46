//! Gives each log line its priority if standard error leads to the journal (`sd-daemon(3)`).

use std::env;
use std::io::{self, Write};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

pub struct StandardError {
    is_journal: bool,
}

impl StandardError {
    /// A process inherits the variable even if its standard error is redirected, so the stream itself is compared.
    pub fn detect() -> StandardError {
        let own = rustix::fs::fstat(io::stderr()).map(|it| format!("{}:{}", it.st_dev, it.st_ino));
        StandardError { is_journal: own.is_ok_and(|own| env::var("JOURNAL_STREAM") == Ok(own)) }
    }
}

/// Writes one event, with a prefix before each of its lines.
pub struct EventWriter {
    prefix: &'static str,
}

impl MakeWriter<'_> for StandardError {
    type Writer = EventWriter;

    fn make_writer(&self) -> EventWriter {
        EventWriter { prefix: "" }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> EventWriter {
        let prefix = match *event.level() {
            _ if !self.is_journal => "",
            Level::ERROR => "<3>",
            Level::WARN => "<4>",
            Level::INFO => "<6>",
            _ => "<7>",
        };
        EventWriter { prefix }
    }
}

impl Write for EventWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let lines = event.split_inclusive(|byte| *byte == b'\n');
        let pieces: Vec<&[u8]> = lines.flat_map(|line| [self.prefix.as_bytes(), line]).collect();
        io::stderr().write_all(&pieces.concat())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

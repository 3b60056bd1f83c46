//! The audit log of a node: who did what, as lines of JSON in a file.
//!
//! Requests never wait for the file. If the disk is too slow for all events, the rest is dropped, and a line in the log
//! reports how many are missing.

#[cfg(not(madsim))]
mod file;
#[cfg(not(madsim))]
mod writer;

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_cluster::state::ClusterState;

/// The directory of the log, within the data directory.
pub const DIRECTORY: &str = "audit";

/// Events that can be chosen together. Each is a bit in the settings of the cluster and its shares.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuditKind {
    /// Logons, also refused ones.
    Logons,
    /// Shares and files that a user was not allowed to open.
    Refusals,
    /// Opened files and directories.
    Opens,
    /// Files and directories that were created, written, renamed, or got other permissions or attributes.
    Changes,
    Deletions,
    /// What administrators did with `holdfast`.
    Administration,
}

impl AuditKind {
    pub const ALL: [AuditKind; 6] = [
        AuditKind::Logons,
        AuditKind::Refusals,
        AuditKind::Opens,
        AuditKind::Changes,
        AuditKind::Deletions,
        AuditKind::Administration,
    ];

    /// The name in commands and in the log.
    pub fn name(self) -> &'static str {
        match self {
            AuditKind::Logons => "logons",
            AuditKind::Refusals => "refusals",
            AuditKind::Opens => "opens",
            AuditKind::Changes => "changes",
            AuditKind::Deletions => "deletions",
            AuditKind::Administration => "administration",
        }
    }

    /// The bit that selects these events. It is stored in the replicated state and never changes.
    pub fn bit(self) -> u32 {
        1 << self as u32
    }

    /// True if these events are recorded for the whole cluster.
    pub fn is_enabled(self, state: &ClusterState) -> bool {
        state.cluster().is_some_and(|cluster| cluster.audit & self.bit() != 0)
    }
}

/// One event. Empty texts are left out of the log.
#[derive(Clone, Debug)]
pub struct AuditEvent {
    pub kind: AuditKind,
    /// What happened, such as "rename".
    pub event: &'static str,
    /// Time since 1970.
    pub time: Duration,
    pub user: String,
    /// Address of the client.
    pub client: String,
    pub share: String,
    /// Path within the share, with `/` between names.
    pub path: String,
    /// Further information, such as the new name.
    pub detail: String,
}

/// One line of the log.
#[derive(Clone, Debug)]
pub struct AuditRecord {
    pub event: AuditEvent,
    /// Names and values of fields that only this kind of event has.
    pub fields: Vec<(&'static str, String)>,
}

/// Queues events for the thread that writes them. Events for which the queue has no room are only counted.
#[derive(Debug, Default)]
pub struct AuditLog {
    /// The directory for the files. Without one, nothing is recorded.
    directory: OnceLock<PathBuf>,
    /// The thread that writes them, once there was an event. None if it could not be started.
    writer: OnceLock<Option<SyncSender<AuditRecord>>>,
    dropped: Arc<AtomicU64>,
}

impl AuditLog {
    /// Sets the directory for the files. The first event creates it.
    pub fn set_directory(&self, directory: PathBuf) {
        // A node has one data directory, so that a second call can only repeat the first one.
        let _ = self.directory.set(directory);
    }

    /// Records an event without waiting.
    pub fn record(&self, event: AuditEvent) {
        self.record_with_fields(AuditRecord { event, fields: Vec::new() });
    }

    /// Records an event with further fields without waiting.
    pub fn record_with_fields(&self, record: AuditRecord) {
        let Some(directory) = self.directory.get() else { return };
        let writer = self.writer.get_or_init(|| self.start(directory));
        if writer.as_ref().is_none_or(|writer| writer.try_send(record).is_err()) {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[cfg(not(madsim))]
    fn start(&self, directory: &std::path::Path) -> Option<SyncSender<AuditRecord>> {
        let started = writer::start(file::AuditFile::new(directory), Arc::clone(&self.dropped));
        started.inspect_err(|error| tracing::error!(%error, "cannot write the audit log")).ok()
    }

    /// The simulation has no files beside its volumes.
    #[cfg(madsim)]
    fn start(&self, _directory: &std::path::Path) -> Option<SyncSender<AuditRecord>> {
        None
    }
}

/// Appends a line to the log in a directory synchronously, for events while the node has no [`AuditLog`] or does not
/// run. A failure is logged and does not undo the audited action.
#[cfg(not(madsim))]
pub fn append(directory: &std::path::Path, record: &AuditRecord) {
    use writer::LineSink;
    let mut line = String::new();
    writer::push_line(&mut line, record);
    if let Err(error) = file::AuditFile::new(directory).append(&line) {
        tracing::error!(%error, line, "cannot write the audit log");
    }
}

/// Writes a text as JSON.
pub fn write_json_string(to: &mut impl fmt::Write, text: &str) -> fmt::Result {
    to.write_str("\"")?;
    for c in text.chars() {
        match c {
            '"' | '\\' => write!(to, "\\{c}")?,
            // Control characters would act on the terminal of whoever reads the log.
            c if holdfast_system::input::acts_on_display(c) => {
                write!(to, "\\u{:04x}", u32::from(c))?
            }
            c => write!(to, "{c}")?,
        }
    }
    to.write_str("\"")
}

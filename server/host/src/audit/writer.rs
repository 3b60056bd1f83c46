//! The thread that turns events into lines and appends them to the file.

use std::fmt::Write;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use time::OffsetDateTime;

use super::{AuditRecord, write_json_string};

/// The most events that wait for the disk. Some megabytes with usual paths.
const QUEUE_MAX: usize = 8_192;
/// The text that is written at once, in bytes.
const BATCH_SIZE: usize = 1 << 16;

/// Where lines are appended.
pub(super) trait LineSink: Send + 'static {
    fn append(&mut self, lines: &str) -> io::Result<()>;
}

/// Starts the thread. It ends with the process.
pub(super) fn start(
    sink: impl LineSink,
    dropped: Arc<AtomicU64>,
) -> io::Result<SyncSender<AuditRecord>> {
    let (sender, events) = sync_channel(QUEUE_MAX);
    let write = move || write(&events, &dropped, sink);
    std::thread::Builder::new().name("audit-log".to_owned()).spawn(write)?;
    Ok(sender)
}

fn write(events: &Receiver<AuditRecord>, dropped: &AtomicU64, mut sink: impl LineSink) {
    let mut is_failing = false;
    while let Ok(first) = events.recv() {
        let mut lines = String::new();
        let mut count = 0;
        let mut time = first.event.time;
        let mut next = Some(first);
        while let Some(record) = next {
            time = record.event.time;
            count += 1;
            push_line(&mut lines, &record);
            next = if lines.len() < BATCH_SIZE { events.try_recv().ok() } else { None };
        }
        let missing = dropped.swap(0, Ordering::Relaxed);
        if missing > 0 {
            push_dropped_notice(&mut lines, time, missing);
        }
        match sink.append(&lines) {
            Ok(()) => is_failing = false,
            Err(error) => {
                // The loss is reported with the next batch that can be written.
                dropped.fetch_add(missing + count, Ordering::Relaxed);
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::error!(%error, "cannot write the audit log: events are missing there");
                }
            }
        }
    }
}

pub(super) fn push_line(lines: &mut String, record: &AuditRecord) {
    let event = &record.event;
    let fields = [
        ("kind", event.kind.name()),
        ("event", event.event),
        ("user", &event.user),
        ("client", &event.client),
        ("share", &event.share),
        ("path", &event.path),
        ("detail", &event.detail),
    ];
    push_time(lines, event.time);
    let extra_fields = record.fields.iter().map(|(name, value)| (*name, value.as_str()));
    for (name, value) in fields.into_iter().chain(extra_fields) {
        if !value.is_empty() {
            // Writing to a string does not fail.
            let _ = write!(lines, ", \"{name}\": ");
            let _ = write_json_string(lines, value);
        }
    }
    lines.push_str("}\n");
}

/// Appends the line that reports how many events are missing.
fn push_dropped_notice(lines: &mut String, time: Duration, missing: u64) {
    push_time(lines, time);
    let _ = writeln!(lines, ", \"kind\": \"log\", \"event\": \"dropped\", \"events\": {missing}}}");
}

fn push_time(lines: &mut String, since_1970: Duration) {
    let seconds = i64::try_from(since_1970.as_secs()).unwrap_or(i64::MAX);
    let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let date = at.date();
    let (hour, minute, second) = at.to_hms();
    let year = date.year();
    let month = u8::from(date.month());
    let day = date.day();
    let millis = since_1970.subsec_millis();
    let _ = write!(
        lines,
        "{{\"time\": \"{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z\""
    );
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Instant;

    use super::*;
    use crate::audit::{AuditEvent, AuditKind};

    /// Accepts a batch only when the test takes it.
    struct SlowDisk(SyncSender<String>);

    impl LineSink for SlowDisk {
        fn append(&mut self, lines: &str) -> io::Result<()> {
            self.0.send(lines.to_owned()).map_err(io::Error::other)
        }
    }

    fn event(path: &str) -> AuditRecord {
        let event = AuditEvent {
            kind: AuditKind::Opens,
            event: "open",
            time: Duration::from_millis(1_700_000_000_123),
            user: "jane".to_owned(),
            client: "192.0.2.7:50000".to_owned(),
            share: "plans".to_owned(),
            path: path.to_owned(),
            detail: String::new(),
        };
        AuditRecord { event, fields: Vec::new() }
    }

    #[test]
    fn a_line_is_json_whatever_a_client_names_its_files() {
        let mut lines = String::new();
        push_line(&mut lines, &event("a\"\\\n<b>\u{1b}\u{9b}"));
        assert_eq!(
            lines,
            "{\"time\": \"2023-11-14T22:13:20.123Z\", \"kind\": \"opens\", \"event\": \"open\", \
             \"user\": \"jane\", \"client\": \"192.0.2.7:50000\", \"share\": \"plans\", \
             \"path\": \"a\\\"\\\\\\u000a<b>\\u001b\\u009b\"}\n"
        );
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the thread under test runs on the host")]
    fn a_slow_disk_holds_up_nobody_and_the_log_tells_what_is_missing() {
        let (disk, written) = mpsc::sync_channel(0);
        let dropped = Arc::new(AtomicU64::new(0));
        let log = start(SlowDisk(disk), Arc::clone(&dropped)).unwrap();
        let all = 3 * QUEUE_MAX;
        let started_at = Instant::now();
        for _ in 0..all {
            if log.try_send(event("f")).is_err() {
                dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
        assert!(started_at.elapsed() < Duration::from_secs(5), "{:?}", started_at.elapsed());
        drop(log);
        let text: String = written.iter().collect();
        let mut recorded = 0;
        let mut missing = 0;
        for line in text.lines() {
            match line.split_once("\"events\": ") {
                Some((_, count)) => {
                    missing += count.trim_end_matches('}').parse::<usize>().unwrap()
                }
                None => recorded += 1,
            }
        }
        assert!(missing >= QUEUE_MAX, "{missing}");
        assert_eq!(recorded + missing, all);
    }
}

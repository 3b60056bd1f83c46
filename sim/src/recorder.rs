//! Receives every event, hashes it, prints it if requested, and passes it to all checkers.

use std::fmt::Write as _;
use std::hash::{BuildHasher, Hash};

use crate::checkers::{CheckerSet, CheckerViolation};
use crate::diagnosis::{DiagnosisCollector, WorldView};
use crate::event::{SimEvent, SimTime};
use crate::report::RunCounters;

/// Hash of a trace (FNV-1a). Equal traces have equal hashes on every machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TraceHash(pub u64);

impl Default for TraceHash {
    fn default() -> TraceHash {
        TraceHash(0xcbf2_9ce4_8422_2325)
    }
}

impl TraceHash {
    pub fn add(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        }
    }
}

impl std::fmt::Write for TraceHash {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        self.add(text.as_bytes());
        Ok(())
    }
}

/// The hash of a value. It is the same in all processes of one build.
pub fn hash_of_value(value: &impl Hash) -> u64 {
    foldhash::fast::FixedState::default().hash_one(value)
}

/// The hash of bytes.
pub fn hash_of_bytes(bytes: &[u8]) -> u64 {
    let mut hash = TraceHash::default();
    hash.add(bytes);
    hash.0
}

/// The record of one run. It keeps the first violation and does not judge later events.
pub struct EventRecorder {
    hash: TraceHash,
    event_count: u64,
    print_trace: bool,
    checkers: CheckerSet,
    pub counters: RunCounters,
    /// Explains what led to a violation, if requested.
    pub diagnosis: Option<DiagnosisCollector>,
    violation: Option<CheckerViolation>,
    /// Time of the last event, or of the end.
    last_event_at: SimTime,
}

impl EventRecorder {
    pub fn new(print_trace: bool) -> EventRecorder {
        EventRecorder {
            hash: TraceHash::default(),
            event_count: 0,
            print_trace,
            checkers: CheckerSet::all(),
            counters: RunCounters::default(),
            diagnosis: None,
            violation: None,
            last_event_at: SimTime::ZERO,
        }
    }

    pub fn record(&mut self, at: SimTime, event: &SimEvent) {
        self.event_count += 1;
        // Formatting into a hash cannot fail.
        let _ = write!(self.hash, "{at:?} {event:?}");
        if self.print_trace {
            println!("{:>13.6} {event:?}", at.as_secs_f64());
        }
        self.counters.count_event(event);
        self.last_event_at = at;
        if let Some(diagnosis) = self.diagnosis.as_mut().filter(|_| self.violation.is_none()) {
            diagnosis.observe(at, event);
        }
        if self.violation.is_none()
            && let Err(violation) = self.checkers.observe(at, event)
        {
            if self.print_trace {
                println!("{:>13.6} VIOLATION {violation}", at.as_secs_f64());
            }
            if let Some(diagnosis) = &mut self.diagnosis {
                diagnosis.record_violation();
            }
            self.violation = Some(violation);
        }
    }

    /// Passes the state of the world to the diagnosis.
    pub fn record_view(&mut self, at: SimTime, view: WorldView) {
        if let Some(diagnosis) = self.diagnosis.as_mut().filter(|_| self.violation.is_none()) {
            diagnosis.record_view(at, view);
        }
    }

    /// Ends the run. Checkers report what only a whole run can show.
    pub fn finish(&mut self, at: SimTime) {
        self.last_event_at = at;
        if self.violation.is_none()
            && let Err(violation) = self.checkers.finish(at)
        {
            self.violation = Some(violation);
        }
    }

    /// When the run ended. For a run that crashed, the time of its last event.
    pub fn ended_at(&self) -> SimTime {
        self.last_event_at
    }

    pub fn violation(&self) -> Option<&CheckerViolation> {
        self.violation.as_ref()
    }

    pub fn hash(&self) -> TraceHash {
        self.hash
    }

    pub fn event_count(&self) -> u64 {
        self.event_count
    }
}

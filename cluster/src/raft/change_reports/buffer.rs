//! The reports that this node has accepted as the leader, until it has applied an entry that carries them.
//!
//! A proposal can fail although its leader stays. So every batch carries all reports of the buffer, and replicas skip repetitions.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::change::ChangeReport;

/// If no other entry comes, reports get one of their own, at most this often.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct ReportBuffer(Mutex<BufferState>);

#[derive(Default)]
struct BufferState {
    /// The term in which the reports were accepted.
    term: u64,
    /// Each report with its encoded size.
    reports: Vec<(ChangeReport, usize)>,
    /// When reports were last proposed.
    proposed_at: Option<Instant>,
    has_flushing_task: bool,
}

impl BufferState {
    /// The first entry of a new term tells watches that reports may be lost. An older report must not follow it.
    fn advance_term(&mut self, term: u64) {
        if term > self.term {
            self.term = term;
            self.reports.clear();
        }
    }
}

impl ReportBuffer {
    /// With so many bytes, the buffer accepts no further report.
    pub const BYTES_MAX: usize = 32 * 1024;

    /// False if the buffer is full, or if `term` is over.
    pub fn try_add(&self, term: u64, report: &ChangeReport, size: usize) -> bool {
        let mut state = self.0.lock();
        state.advance_term(term);
        let bytes: usize = state.reports.iter().map(|(_, size)| size).sum();
        let is_accepted = term == state.term && bytes < Self::BYTES_MAX;
        if is_accepted {
            state.reports.push((report.clone(), size));
        }
        is_accepted
    }

    /// True if the buffer has a change that a watch on the sender of `report` gets through the log. That is every change in
    /// its tree, except for the sender's own delegated ones.
    pub fn has_changes_due_to_sender(&self, report: &ChangeReport) -> bool {
        let state = self.0.lock();
        let through_log = state.reports.iter().flat_map(|(other, _)| {
            let is_foreign = other.sender != report.sender;
            other.changes.iter().filter(move |it| is_foreign || it.staged_intent.is_some())
        });
        !report.watched_by_sender.is_empty()
            && through_log
                .flat_map(|forwarded| forwarded.change.enclosing_directories())
                .any(|dir| report.watched_by_sender.contains(&dir))
    }

    /// The reports that the next entry of `term` has to carry.
    pub fn reports_to_propose(&self, term: u64) -> Vec<ChangeReport> {
        let mut state = self.0.lock();
        state.advance_term(term);
        if !state.reports.is_empty() {
            state.proposed_at = Some(Instant::now());
        }
        state.reports.iter().map(|(report, _)| report.clone()).collect()
    }

    /// Removes the reports that an applied entry of `term` has carried or outdated.
    pub fn record_applied(&self, term: u64, carried: &[ChangeReport]) {
        let mut state = self.0.lock();
        state.advance_term(term);
        state.reports.retain(|(report, _)| {
            !carried.iter().any(|it| it.sender == report.sender && it.sequence == report.sequence)
        });
    }

    /// True if the caller has to start the task that proposes entries for the reports.
    pub fn claim_flushing(&self) -> bool {
        !std::mem::replace(&mut self.0.lock().has_flushing_task, true)
    }

    /// How long the reports may still wait for another entry. None if none is left: the flushing task then has to end.
    pub fn time_until_flush(&self) -> Option<Duration> {
        let mut state = self.0.lock();
        state.has_flushing_task = !state.reports.is_empty();
        let waited = state.proposed_at.map_or(FLUSH_INTERVAL, |at| at.elapsed());
        state.has_flushing_task.then(|| FLUSH_INTERVAL.saturating_sub(waited))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::{Incarnation, NodeId};

    use super::*;
    use crate::command::NodeIncarnation;

    fn report(sequence: u64) -> ChangeReport {
        let sender = NodeIncarnation { node: NodeId(1), number: Incarnation(2) };
        ChangeReport { sender, sequence, changes: Vec::new(), watched_by_sender: [].into() }
    }

    #[test]
    fn a_report_is_proposed_until_it_is_applied_or_its_term_is_over() {
        let buffer = ReportBuffer::default();
        assert!(buffer.try_add(5, &report(1), 1) && buffer.try_add(5, &report(2), 1));
        assert_eq!(buffer.reports_to_propose(5), [report(1), report(2)]);
        buffer.record_applied(5, &[report(1)]);
        assert_eq!(buffer.reports_to_propose(5), [report(2)]);
        assert_eq!(buffer.reports_to_propose(7), []);
        assert!(!buffer.try_add(5, &report(3), 1));
    }

    #[test]
    fn a_full_buffer_accepts_no_report() {
        let buffer = ReportBuffer::default();
        assert!(buffer.try_add(5, &report(1), ReportBuffer::BYTES_MAX));
        assert!(!buffer.try_add(5, &report(2), 1));
        buffer.record_applied(5, &[report(1)]);
        assert!(buffer.try_add(5, &report(2), 1));
    }
}

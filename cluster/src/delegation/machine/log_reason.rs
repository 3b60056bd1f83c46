//! Why a command is decided in the log instead of under a delegation, and how often each reason has applied.

use std::sync::atomic::{AtomicU64, Ordering};

/// The first condition for a delegated decision that a command has not met. docs/monitoring.md explains each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogReason {
    DelegationOff,
    /// Only the log decides commands of this kind.
    CommandKind,
    /// The open must survive its node.
    PersistentOpen,
    /// The durable open is recorded before its response, because its share demands that or its client is a Mac.
    DurableOpen,
    HardLinks,
    /// The CREATE is a replay, or belongs to an application instance.
    Failover,
    /// The deletion must survive this node.
    Deletion,
    /// This node has neither the directory nor a claim of the file.
    NotDelegated,
    /// The log has state of the file or its directory, or is about to get some.
    StateInLog,
    /// The command waits, breaks a lease, or leaves other state that only the log may have.
    SharedState,
    /// The node has as many delegated opens as it may, or has used up their ids.
    Limit,
    /// A member's program is too old. No command has this reason at present, but the metrics keep its label.
    OldVersion,
}

impl LogReason {
    /// Each reason with its label in the metrics, in the order of declaration.
    const LABELS: [(LogReason, &str); 12] = [
        (LogReason::DelegationOff, "delegation_off"),
        (LogReason::CommandKind, "command_kind"),
        (LogReason::PersistentOpen, "persistent_open"),
        (LogReason::DurableOpen, "durable_open"),
        (LogReason::HardLinks, "hard_links"),
        (LogReason::Failover, "failover"),
        (LogReason::Deletion, "deletion"),
        (LogReason::NotDelegated, "not_delegated"),
        (LogReason::StateInLog, "state_in_log"),
        (LogReason::SharedState, "shared_state"),
        (LogReason::Limit, "limit"),
        (LogReason::OldVersion, "old_version"),
    ];
}

/// How many commands of this node have taken each route.
#[derive(Default, Debug)]
pub struct RouteCounters {
    delegated: AtomicU64,
    logged: [AtomicU64; LogReason::LABELS.len()],
}

impl RouteCounters {
    pub fn count_delegated(&self) {
        self.delegated.fetch_add(1, Ordering::Relaxed);
    }

    pub fn count_logged(&self, reason: LogReason) {
        self.logged[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn delegated(&self) -> u64 {
        self.delegated.load(Ordering::Relaxed)
    }

    /// The label of each reason, with its count.
    pub fn logged(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let count = |reason| self.logged[reason as usize].load(Ordering::Relaxed);
        LogReason::LABELS.map(|(reason, label)| (label, count(reason))).into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_is_counted_under_a_label_that_the_manual_explains() {
        let manual = include_str!("../../../../docs/monitoring.md");
        for (reason, label) in LogReason::LABELS {
            let counters = RouteCounters::default();
            counters.count_logged(reason);
            let counted: Vec<_> = counters.logged().filter(|(_, count)| *count > 0).collect();
            assert_eq!(counted, [(label, 1)]);
            assert!(manual.contains(&format!("| `{label}` |")), "{label}");
        }
    }
}

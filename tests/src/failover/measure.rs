//! How long clients were without service.

use std::collections::BTreeMap;
use std::time::Duration;

use super::faults::FaultReport;
use super::history::{ClientEvent, ClientId, HistoryRecord, OperationKind, RoundTime};

/// What a fault cost its clients.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BlackoutMeasurements {
    /// Blackout of each client of a failed node: from the fault to its first answered operation. Some faults
    /// count from the return of the quorum or from the client's first attempt on another node, or take its
    /// longest operation.
    pub affected: Vec<Duration>,
    /// The longest operation of each other client.
    pub others: Vec<Duration>,
    /// Values from before the fault to compare `others` with. Empty if nothing is compared.
    pub baseline: Vec<Duration>,
    /// Time until clients tried another node, for faults that they must notice by themselves.
    pub detection_times: Vec<Duration>,
    /// Clients that have not come back.
    pub missing: Vec<ClientId>,
}

/// Measures the effect of `report` from the clients' records up to `until`.
pub fn measure(
    records: &[HistoryRecord],
    client_nodes: &BTreeMap<ClientId, u64>,
    clients: u64,
    report: &FaultReport,
    until: RoundTime,
) -> BlackoutMeasurements {
    let mut measured = BlackoutMeasurements::default();
    for client in (0..clients).map(ClientId) {
        let responses = || {
            records
                .iter()
                .filter(move |record| record.client == client && record.at <= until)
                .filter_map(|record| match record.event {
                    ClientEvent::Answered { operation, invoked, sent, .. }
                        if operation != OperationKind::Reclaim =>
                    {
                        Some((record.at, invoked, sent))
                    }
                    _ => None,
                })
        };
        let longest = responses()
            .filter(|(at, ..)| *at >= report.started_at)
            .map(|(at, invoked, _)| at - invoked)
            .max();
        let affected = client_nodes.get(&client).is_some_and(|node| report.victims.contains(node));
        let first =
            responses().find(|(_, _, sent)| *sent >= report.effective_at).map(|(at, ..)| at);
        let blackout_start = match report.from_first_attempt {
            true => first_attempt(records, client, report),
            false => Some(report.blackout_start),
        };
        match (affected, report.measures_longest_operation) {
            (false, _) => measured.others.extend(longest),
            (true, true) => measured.affected.extend(longest),
            (true, false) => {
                if report.from_first_attempt {
                    measured
                        .detection_times
                        .extend(blackout_start.map(|at| at.saturating_sub(report.started_at)));
                }
                let blackout = first.zip(blackout_start).map(|(at, from)| at.saturating_sub(from));
                measured.affected.extend(blackout);
            }
        }
        let recovered_from = report.effective_at.max(report.healed_at);
        if !responses().any(|(_, _, sent)| sent >= recovered_from) {
            measured.missing.push(client);
        }
    }
    measured
}

/// When a client first connected to a node that had not failed; none if it stayed on its node.
fn first_attempt(
    records: &[HistoryRecord],
    client: ClientId,
    report: &FaultReport,
) -> Option<RoundTime> {
    let mut client_records =
        records.iter().filter(|record| record.client == client && record.at >= report.started_at);
    client_records.find_map(|record| match &record.event {
        ClientEvent::Connecting { node } if !report.victims.contains(node) => Some(record.at),
        _ => None,
    })
}

/// The `percent`th percentile of `values`. `None` if there are no values.
pub fn percentile(values: &[Duration], percent: usize) -> Option<Duration> {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.max(1) - 1).copied()
}

#[cfg(test)]
mod tests {
    use super::super::history::HandleId;
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn answered(client: u64, invoked: u64, sent: u64, at: u64) -> HistoryRecord {
        let handle = HandleId(1);
        let operation = OperationKind::Write;
        let invoked = ms(invoked);
        let sent = ms(sent);
        let event = ClientEvent::Answered { handle, operation, invoked, sent };
        HistoryRecord { at: ms(at), client: ClientId(client), event }
    }

    #[test]
    fn requests_sent_before_a_fault_do_not_end_an_outage() {
        let records = [answered(0, 8, 8, 11), answered(0, 12, 40, 60), answered(1, 9, 9, 30)];
        let client_nodes = [(ClientId(0), 1), (ClientId(1), 2)].into();
        let report = FaultReport {
            victims: vec![1],
            started_at: ms(10),
            effective_at: ms(12),
            blackout_start: ms(10),
            ..FaultReport::default()
        };
        let measured = measure(&records, &client_nodes, 2, &report, ms(1_000));
        assert_eq!((measured.affected, measured.others), (vec![ms(50)], vec![ms(21)]));
        assert_eq!(measured.missing, [ClientId(1)], "nothing that it sent later was answered");
    }

    #[test]
    fn the_outage_of_a_client_can_start_with_its_next_connection_attempt() {
        let connecting = |client: u64, node, at| {
            let event = ClientEvent::Connecting { node };
            HistoryRecord { at: ms(at), client: ClientId(client), event }
        };
        let records = [
            connecting(0, 1, 1_010),
            connecting(0, 2, 1_020),
            answered(0, 12, 1_040, 1_060),
            answered(1, 12, 900, 910),
        ];
        let client_nodes = [(ClientId(0), 1), (ClientId(1), 1)].into();
        let report = FaultReport {
            victims: vec![1],
            started_at: ms(10),
            effective_at: ms(12),
            from_first_attempt: true,
            ..FaultReport::default()
        };
        let measured = measure(&records, &client_nodes, 2, &report, ms(2_000));
        assert_eq!(measured.affected, [ms(40)], "the second one stayed where it was");
        assert_eq!(measured.detection_times, [ms(1_010)]);
        assert!(measured.missing.is_empty());
        let longest =
            FaultReport { measures_longest_operation: true, healed_at: ms(1_000), ..report };
        let measured = measure(&records, &client_nodes, 2, &longest, ms(2_000));
        assert_eq!(measured.affected, [ms(1_048), ms(898)]);
        assert_eq!(measured.missing, [ClientId(1)], "it has had no response since");
    }

    #[test]
    fn percentiles_are_taken_from_measured_values() {
        let values: Vec<Duration> = (1..=200).map(ms).collect();
        assert_eq!(percentile(&values, 50), Some(ms(100)));
        assert_eq!(percentile(&values, 99), Some(ms(198)));
        assert_eq!(percentile(&values, 100), Some(ms(200)));
        assert_eq!(percentile(&values[..1], 99), Some(ms(1)));
        assert_eq!(percentile(&[], 99), None);
    }
}

//! Commands that arrive after their lease has ended, when a later lease has the same key.

mod common;

use holdfast_machine::command::*;
use holdfast_machine::outcome::Outcome;
use holdfast_machine::state::{Lease, LeaseId};
use holdfast_proto::types::*;

use common::two_nodes::*;
use common::{key, lease_request, read_terms};

const FILE: u128 = 10;
const KEY: LeaseKey = Guid([7; 16]);

fn open_file(cluster: &TestCluster, node: u64, lease: Option<LeaseRequest>) -> Command {
    let terms = OpenTerms { lease, ..read_terms(cluster.session(node), client(node)) };
    Command::OpenFile { terms, file: key(FILE), location: in_dir("a"), directory: false }
}

fn open_with_lease(cluster: &mut TestCluster) -> OpenRef {
    let lease = lease_request(KEY, LeaseState::RWH);
    cluster.expect_grant(1, open_file(cluster, 1, Some(lease))).open
}

fn lease(cluster: &TestCluster) -> &Lease {
    cluster.state.lease(LeaseId { client_guid: client(1), key: KEY.into() }).unwrap().1
}

/// Gives the key to two leases in turn, and returns the instance of the first.
fn reuse_key(cluster: &mut TestCluster) -> LeaseInstance {
    let open = open_with_lease(cluster);
    let earlier = lease(cluster).instance;
    cluster.close(1, open);
    open_with_lease(cluster);
    earlier
}

#[test]
fn the_record_of_a_break_counts_only_for_its_own_lease() {
    for (version, is_confused) in [(8, true), (22, false)] {
        let mut cluster = TestCluster::in_version(version);
        let earlier = reuse_key(&mut cluster);
        cluster.expect_wait(2, open_file(&cluster, 2, None));
        let current = lease(&cluster).instance;
        for (instance, is_sent) in [(earlier, is_confused), (current, true)] {
            let record = Command::BreakSent {
                incarnation: cluster.incarnation_of(1),
                client_guid: client(1),
                key: KEY.into(),
                instance,
                epoch: 2,
            };
            assert_eq!(cluster.submit(1, record), Outcome::Done);
            assert_eq!(lease(&cluster).is_notification_sent(2), is_sent);
        }
    }
}

#[test]
fn a_withdrawal_concerns_only_its_own_lease() {
    let mut cluster = TestCluster::new();
    let earlier = reuse_key(&mut cluster);
    let current = lease(&cluster).instance;
    for (instance, remaining) in [(earlier, LeaseState::RWH), (current, LeaseState::NONE)] {
        let state = LeaseState::RWH;
        let withdrawal =
            Command::WithdrawLease { client_guid: client(1), key: KEY.into(), instance, state };
        assert_eq!(cluster.submit(1, withdrawal), Outcome::Done);
        assert_eq!(lease(&cluster).state, remaining);
    }
}

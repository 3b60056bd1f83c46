//! Named streams of a file that has several names.

mod common;

use holdfast_machine::command::*;
use holdfast_machine::outcome::OpenGrant;
use holdfast_proto::types::*;

use common::two_nodes::*;
use common::{key, lease_request, read_terms};

const FILE: u128 = 10;
const STREAM: u128 = 11;

fn shared_terms(cluster: &TestCluster) -> OpenTerms {
    OpenTerms {
        share_access: ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
        ..read_terms(cluster.session(1), client(1))
    }
}

/// Opens the stream by this name of its file, with a lease of its own.
fn open_stream(cluster: &mut TestCluster, name: u8) -> OpenGrant {
    let lease = lease_request(Guid([name; 16]), LeaseState::RH);
    let terms = OpenTerms { lease: Some(lease), ..shared_terms(cluster) };
    let location = FileLocation {
        parent: key(FILE),
        ancestors: [key(ROOT), key(DIR)].into(),
        path: format!("dir/{}/:s", char::from(name)),
    };
    cluster
        .expect_grant(1, Command::OpenFile { terms, file: key(STREAM), location, directory: false })
}

#[test]
fn a_deletion_breaks_only_the_streams_that_are_open_by_its_name() {
    for (version, expected) in [(8, [true, true]), (22, [true, false])] {
        let mut cluster = TestCluster::in_version(version);
        open_stream(&mut cluster, b'a');
        open_stream(&mut cluster, b'b');
        let terms = OpenTerms { access: AccessMask::DELETE, ..shared_terms(&cluster) };
        let open_file =
            Command::OpenFile { terms, file: key(FILE), location: in_dir("a"), directory: false };
        let open = cluster.expect_grant(1, open_file).open;
        cluster.submit(1, Command::SetDeletePending { open, pending: true, empty_at: None });
        cluster.close(1, open);
        let leases = cluster.state.file(key(STREAM)).unwrap().leases();
        assert_eq!(Vec::from_iter(leases.map(|(_, lease)| lease.breaking.is_some())), expected);
    }
}

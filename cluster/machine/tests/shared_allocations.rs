//! Opens share the allocations of equal values.

mod common;

use std::sync::Arc;

use common::two_nodes::*;
use common::{apply_as, key, through_snapshot};

#[test]
fn opens_share_their_owner_and_ancestors_also_after_a_snapshot() {
    let mut cluster = TestCluster::new();
    for (file, location) in [(10, in_dir("a")), (11, in_dir("b")), (DIR, dir())] {
        let open = cluster.open(1, file, location);
        cluster.index += 1;
        apply_as(&mut cluster.state, cluster.index, 1, open);
    }
    for state in [through_snapshot(&cluster.state), cluster.state] {
        let [a, b, directory] =
            [10, 11, DIR].map(|file| state.file(key(file)).unwrap().opens().next().unwrap());
        assert!(Arc::ptr_eq(&a.owner, &b.owner));
        assert!(Arc::ptr_eq(&a.location.ancestors, &b.location.ancestors));
        assert_eq!(directory.location, dir());
    }
}

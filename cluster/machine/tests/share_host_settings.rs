//! Modes and directory leases of a share are checked, and survive a snapshot.

mod common;

use common::replica::TestReplica;
use holdfast_machine::command::{
    ClusterCommand, Command, DirectoryLeases, SharePolicy, ShareSettings,
};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::version::{NEWEST, RELEASE_0_5};

fn share() -> ShareSettings {
    ShareSettings { name: "inbox".to_owned(), ..ShareSettings::default() }
}

#[test]
fn host_settings_are_stored() {
    for settings in [
        ShareSettings { file_mode: Some(0o660), ..share() },
        ShareSettings { directory_mode: Some(0o750), ..share() },
        ShareSettings { directory_leases: DirectoryLeases::Always, ..share() },
        ShareSettings { directory_leases: DirectoryLeases::Never, ..share() },
    ] {
        let put = Command::Cluster(ClusterCommand::PutShare {
            settings: settings.clone(),
            replace: false,
        });
        let import = Command::Cluster(ClusterCommand::ImportShare {
            settings: settings.clone(),
            entries: Vec::new(),
            audit: 0,
            replace: false,
        });
        for command in [put, import] {
            let mut replica = TestReplica::at_version(NEWEST);
            assert_eq!(replica.apply(command), Outcome::Done);
            assert_eq!(replica.state.share_by_name("inbox").unwrap().settings, settings);
        }
    }
}

#[test]
fn modes_with_special_bits_or_without_the_owner_are_refused() {
    let mut replica = TestReplica::at_version(NEWEST);
    for settings in [
        ShareSettings { file_mode: Some(0o4755), ..share() },
        ShareSettings { file_mode: Some(0o440), ..share() },
        ShareSettings { directory_mode: Some(0o2770), ..share() },
        ShareSettings { directory_mode: Some(0o660), ..share() },
    ] {
        let outcome =
            replica.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
        assert_eq!(outcome, Outcome::Refused(CommandRefusal::InvalidParameter));
    }
}

#[test]
fn settings_for_former_samba_servers_are_stored() {
    let strict = SharePolicy { strict_permissions: true, ..SharePolicy::default() };
    for policy in [
        SharePolicy { by_user_name: Some(false), ..strict.clone() },
        SharePolicy { home_domain: Some("EXAMPLE".to_owned()), ..strict.clone() },
        SharePolicy { unix_owners: true, ..strict.clone() },
        SharePolicy { delete_forbidden_names: true, ..strict.clone() },
        SharePolicy { keep_acls_after_chmod: true, ..strict },
    ] {
        let settings = ShareSettings { policy, ..share() };
        let put = Command::Cluster(ClusterCommand::PutShare {
            settings: settings.clone(),
            replace: false,
        });
        let mut replica = TestReplica::at_version(NEWEST);
        assert_eq!(replica.apply(put), Outcome::Done);
        assert_eq!(replica.state.share_by_name("inbox").unwrap().settings, settings);
    }
}

#[test]
fn a_home_limit_needs_home_directories_and_updated_nodes() {
    let put = |home_directories| {
        let policy =
            SharePolicy { home_directories, home_limit: Some(1 << 30), ..SharePolicy::default() };
        let settings = ShareSettings { policy, ..share() };
        Command::Cluster(ClusterCommand::PutShare { settings, replace: false })
    };
    assert!(!put(true).is_supported_in(RELEASE_0_5));
    let mut replica = TestReplica::at_version(NEWEST);
    assert_eq!(replica.apply(put(false)), Outcome::Refused(CommandRefusal::InvalidParameter));
    assert_eq!(replica.apply(put(true)), Outcome::Done);
    let stored = &replica.state.share_by_name("inbox").unwrap().settings;
    assert_eq!(stored.policy.home_limit, Some(1 << 30));
}

//! Draws commands of administrators, and those about floating addresses.

use std::net::{IpAddr, Ipv4Addr};

use holdfast_cluster::command::{
    ClusterCommand, CoherenceResult, Command, DfsLink, DirectoryLeases, DomainSettings, IntentId,
    KerberosKeys, Keytab, ShareSettings,
};
use holdfast_cluster::state::limits;
use holdfast_cluster::version;

use super::{CommandSource, NODES, VOLUMES};
use crate::random::RandomChoice;
use crate::{samples, since};

pub fn change_address(source: &mut CommandSource<'_>) -> Option<Command> {
    let usable = Ipv4Addr::new(192, 0, 2, source.random.u8(1..5));
    let unusable: [IpAddr; 4] = [
        Ipv4Addr::UNSPECIFIED.into(),
        Ipv4Addr::LOCALHOST.into(),
        Ipv4Addr::new(224, 0, 0, 1).into(),
        usable.to_ipv6_mapped().into(),
    ];
    let address = source.vary(usable.into(), 8, &unusable);
    let incarnation = source.own_incarnation();
    Some(Command::Cluster(match source.random.u8(..16) {
        0..3 => ClusterCommand::AddAddress { address, volume: None },
        3 => ClusterCommand::RemoveAddress { address },
        4 => ClusterCommand::MoveAddress { address, to: source.pick(&NODES) },
        5 => ClusterCommand::SpreadAddresses,
        6..9 => ClusterCommand::SetAddressEligibility { incarnation, eligible: source.percent(80) },
        9..11 => ClusterCommand::ConnectionsReset { incarnation, address },
        _ => ClusterCommand::ReleaseAddress { incarnation, address },
    }))
}

/// Most of these commands have one setting that needs a newer version than the first.
pub fn administer(source: &mut CommandSource<'_>) -> Option<Command> {
    let command = match source.random.u8(..20) {
        0 if source.may_use(since::SHARE_RENAMES) => {
            let [name, new_name] = [(); 2].map(|()| source.random.u8(2..4).to_string());
            return Some(ClusterCommand::RenameShare { name, new_name }.into());
        }
        1 if source.may_use(since::GUARDED_SHARES) => return guarded_change(source),
        0..6 => ClusterCommand::PutShare { settings: share_settings(source)?, replace: true },
        6 => ClusterCommand::ImportShare {
            settings: share_settings(source)?,
            entries: Vec::new(),
            audit: 0,
            replace: true,
        },
        7 => ClusterCommand::RemoveShare { name: source.random.u8(2..4).to_string() },
        8..10 => {
            let mut settings = samples::user("other");
            settings.sid = source.percent(50).then(|| samples::sid(5));
            settings.kerberos_keys = KerberosKeys(vec![1; source.pick(&[0, KerberosKeys::BYTES])]);
            ClusterCommand::PutUser { settings, replace: true }
        }
        10..12 => ClusterCommand::SetDomain {
            settings: Some(DomainSettings {
                realm: "EXAMPLE.ORG".to_owned(),
                keytab: Keytab(vec![1]),
                password_days: source.vary(0, 30, &[30]),
                key_generation: source.vary(0, 30, &[1]),
                ..DomainSettings::default()
            }),
        },
        _ => return Some(change_cluster(source)),
    };
    if source.percent(80) {
        return Some(command.into());
    }
    let parts = source.random.u32(1..3);
    Some(Command::Cluster(ClusterCommand::ChangeSettings {
        transaction: 1,
        part: 0,
        parts,
        commands: vec![command],
        next_rid: source.view.next_rid(),
    }))
}

/// A change of the console, whose author may have read other settings than the share has now.
fn guarded_change(source: &mut CommandSource<'_>) -> Option<Command> {
    let changed = share_settings(source)?;
    let current = source.view.share_by_name(&changed.name).map(|share| share.settings.clone());
    let settings = match current.filter(|_| source.percent(70)) {
        Some(current) => current,
        None => share_settings(source)?,
    };
    let command = Box::new(ClusterCommand::PutShare { settings: changed, replace: true });
    Some(ClusterCommand::IfShareUnchanged { settings, entries: Vec::new(), command }.into())
}

fn change_cluster(source: &mut CommandSource<'_>) -> Command {
    match source.random.u8(..10) {
        0 => samples::bootstrap(
            "x".repeat(source.vary(1, 60, &[limits::TEXT_BYTES, limits::TEXT_BYTES + 1])),
            source.profile.timers,
        ),
        // A request that waits by an old rule is decided by the new one only when its file changes next.
        1..3 if source.view.waits().next().is_none() => {
            let active = version::ALL.partition_point(|version| *version < source.view.version());
            let index = (active + source.random.usize(..3)).saturating_sub(1);
            Command::Cluster(ClusterCommand::ActivateVersion {
                version: version::ALL[index.min(version::ALL.len() - 1)],
            })
        }
        3 => Command::FailCreate { intent: IntentId(0), untouched: source.percent(50) },
        _ => {
            let passed = source.percent(60);
            let has_other_storage =
                !passed && source.percent(40) && source.may_use(since::OTHER_STORAGE);
            let result =
                CoherenceResult { partner: source.pick(&NODES), passed, has_other_storage };
            Command::Cluster(ClusterCommand::RecordCoherence {
                volume: source.pick(&VOLUMES),
                result: source.pick(&[None, Some(result)]),
            })
        }
    }
}

fn share_settings(source: &mut CommandSource<'_>) -> Option<ShareSettings> {
    let old = &source.any_of(source.view.shares())?.settings;
    let mut settings = ShareSettings {
        continuously_available: old.continuously_available,
        timed: old.timed,
        ..samples::share(&old.name, old.volume)
    };
    let policy = &mut settings.policy;
    match source.random.u8(..14) {
        0 => settings.accept_unsigned = true,
        1 => settings.follow_links = true,
        2 => settings.hide_unreadable = true,
        3 => settings.record_durable_first = true,
        4 => settings.file_mode = Some(0o660),
        5 => settings.directory_mode = Some(0o770),
        6 => settings.directory_leases = source.pick(&DirectoryLeases::ALL),
        7 => policy.recycle_days = Some(1),
        8 => policy.acl_xattr_rules = true,
        9 => policy.min_dialect = Some("3.1.1".to_owned()),
        10 => policy.scale_out = true,
        11 => policy.time_machine_limit = Some(1 << 30),
        12 => {
            policy.dfs_links =
                vec![DfsLink { name: "link".to_owned(), targets: vec![r"\\host\share".to_owned()] }]
        }
        _ => {}
    }
    Some(settings)
}

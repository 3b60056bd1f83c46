//! Creates the shares and users of a new cluster.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::SharePolicy;
use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings, UserSettings};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_proto::auth::ntlmv2::NtHash;
use tokio::time::sleep;

use super::histories::NESTED_ROOT;
use crate::clients::{OTHER_USER, PASSWORD, USER, ordinary_share_of, share_of};
use crate::plan::{ClientRole, SimFencingMode};
use crate::world::address::floating_ip;
use crate::world::{SimWorld, volume_owners};

/// Waits until the shares and users exist.
pub async fn set_up(world: &Arc<SimWorld>) {
    let plan = &world.plan;
    let policy = SharePolicy {
        recycle_days: (plan.histories && plan.options.recycle_bin).then_some(30),
        home_directories: plan.histories && plan.options.home_directories,
        ..SharePolicy::default()
    };
    let share = |volume, is_available| {
        Command::Cluster(ClusterCommand::PutShare {
            settings: ShareSettings {
                name: if is_available { share_of(volume) } else { ordinary_share_of(volume) },
                comment: String::new(),
                volume,
                path: match plan.has_nested_share() && !is_available {
                    true => NESTED_ROOT.to_owned(),
                    false => String::new(),
                },
                continuously_available: is_available,
                encrypt: false,
                read_only: false,
                ca_timeout_millis: world.plan.timers.persistent_millis,
                timed: world.plan.fencing == SimFencingMode::Time,
                accept_unsigned: false,
                follow_links: false,
                record_durable_first: false,
                hide_unreadable: false,
                policy: SharePolicy {
                    scale_out: plan.histories && plan.options.scale_out && is_available,
                    ..policy.clone()
                },
                ..ShareSettings::default()
            },
            replace: false,
        })
    };
    let user = |name: &str| {
        Command::Cluster(ClusterCommand::PutUser {
            settings: UserSettings {
                name: name.to_owned(),
                nt_hash: *NtHash::of_password(PASSWORD).expose(),
                disabled: false,
                ..UserSettings::default()
            },
            replace: false,
        })
    };
    let other_user =
        world.plan.options.roles.contains(&ClientRole::ForeignReclaimer).then(|| user(OTHER_USER));
    let needs_ordinary =
        plan.histories || plan.rules || plan.options.roles.contains(&ClientRole::Prober);
    let ordinary =
        world.plan.volumes().filter(|_| needs_ordinary).map(|volume| share(volume, false));
    let shares = world.plan.volumes().map(|volume| share(volume, true)).chain(ordinary);
    let home_users = (0..=plan.clients)
        .filter(|_| policy.home_directories)
        .map(|host| user(&super::histories::home_user(host.into())));
    let addresses = plan.volumes().filter(|_| plan.moving).map(|volume| {
        Command::Cluster(ClusterCommand::AddAddress {
            address: volume_owners::address_of(volume),
            volume: Some(volume),
        })
    });
    let movable = (1..=plan.nodes).filter(|_| plan.options.handovers).map(|number| {
        Command::Cluster(ClusterCommand::AddAddress { address: floating_ip(number), volume: None })
    });
    let addresses = addresses.chain(movable);
    for command in shares.chain([user(USER)]).chain(other_user).chain(home_users).chain(addresses) {
        loop {
            let raft_node = world.machines.iter().find_map(|machine| machine.raft_node());
            if let Some(raft_node) = raft_node {
                match raft_node.submit(command.clone()).await {
                    Ok(Outcome::Done | Outcome::Refused(CommandRefusal::Exists)) => break,
                    // An arbiter runs before the founders have activated their version.
                    Ok(Outcome::Refused(CommandRefusal::OldVersion)) => {}
                    Ok(other) => panic!("shares and user are refused: {other:?}"),
                    Err(_) => {}
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

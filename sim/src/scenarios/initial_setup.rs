//! Creates the shares and users of a new cluster.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{Command, ShareSettings, UserSettings};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::{Outcome, Refusal};
use holdfast_proto::auth::ntlmv2::NtHash;
use tokio::time::sleep;

use crate::clients::{PASSWORD, STRANGER, USER, ordinary_share_of, share_of};
use crate::plan::{Fencing, Role};
use crate::world::World;

/// Waits until the shares and users exist.
pub async fn set_up(world: &Arc<World>) {
    let share = |volume, is_available| Command::PutShare {
        settings: ShareSettings {
            name: if is_available { share_of(volume) } else { ordinary_share_of(volume) },
            comment: String::new(),
            volume,
            path: String::new(),
            continuously_available: is_available,
            encrypt: false,
            read_only: false,
            ca_timeout_millis: world.plan.timers.persistent_millis,
            timed: world.plan.fencing == Fencing::Time,
            accept_unsigned: false,
            follow_links: false,
            record_durable_first: false,
            hide_unreadable: false,
            ..ShareSettings::default()
        },
        replace: false,
    };
    let user = |name: &str| Command::PutUser {
        settings: UserSettings {
            name: name.to_owned(),
            nt_hash: *NtHash::of_password(PASSWORD).expose(),
            disabled: false,
            ..UserSettings::default()
        },
        replace: false,
    };
    let stranger = world.plan.extras.further.contains(&Role::Steals).then(|| user(STRANGER));
    let needs_ordinary = world.plan.histories || world.plan.extras.further.contains(&Role::Probes);
    let ordinary =
        world.plan.volumes().filter(|_| needs_ordinary).map(|volume| share(volume, false));
    let shares = world.plan.volumes().map(|volume| share(volume, true)).chain(ordinary);
    for command in shares.chain([user(USER)]).chain(stranger) {
        loop {
            let member = world.machines.iter().find_map(|machine| machine.member());
            if let Some(member) = member {
                match member.submit(command.clone()).await {
                    Ok(Outcome::Done | Outcome::Refused(Refusal::Exists)) => break,
                    Ok(other) => panic!("shares and user are refused: {other:?}"),
                    Err(_) => {}
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

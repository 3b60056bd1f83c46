//! Settings of the whole cluster, which administrators and the leader make, and how dialogues show them.

use std::fmt::Write;

use holdfast_machine::command::{ClusterCommand, ClusterTimers, Command, UserSettings};
use holdfast_machine::state::ClusterState;
use holdfast_proto::types::{Sid, VolumeId};

use crate::words::{self, CommandLine};

/// The cluster's first entry.
pub fn bootstrap(name: &str) -> Command {
    Command::Cluster(ClusterCommand::BootstrapCluster {
        cluster_id: words::guid("cluster"),
        server_guid: words::guid("server"),
        name: name.to_owned(),
        timers: ClusterTimers::default(),
    })
}

/// None: the line is no command about settings.
pub fn command(words: &CommandLine) -> Option<Command> {
    let name = || words.bare[0].to_owned();
    Some(match words.name {
        "found" => bootstrap(words.bare.first().copied().unwrap_or("holdfast")),
        "version" => Command::Cluster(ClusterCommand::ActivateVersion {
            version: words.bare[0].parse().unwrap(),
        }),
        "user" => {
            let settings = UserSettings {
                name: name(),
                nt_hash: [7; 16],
                disabled: words.has("disabled"),
                sid: words.number("sid").map(sid),
                groups: words.number("group").map(sid).into_iter().collect(),
                ..UserSettings::default()
            };
            Command::Cluster(ClusterCommand::PutUser { settings, replace: words.has("changed") })
        }
        "unuser" => Command::Cluster(ClusterCommand::RemoveUser { name: name() }),
        "unshare" => Command::Cluster(ClusterCommand::RemoveShare { name: name() }),
        "encryption" => Command::Cluster(ClusterCommand::SetEncryption {
            required: words.has("required"),
            accept_unencrypted: words.has("lenient"),
            marked_shares_only: false,
        }),
        "judge" => Command::Cluster(ClusterCommand::JudgeVolume {
            volume: VolumeId(words.numbered('v')),
            unfit: words.text("unfit").map(str::to_owned),
        }),
        _ => return None,
    })
}

fn sid(last: u64) -> Sid {
    Sid::new(5, &[21, 1, 2, 3, last as u32])
}

/// The present settings.
pub fn show(state: &ClusterState) -> String {
    let mut text = format!("version {}", state.version());
    let cluster = state.cluster().unwrap();
    text += if cluster.encrypt_data { ", encryption required" } else { "" };
    text += if state.rejects_unencrypted() { "\n" } else { ", others let in\n" };
    for user in state.users() {
        let settings = &user.settings;
        write!(text, "{} {}", settings.name, user.rid).unwrap();
        settings.sid.iter().for_each(|sid| write!(text, " {sid}").unwrap());
        settings.groups.iter().for_each(|group| write!(text, " in {group}").unwrap());
        text += if settings.disabled { " disabled\n" } else { "\n" };
    }
    for share in state.shares() {
        let settings = &share.settings;
        let kind = if settings.continuously_available { "available" } else { "ordinary" };
        writeln!(text, "{} {} v{} {kind}", settings.name, share.id.0, settings.volume.0).unwrap();
    }
    for (node, record) in state.nodes() {
        for trouble in &record.volume_troubles {
            writeln!(text, "v{} is {:?} on n{}", trouble.volume.0, trouble.kind, node.0).unwrap();
        }
    }
    for unfit in state.unfit_volumes() {
        writeln!(text, "v{} is unfit: {}", unfit.volume.0, unfit.reason).unwrap();
    }
    text
}

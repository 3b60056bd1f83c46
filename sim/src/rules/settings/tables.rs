//! The small tables of the cluster: tokens of the console, schedules of snapshots, ids of volumes and Kerberos
//! authenticators.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::{ClusterCommand, ConsoleToken, SnapshotSchedule};
use holdfast_cluster::outcome::CommandRefusal::{
    Exists, InsufficientResources, InvalidParameter, NotFound,
};
use holdfast_cluster::state::{ClusterState, limits};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::types::{Guid, Privileges, VolumeId};

use super::{CommandRefusals, draw_name, is_valid_name, numbered_sid};
use crate::rules::{RuleResult, RuleRun, expect};

/// The time of all authenticators, in seconds since 1970.
const NOW: u64 = 1_700_000_000;

#[derive(Clone, Default)]
pub struct TableModel {
    tokens: Vec<ConsoleToken>,
    /// How many snapshots are kept, by volume and interval.
    schedules: BTreeMap<(VolumeId, u64), u32>,
    volume_guids: BTreeMap<VolumeId, Guid>,
    authenticators: BTreeSet<(u64, [u8; 16])>,
}

impl TableModel {
    pub fn compare(&self, state: &ClusterState) -> RuleResult {
        expect(
            "the tokens",
            state.cluster().map(|cluster| &cluster.console_tokens),
            Some(&self.tokens),
        )?;
        let catalog = state.snapshots();
        expect("the number of schedules", catalog.schedules.len(), self.schedules.len())?;
        for ((volume, interval), keep) in &self.schedules {
            expect(
                "a schedule",
                catalog.schedule(*volume, *interval).map(|schedule| schedule.keep),
                Some(*keep),
            )?;
        }
        let mut guids = self.volume_guids.iter();
        guids.try_for_each(|(volume, guid)| {
            expect("the id of a volume", state.volume_guid(*volume), Some(*guid))
        })
    }

    pub fn apply(&mut self, command: &ClusterCommand, refusals: &mut CommandRefusals) {
        match command {
            ClusterCommand::AddConsoleToken { token } => {
                refusals.add_if(!is_valid_name(&token.name), InvalidParameter);
                refusals.add_if(self.tokens.iter().any(|other| other.name == token.name), Exists);
                self.tokens.push(token.clone());
                refusals.add_if(self.tokens.len() > limits::CONSOLE_TOKENS, InsufficientResources);
            }
            ClusterCommand::RemoveConsoleToken { name } => refusals.add_if(
                self.tokens.extract_if(.., |token| token.name == *name).count() == 0,
                NotFound,
            ),
            ClusterCommand::SetSnapshotSchedule { schedule } => {
                let key = (schedule.volume, schedule.interval_seconds);
                refusals.add_if(schedule.interval_seconds == 0, InvalidParameter);
                match schedule.keep {
                    0 => refusals.add_if(self.schedules.remove(&key).is_none(), NotFound),
                    keep => drop(self.schedules.insert(key, keep)),
                }
                let is_full = self.schedules.len() > limits::SNAPSHOT_SCHEDULES
                    || self.schedules.values().sum::<u32>() as usize > limits::SCHEDULED_SNAPSHOTS;
                refusals.add_if(is_full, InsufficientResources);
            }
            ClusterCommand::RecordVolumeGuid { volume, guid, replace } => {
                let before = self.volume_guids.insert(*volume, *guid);
                refusals.add_if(before.is_some_and(|before| before != *guid && !replace), Exists);
                refusals
                    .add_if(self.volume_guids.len() > limits::VOLUME_GUIDS, InsufficientResources);
            }
            ClusterCommand::RecordAuthenticator { time, digest, .. } => {
                refusals.add_if(!self.authenticators.insert((*time, *digest)), Exists)
            }
            _ => {}
        }
    }
}

fn add_token(name: String) -> ClusterCommand {
    ClusterCommand::AddConsoleToken {
        token: ConsoleToken { name, digest: [1; 16], read_only: true, administers: false },
    }
}

fn set_schedule(volume: VolumeId, interval_seconds: u64, keep: u32) -> ClusterCommand {
    ClusterCommand::SetSnapshotSchedule {
        schedule: SnapshotSchedule { volume, interval_seconds, keep },
    }
}

pub fn draw_command(run: &mut RuleRun) -> ClusterCommand {
    let volume = VolumeId(run.random.u64(8..10));
    match run.random.u8(..11) {
        0..2 => add_token(draw_name(run, "t")),
        2 => ClusterCommand::RemoveConsoleToken { name: draw_name(run, "t") },
        3..7 => {
            let keep =
                run.pick(&[0, 1, 1, limits::SCHEDULED_SNAPSHOTS / 2, limits::SCHEDULED_SNAPSHOTS]);
            set_schedule(volume, run.pick(&[0, 60, 60, 60, 3_600, 3_600]), keep as u32)
        }
        7..9 => ClusterCommand::RecordVolumeGuid {
            volume,
            guid: Guid([run.random.u8(1..3); 16]),
            replace: run.percent(30),
        },
        _ => ClusterCommand::RecordAuthenticator {
            time: NOW + run.random.u64(..2),
            digest: [run.random.u8(..2); 16],
            now: NOW,
        },
    }
}

/// Commands that add one row more to a table than it can have.
pub fn draw_filling(run: &mut RuleRun) -> Vec<ClusterCommand> {
    let volume = |number: usize| VolumeId(100 + number as u64);
    match run.random.u8(..5) {
        0 => (0..=limits::CONSOLE_TOKENS).map(|number| add_token(number.to_string())).collect(),
        1 => (0..=limits::SNAPSHOT_SCHEDULES)
            .map(|number| set_schedule(volume(number), 60, 1))
            .collect(),
        2 => {
            let record = |number| ClusterCommand::RecordVolumeGuid {
                volume: volume(number),
                guid: Guid([1; 16]),
                replace: false,
            };
            (0..=limits::VOLUME_GUIDS).map(record).collect()
        }
        3 => {
            let judge = |number| ClusterCommand::JudgeVolume {
                volume: volume(number),
                unfit: Some("slow".to_owned()),
            };
            (0..=limits::UNFIT_VOLUMES).map(judge).collect()
        }
        _ => {
            let grant = |number| ClusterCommand::ChangePrivileges {
                sid: numbered_sid(number),
                granted: Privileges::BACKUP,
                revoked: Privileges::NONE,
            };
            (0..=limits::PRIVILEGED_ACCOUNTS).map(grant).collect()
        }
    }
}

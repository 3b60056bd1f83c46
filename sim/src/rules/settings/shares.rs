//! Shares, who may use them, and the volumes that they need (`docs/shares.md`, `docs/access.md`, `docs/dfs.md`).

use std::collections::BTreeMap;

use holdfast_cluster::command::{
    ClusterCommand, DfsLink, DirectoryLeases, ShareEntry, SharePolicy, ShareSettings,
};
use holdfast_cluster::outcome::CommandRefusal::{
    Exists, InsufficientResources, InvalidParameter, NotFound, OtherFencing, UnfitVolume,
};
use holdfast_cluster::state::{ClusterState, ShareRecord, limits};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::types::{AccessMask, ShareId, Sid, VolumeId};

use super::{
    CommandRefusals, draw_name, draw_sid, draw_text, is_valid_name, is_valid_sid, name_key,
    numbered_sid,
};
use crate::rules::{RuleResult, RuleRun, expect};

/// No node has these volumes, so that no client is disturbed.
const VOLUMES: [VolumeId; 2] = [VolumeId(8), VolumeId(9)];

#[derive(Clone)]
pub struct ShareModel {
    shares: BTreeMap<String, ShareRecord>,
    /// Why volumes cannot be continuously available.
    unfit_volumes: BTreeMap<VolumeId, String>,
    cluster_audit: u32,
}

/// A share whose id the model does not predict.
fn without_id(share: &ShareRecord) -> ShareRecord {
    ShareRecord { id: ShareId(0), ..share.clone() }
}

impl ShareModel {
    pub fn of(state: &ClusterState) -> ShareModel {
        let shares =
            state.shares().map(|share| (name_key(&share.settings.name), without_id(share)));
        ShareModel { shares: shares.collect(), unfit_volumes: BTreeMap::new(), cluster_audit: 0 }
    }

    pub fn compare(&self, state: &ClusterState) -> RuleResult {
        expect("the number of shares", state.shares().count(), self.shares.len())?;
        for (name, share) in &self.shares {
            let by_name = state.share_by_name(name);
            expect("a share", by_name.map(without_id).as_ref(), Some(share))?;
            expect(
                "the share of its id",
                by_name.and_then(|share| state.share(share.id)),
                by_name,
            )?;
            let settings = &share.settings;
            let is_available = settings.continuously_available
                && !self.unfit_volumes.contains_key(&settings.volume);
            expect(
                "continuous availability",
                state.is_continuously_available(settings),
                is_available,
            )?;
        }
        for volume in VOLUMES {
            let is_timed = self
                .shares
                .values()
                .any(|share| share.settings.volume == volume && share.settings.timed);
            let observed = [state.is_timed(volume), state.timed_volumes().contains(&volume)];
            expect("timed fencing", observed, [is_timed; 2])?;
        }
        let unfit = state.unfit_volumes().iter().map(|unfit| (unfit.volume, unfit.reason.clone()));
        expect("the unfit volumes", &unfit.collect::<BTreeMap<_, _>>(), &self.unfit_volumes)?;
        expect(
            "the audit of the cluster",
            state.cluster().map(|cluster| cluster.audit),
            Some(self.cluster_audit),
        )
    }

    pub fn apply(&mut self, command: &ClusterCommand, refusals: &mut CommandRefusals) {
        match command {
            ClusterCommand::PutShare { settings, replace } => {
                self.put_share(settings, *replace, refusals);
            }
            ClusterCommand::ImportShare { settings, entries, audit, replace } => {
                let share = self.put_share(settings, *replace, refusals);
                share.audit = *audit;
                set_entries(share, entries.clone(), refusals);
            }
            ClusterCommand::RemoveShare { name } => {
                refusals.add_if(self.shares.remove(&name_key(name)).is_none(), NotFound)
            }
            ClusterCommand::RenameShare { name, new_name } => {
                let Some(mut share) = self.shares.remove(&name_key(name)) else {
                    return refusals.0.push(NotFound);
                };
                refusals.add_if(
                    new_name.is_empty() || new_name.len() > limits::TEXT_BYTES,
                    InvalidParameter,
                );
                share.settings.name.clone_from(new_name);
                refusals.add_if(self.shares.insert(name_key(new_name), share).is_some(), Exists);
            }
            ClusterCommand::ChangeShareAccess { share, entries, removed, allow_everyone } => {
                refusals.add_if(
                    entries.iter().any(|entry| !is_valid_sid(&entry.sid)),
                    InvalidParameter,
                );
                let Some(share) = self.shares.get_mut(&name_key(share)) else {
                    return refusals.0.push(NotFound);
                };
                if *allow_everyone {
                    share.access.clear();
                }
                change_entries(share, entries, removed, refusals);
            }
            ClusterCommand::SetAudit { share: None, kinds } => self.cluster_audit = *kinds,
            ClusterCommand::SetAudit { share: Some(name), kinds } => {
                match self.shares.get_mut(&name_key(name)) {
                    Some(share) => share.audit = *kinds,
                    None => refusals.0.push(NotFound),
                }
            }
            ClusterCommand::JudgeVolume { volume, unfit: None } => {
                drop(self.unfit_volumes.remove(volume))
            }
            ClusterCommand::JudgeVolume { volume, unfit: Some(reason) } => {
                self.unfit_volumes.insert(*volume, reason.clone());
                refusals.add_if(reason.len() > limits::TEXT_BYTES, InvalidParameter);
                refusals.add_if(
                    self.unfit_volumes.len() > limits::UNFIT_VOLUMES,
                    InsufficientResources,
                );
            }
            _ => {}
        }
    }

    fn put_share(
        &mut self,
        settings: &ShareSettings,
        replace: bool,
        refusals: &mut CommandRefusals,
    ) -> &mut ShareRecord {
        let key = name_key(&settings.name);
        let before = self.shares.remove(&key);
        refusals.add_if(!are_valid(settings), InvalidParameter);
        refusals.add_if(before.is_some() && !replace, Exists);
        // A share may keep its setting on a volume that has become unfit.
        let was_available = before.as_ref().is_some_and(|share| {
            share.settings.continuously_available && share.settings.volume == settings.volume
        });
        let is_unfit = self.unfit_volumes.contains_key(&settings.volume);
        refusals.add_if(settings.continuously_available && is_unfit && !was_available, UnfitVolume);
        let differs = |other: &ShareRecord| {
            other.settings.volume == settings.volume && other.settings.timed != settings.timed
        };
        refusals.add_if(self.shares.values().any(differs), OtherFencing);
        let (access, audit) = before.map(|share| (share.access, share.audit)).unwrap_or_default();
        let share = ShareRecord { id: ShareId(0), settings: settings.clone(), access, audit };
        self.shares.entry(key).or_insert(share)
    }
}

/// Denials come first.
fn set_entries(share: &mut ShareRecord, entries: Vec<ShareEntry>, refusals: &mut CommandRefusals) {
    let is_valid = entries.len() <= limits::SHARE_ENTRIES
        && entries.iter().all(|entry| is_valid_sid(&entry.sid));
    refusals.add_if(!is_valid, InvalidParameter);
    let (denials, grants): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| entry.denied);
    share.access = [denials, grants].concat();
}

fn change_entries(
    share: &mut ShareRecord,
    added: &[ShareEntry],
    removed: &[Sid],
    refusals: &mut CommandRefusals,
) {
    let mut entries = share.access.clone();
    // A share without entries is open to all, and a first denial must leave it so for the others.
    if entries.is_empty() && !added.is_empty() && added.iter().all(|entry| entry.denied) {
        entries.push(ShareEntry {
            sid: Sid::everyone(),
            access: AccessMask::FILE_ALL,
            denied: false,
        });
    }
    entries.retain(|entry| {
        !removed.contains(&entry.sid) && added.iter().all(|new| new.sid != entry.sid)
    });
    entries.extend_from_slice(added);
    // Removing the last entry would open the share to all.
    refusals.add_if(entries.is_empty() && !share.access.is_empty(), InvalidParameter);
    set_entries(share, entries, refusals);
}

/// Values that a setting can get, and whether they are valid.
const MODES: [(u32, bool); 5] =
    [(0o700, true), (0o775, true), (0o500, false), (0o2770, false), (0o077, false)];
const SIZE_LIMITS: [(u64, bool); 4] =
    [(1 << 20, true), (1 << 62, true), ((1 << 20) - 1, false), ((1 << 62) + 1, false)];
const RECYCLE_DAYS: [(u32, bool); 4] = [(1, true), (36_500, true), (0, false), (36_501, false)];
const DIALECTS: [(&str, bool); 3] = [("2.1", true), ("3.1.1", true), ("4", false)];
const PATTERNS: [(&str, bool); 4] = [("*.tmp", true), ("?", true), ("", false), ("a/b", false)];
const LINK_NAMES: [(&str, bool); 6] =
    [("a", true), ("A/b", true), ("c/d", true), ("c/e", true), ("a/..", false), ("a*", false)];
const LINK_TARGETS: [(&str, bool); 5] =
    [(r"\\s\t", true), (r"\\s\t\u", true), (r"\\s", false), (r"s\t", false), ("\\\\s\\\t", false)];
const LINK_TARGETS_MAX: usize = 8;

fn is_listed_as_valid<T: PartialEq>(values: &[(T, bool)], value: T) -> bool {
    values.contains(&(value, true))
}

fn are_valid(settings: &ShareSettings) -> bool {
    let policy = &settings.policy;
    let patterns = [&policy.recycle_exclude, &policy.hidden_names, &policy.forbidden_names];
    let list_lengths = [policy.allowed_networks.len(), policy.denied_networks.len()];
    let mut modes = [settings.file_mode, settings.directory_mode].into_iter().flatten();
    let mut size_limits = [policy.size_limit, policy.time_machine_limit].into_iter().flatten();
    is_valid_name(&settings.name)
        && settings.comment.len().max(settings.path.len()) <= limits::TEXT_BYTES
        && modes.all(|mode| is_listed_as_valid(&MODES, mode))
        && size_limits.all(|bytes| is_listed_as_valid(&SIZE_LIMITS, bytes))
        && policy.recycle_days.is_none_or(|days| is_listed_as_valid(&RECYCLE_DAYS, days))
        && policy.min_dialect.as_deref().is_none_or(|name| is_listed_as_valid(&DIALECTS, name))
        && (policy.strict_permissions || !policy.acl_xattr_rules)
        && patterns
            .map(Vec::len)
            .iter()
            .chain(&list_lengths)
            .all(|length| *length <= limits::POLICY_ENTRIES)
        && patterns.into_iter().flatten().all(|pattern| is_listed_as_valid(&PATTERNS, pattern))
        && are_valid_links(&policy.dfs_links)
}

/// No link may lie at or beneath another one.
fn are_valid_links(links: &[DfsLink]) -> bool {
    let directory = |link: &DfsLink| name_key(&link.name) + "/";
    links.iter().all(|link| {
        is_listed_as_valid(&LINK_NAMES, &link.name)
            && (1..=LINK_TARGETS_MAX).contains(&link.targets.len())
            && link.targets.iter().all(|target| is_listed_as_valid(&LINK_TARGETS, target))
            && links.iter().filter(|other| directory(link).starts_with(&directory(other))).count()
                == 1
    })
}

/// Changes one setting of a share, so that this alone decides whether it is valid.
fn change_one_setting(run: &mut RuleRun, settings: &mut ShareSettings) {
    let policy = &mut settings.policy;
    let list_length = run.pick(&[1, 1, limits::POLICY_ENTRIES, limits::POLICY_ENTRIES + 1]);
    let patterns = vec![run.pick(&PATTERNS).0.to_owned(); list_length];
    let networks = vec!["192.0.2.0/24".parse().expect("a valid network"); list_length];
    match run.random.u8(..20) {
        0 => settings.comment = draw_text(run),
        1 => settings.path = draw_text(run),
        2 => settings.file_mode = Some(run.pick(&MODES).0),
        3 => settings.directory_mode = Some(run.pick(&MODES).0),
        4 => settings.directory_leases = run.pick(&DirectoryLeases::ALL),
        5 => policy.size_limit = Some(run.pick(&SIZE_LIMITS).0),
        6 => policy.time_machine_limit = Some(run.pick(&SIZE_LIMITS).0),
        7 => policy.recycle_days = Some(run.pick(&RECYCLE_DAYS).0),
        8 => policy.min_dialect = Some(run.pick(&DIALECTS).0.to_owned()),
        9 => {
            policy.strict_permissions = run.percent(50);
            policy.acl_xattr_rules = run.percent(50);
        }
        10 => policy.recycle_exclude = patterns,
        11 => policy.hidden_names = patterns,
        12 => policy.forbidden_names = patterns,
        13 => policy.allowed_networks = networks,
        14 => policy.denied_networks = networks,
        _ => policy.dfs_links = (0..run.random.usize(1..3)).map(|_| draw_link(run)).collect(),
    }
}

fn draw_link(run: &mut RuleRun) -> DfsLink {
    let target = run.vary(LINK_TARGETS[0], 30, &LINK_TARGETS).0;
    let count = run.vary(1, 20, &[0, LINK_TARGETS_MAX, LINK_TARGETS_MAX + 1]);
    DfsLink { name: run.pick(&LINK_NAMES).0.to_owned(), targets: vec![target.to_owned(); count] }
}

fn draw_settings(run: &mut RuleRun) -> ShareSettings {
    let volume = run.pick(&VOLUMES);
    let mut settings = ShareSettings {
        name: draw_name(run, "s"),
        volume,
        continuously_available: run.percent(40),
        timed: (volume == VOLUMES[0]) != run.percent(12),
        policy: SharePolicy { home_directories: run.percent(20), ..SharePolicy::default() },
        ..ShareSettings::default()
    };
    if run.percent(80) {
        change_one_setting(run, &mut settings);
    }
    settings
}

fn draw_entries(run: &mut RuleRun) -> Vec<ShareEntry> {
    let few = run.random.usize(..3);
    let count = run.vary(few, 10, &[limits::SHARE_ENTRIES, limits::SHARE_ENTRIES + 1]);
    let entry = |number| ShareEntry {
        sid: if number == 0 { draw_sid(run) } else { numbered_sid(number + 2) },
        access: AccessMask::FILE_GENERIC_READ,
        denied: run.percent(40),
    };
    (0..count).map(entry).collect()
}

pub fn draw_command(run: &mut RuleRun) -> ClusterCommand {
    let replace = run.percent(85);
    match run.random.u8(..20) {
        0..9 => ClusterCommand::PutShare { settings: draw_settings(run), replace },
        9..11 => ClusterCommand::ImportShare {
            settings: draw_settings(run),
            entries: draw_entries(run),
            audit: run.random.u32(..4),
            replace,
        },
        11 => ClusterCommand::RemoveShare { name: draw_name(run, "s") },
        16 => {
            ClusterCommand::RenameShare { name: draw_name(run, "s"), new_name: draw_name(run, "s") }
        }
        12..16 => ClusterCommand::ChangeShareAccess {
            share: draw_name(run, "s"),
            entries: draw_entries(run),
            removed: (0..5).filter(|_| run.percent(40)).map(numbered_sid).collect(),
            allow_everyone: run.percent(25),
        },
        17 => ClusterCommand::SetAudit {
            share: run.percent(60).then(|| draw_name(run, "s")),
            kinds: run.random.u32(..4),
        },
        _ => ClusterCommand::JudgeVolume {
            volume: run.pick(&VOLUMES),
            unfit: run.percent(60).then(|| draw_text(run)),
        },
    }
}

//! The first version whose programs can read a command. Covers the commands that are drawn.

use holdfast_cluster::command::{
    ClusterCommand, Command, DirectoryLeases, SharePolicy, ShareSettings, SnapshotStep,
};
use holdfast_cluster::version::{FIRST, RELEASE_0_5};

use crate::since;

/// The newest version of those whose feature is used.
fn newest_used<const N: usize>(features: [(bool, u32); N]) -> u32 {
    features
        .into_iter()
        .filter(|(is_used, _)| *is_used)
        .map(|(_, version)| version)
        .fold(FIRST, u32::max)
}

/// True if the program of an older release would not have proposed the command, so that no log of `version` contains it.
pub fn is_withheld(command: &Command, version: u32) -> bool {
    (version + 1..=RELEASE_0_5).contains(&required_by(command))
}

pub fn required_by(command: &Command) -> u32 {
    use Command::*;
    match command {
        OpenFile { terms, .. } | BeginCreate { terms, .. } => newest_used([
            (terms.has_hard_links, since::DELEGATION),
            (terms.is_apple_client, since::APPLE_OPENS),
            (matches!(command, BeginCreate { staged: Some(_), .. }), since::STAGED_CREATES),
            (terms.looked_up_at.is_some(), since::LOOKUP_VALIDATION),
        ]),
        BeginRename { hidden_location, link, moves_own_opens, looked_up_at, .. } => newest_used([
            (hidden_location.is_some() || *link, since::SINGLE_NAMES),
            (*moves_own_opens, since::MOVED_OPENS),
            (looked_up_at.is_some(), since::LOOKUP_VALIDATION),
        ]),
        Cluster(command) => required_by_cluster_command(command),
        LogOn { domain_sid: Some(_), .. } => since::DOMAINS,
        BreakSent { instance, .. } | WithdrawLease { instance, .. } if instance.0 != 0 => {
            since::LEASE_INSTANCES
        }
        CloseOpen { empty_at: Some(_), .. } | SetDeletePending { empty_at: Some(_), .. } => {
            since::EMPTINESS_VALIDATION
        }
        FailCreate { untouched: true, .. } => since::STEP_CONFLICTS,
        CloseDisconnected { .. } => since::ADMINISTRATIVE_CLOSES,
        ReservePath { .. } => since::GUARDS,
        Delegate { .. } | RecordFiles { .. } | WatchTree { .. } => since::DELEGATION,
        DelegateShared { .. } => since::SHARED_DELEGATION,
        DelegateTree { .. }
        | DelegateDirectories { .. }
        | ReturnDelegations { .. }
        | PromiseDeletions { .. } => since::WIDE_DELEGATION,
        NarrowDelegation { .. } => since::PROMPT_RECALLS,
        AdoptCreateGuid { .. } => since::QUIET_FAILOVER,
        BreakDirectoryLeases { .. } => since::HOST_ACCESS,
        EndLostSessions { .. } | BeginTakeover { .. } | EndTakeover { .. } => since::TAKEOVERS,
        RecordSyncs { .. } => since::SYNCS_AFTER_A_PROCESS,
        BeginRestore { .. } => since::RESTORES,
        BreakHandles { .. } => since::SECURITY_BREAKS,
        _ => FIRST,
    }
}

fn required_by_cluster_command(command: &ClusterCommand) -> u32 {
    use ClusterCommand::*;
    match command {
        PutUser { settings, .. } => newest_used([
            (settings.sid.is_some(), since::USER_SIDS),
            (!settings.kerberos_keys.0.is_empty(), since::DOMAINS),
        ]),
        SetDomain { settings: Some(domain) }
            if domain.password_days > 0 || domain.key_generation > 0 =>
        {
            since::WINDOWS_SERVICES
        }
        SetDomain { .. } => since::DOMAINS,
        ChangeSnapshot {
            step: SnapshotStep::Annotate { .. } | SnapshotStep::RecordOmissions { .. },
            ..
        } => since::SNAPSHOT_NOTES,
        ChangeSnapshot { .. } | SetSnapshotSchedule { .. } => since::WINDOWS_SERVICES,
        IfShareUnchanged { .. } => since::GUARDED_SHARES,
        CountDay { .. } => since::COUNTED_DAYS,
        RenameShare { .. } => since::SHARE_RENAMES,
        SetEncryption { marked_shares_only: true, .. } => since::ENCRYPTION_BY_DEFAULT,
        UpdateMachineAccount { .. } => since::WINDOWS_SERVICES,
        PutShare { settings, .. } => required_by_share(settings),
        ImportShare { settings, .. } => required_by_share(settings).max(since::DOMAINS),
        ChangeSettings { commands, .. } => {
            commands.iter().map(required_by_cluster_command).fold(since::SHARE_POLICIES, u32::max)
        }
        RecordCoherence { result: Some(result), .. } if result.has_other_storage => {
            since::OTHER_STORAGE
        }
        ReportVolumes { .. } | RecordCoherence { .. } => since::STORAGE_HEALTH,
        _ => FIRST,
    }
}

fn required_by_share(share: &ShareSettings) -> u32 {
    let policy = &share.policy;
    newest_used([
        (share.accept_unsigned || share.follow_links, since::SINGLE_NAMES),
        (share.hide_unreadable || share.record_durable_first, since::DOMAINS),
        (share.file_mode.or(share.directory_mode).is_some(), since::HOST_ACCESS),
        (share.directory_leases != DirectoryLeases::default(), since::HOST_ACCESS),
        (*policy != SharePolicy::default(), since::SHARE_POLICIES),
        (policy.acl_xattr_rules || policy.min_dialect.is_some(), since::SAMBA_POLICIES),
        (policy.scale_out || policy.time_machine_limit.is_some(), since::WINDOWS_SERVICES),
        (!policy.dfs_links.is_empty(), since::WINDOWS_SERVICES),
    ])
}

//! Draws commands about existing opens and their leases.

use holdfast_cluster::command::{
    ChangedOpen, Command, DirectoryVersion, LeaseInstance, LeaseName, LockRange, LockSequence,
    OpenRef,
};
use holdfast_cluster::state::{LeaseId, Open, level_of_state, limits};
use holdfast_proto::types::{AccessMask, CompletionFilter, FileKey, LeaseState};

use super::CommandSource;
use crate::log::submitter_of;
use crate::random::RandomChoice;
use crate::{since, tree};

impl<'a> CommandSource<'a> {
    /// An open of this node with that access whose client has got it. With a defect, any open.
    fn open_with(&mut self, access: AccessMask) -> Option<(FileKey, &'a Open)> {
        let is_any = self.has_defect();
        let usable = self.view.opens().filter(|(file, open)| {
            let is_own = open.bound_to().is_some_and(|(node, _)| node == self.node);
            let has_name =
                self.view.staged_intent(*file).is_none() || self.tree.link_count(*file) > 0;
            has_name && (is_any || is_own && open.access.contains(access))
        });
        self.random.any_of(usable)
    }

    fn reference_to(&mut self, open: &Open) -> OpenRef {
        OpenRef { open: open.id, generation: open.generation - u64::from(self.has_defect()) }
    }

    /// The version at which a directory is found empty.
    fn empty_at(&mut self, file: FileKey) -> Option<DirectoryVersion> {
        let is_counted =
            self.tree.is_directory(file) && self.view.version() >= since::EMPTINESS_VALIDATION;
        let current = self.view.directory_version(file).filter(|_| is_counted);
        current.or(self.has_defect().then(DirectoryVersion::default))
    }

    fn instance_of(&mut self, lease: LeaseId) -> Option<LeaseInstance> {
        let LeaseInstance(number) = self.view.lease(lease)?.1.instance;
        Some(LeaseInstance(number + u32::from(self.has_defect())))
    }
}

pub fn close(source: &mut CommandSource<'_>) -> Option<Command> {
    if source.percent(8) {
        let (_, open) = source.any_of(source.view.opens())?;
        return Some(Command::CloseDisconnected { open: source.reference_to(open) });
    }
    let (file, open) = source.open_with(AccessMask::NONE)?;
    let unchanged = source.percent(60);
    Some(Command::CloseOpen {
        open: source.reference_to(open),
        abandoned: source.percent(10),
        empty_at: source.empty_at(file).filter(|_| open.deletes_on_close()),
        unchanged,
        changed: if unchanged { CompletionFilter::NONE } else { CompletionFilter::SIZE },
    })
}

pub fn rename(source: &mut CommandSource<'_>) -> Option<Command> {
    let (file, open) = source.open_with(AccessMask::DELETE)?;
    let is_directory = source.tree.is_directory(file);
    let to = source.location(file.volume, is_directory);
    let replace = source.tree.file_at(&to);
    if open.location.is_stream() || is_directory && replace.is_some() {
        return None;
    }
    let link = !is_directory
        && source.percent(source.profile.link_percent)
        && source.may_use(since::SINGLE_NAMES);
    let may_hide = replace.is_some() && source.percent(85) && source.may_use(since::SINGLE_NAMES);
    Some(Command::BeginRename {
        open: source.reference_to(open),
        to,
        replace,
        replace_if_exists: source.percent(90),
        hidden_location: may_hide.then(|| tree::hidden_location(file.volume)),
        link,
        moves_own_opens: source.percent(50) && source.may_use(since::MOVED_OPENS),
        looked_up_at: source.name_version(),
    })
}

pub fn set_delete_pending(source: &mut CommandSource<'_>) -> Option<Command> {
    let (file, open) = source.open_with(AccessMask::DELETE)?;
    let open = source.reference_to(open);
    Some(Command::SetDeletePending {
        open,
        pending: source.percent(65),
        empty_at: source.empty_at(file),
    })
}

pub fn lock(source: &mut CommandSource<'_>) -> Option<Command> {
    let (file, open) = source
        .open_with(AccessMask::READ_DATA)
        .filter(|(file, _)| !source.tree.is_directory(*file))?;
    let held =
        source.any_of(source.view.file(file)?.locks().iter().filter(|lock| lock.open == open.id));
    let open = source.reference_to(open);
    let sequence = source.percent(25).then(|| LockSequence {
        index: source.size_up_to(1, 64) as u8,
        number: source.vary(0, 60, &[1, 15, 16]),
    });
    if let Some(held) = held.filter(|_| source.percent(50)) {
        let ranges = vec![held.range];
        return Some(match source.percent(70) {
            true => Command::Unlock { open, ranges, sequence: None },
            false => Command::WithdrawLock { open, ranges, sequence },
        });
    }
    let count = source.vary(1, 15, &[0, 2, 2, limits::LOCK_RANGES + 1]);
    let range = |_| LockRange {
        offset: source.random.u64(..3),
        length: source.random.u64(1..3),
        exclusive: source.percent(60),
    };
    let ranges = (0..count).map(range).collect();
    Some(Command::Lock { open, ranges, fail_immediately: source.percent(50), sequence })
}

pub fn other_request(source: &mut CommandSource<'_>) -> Option<Command> {
    let (file, record) = source.open_with(AccessMask::NONE)?;
    let is_directory = source.tree.is_directory(file);
    let open = source.reference_to(record);
    Some(match source.random.u8(..16) {
        0..3 if is_directory => Command::WatchTree { open },
        3 if is_directory => Command::BreakDirectoryLeases { dir: file },
        4..7 if is_directory => Command::RecordSearchPosition {
            open,
            pattern: "*".repeat(source.size_up_to(1, limits::SEARCH_BYTES)),
            last_name: "x".repeat(source.size_up_to(1, limits::SEARCH_BYTES)),
        },
        0..4 => Command::BreakForIo { open },
        4..7 => Command::MakeResilient {
            open,
            timeout_millis: source.pick(&[0, 1_500, 20_000, 20_000]),
        },
        7 => Command::BreakHandles { open },
        8 => Command::BreakListing { open },
        9 => Command::GrantBarrierPassed { open },
        10 => Command::RecordOpenUsed { open },
        11 => Command::SetPosition { open, position: source.random.u64(..), mode: 2 },
        12 => Command::ReportChanges {
            opens: vec![ChangedOpen { open, changed: CompletionFilter::SIZE }],
        },
        13 => Command::CloseOpens { session: source.session()?.0, opens: vec![open.open] },
        _ => Command::ReleaseOpen { open },
    })
}

/// Reports that a notification was sent, or acknowledges it.
pub fn react_to_break(source: &mut CommandSource<'_>) -> Option<Command> {
    let leases = source.view.files().flat_map(|(_, file)| file.leases());
    let (id, notification) = source
        .any_of(leases.filter_map(|(id, lease)| Some((id, *lease.pending_notification()?))))?;
    if !source.view.can_send_break(id, source.node) && !source.has_defect() {
        return None;
    }
    let LeaseId { client_guid, key } = id;
    if source.percent(45) {
        let incarnation = source.own_incarnation();
        let epoch = notification.epoch.wrapping_sub(source.has_defect().into());
        return Some(Command::BreakSent {
            incarnation,
            client_guid,
            key,
            instance: source.instance_of(id)?,
            epoch,
        });
    }
    let state = source.vary(notification.new, 15, &[LeaseState::NONE, notification.current]);
    Some(match key {
        LeaseName::Key(key) => Command::AckLeaseBreak { client_guid, key, state },
        LeaseName::Oplock(open) => Command::AckOplockBreak {
            open: source.view.open(open)?.open_ref(),
            level: level_of_state(state).0,
        },
    })
}

pub fn withdraw_lease(source: &mut CommandSource<'_>) -> Option<Command> {
    let id @ LeaseId { client_guid, key } = source.open_with(AccessMask::NONE)?.1.lease_id()?;
    let state = source.pick(&[LeaseState::RWH, LeaseState::RW, LeaseState::HANDLE]);
    Some(Command::WithdrawLease { client_guid, key, instance: source.instance_of(id)?, state })
}

pub fn cancel(source: &mut CommandSource<'_>) -> Option<Command> {
    let node = source.own_incarnation();
    let submits = source.view.waits().map(|(_, wait)| wait.submit);
    Some(Command::CancelWait {
        wait: source.any_of(submits.filter(|submit| submitter_of(*submit) == node))?,
    })
}

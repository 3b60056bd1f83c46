//! Scripted beginnings of histories. Random commands rarely leave one node alone in a directory for long enough that it
//! gets a delegation, and then disturb it.
//!
//! A prologue only sets a situation up. The random commands that follow decide what goes wrong in it.

use super::HistoryGenerator;
use super::profile::CommandKind;
use crate::history::{ClientCommand, History, HistoryStep, ServerFeature, StepPacing};
use crate::operation::HistoryClientId;

/// `c0` and `c1` use one node, and `c2` the next.
pub(super) const PROLOGUE_CLIENTS: usize = 3;
/// Handles of the random commands after a prologue begin here.
const FIRST_FREE_HANDLE: u16 = 20;
/// One in this many steps is left out, so that situations vary.
const SKIP_ONE_IN: u8 = 30;

pub(super) struct Prologue {
    pub needs: &'static [ServerFeature],
    scripts: &'static [&'static str],
    /// The kinds of commands that are drawn more often afterwards.
    pub favoured: &'static [CommandKind],
}

/// The first node works alone.
const WORK_ALONE: &str = "
    c0 h1 create a access=w share=rwd
    c0 h1 close
    c0 h2 create b access=w share=rwd
    c0 h2 close
    pause 40000us
    c0 h3 open a access=r share=rwd
    c0 h3 close
    pause 40000us";

/// The first node works alone in a subdirectory, and the second one beside that.
const WORK_IN_SUBDIRECTORY: &str = "
    c2 h1 create b access=r share=rwd
    c0 h2 create d directory access=r share=rwd
    c0 h2 close
    c0 h3 create d/a access=w share=rwd
    c0 h3 close
    pause 40000us
    c0 h4 open d/a access=r share=rwd
    c0 h4 close
    pause 40000us
    c0 h5 open d/a access=r share=rwd
    c0 h5 close";

/// A file is saved by a rename, which waits for a client that caches the temporary file.
const SAVE_BY_RENAME: &str = "
    c1 h10 open a access=r share=rwd lease=RH key=10
    c0 h11 open a access=rd share=rwd
    c0 h11 rename b replace";

const OPEN_SUBDIRECTORY: &str = "c0 h10 open d directory access=d share=rwd";

/// A directory moves while another node reads beneath it.
const MOVE_SUBDIRECTORY: &str = "
    c2 h10 create e directory access=r share=rwd
    c2 h10 close
    c2 h11 open d directory access=d share=rwd
    c0 h12 stat d/a &
    c0 h13 stat d/a &
    c2 h11 rename e/d
    c2 h11 close";

/// A directory moves after the backoff of its recall, just as a node that reads beneath it asks for a delegation.
const MOVE_SUBDIRECTORY_AFTER_BACKOFF: &str = "
    c2 h10 create e directory access=r share=rwd
    c2 h10 close
    c2 h11 open d directory access=d share=rwd
    pause 2200000us
    c0 h12 stat d/a &
    c2 h11 rename e/d &&
    c2 h11 close
    pause 40000us";

/// Each node works near the new place of the directory, and both want its file.
const WORK_NEAR_MOVED_DIRECTORY: &str = "
    c0 h14 open e/d/a access=rw share=-
    c2 h15 create e/b access=r share=rwd
    c2 h15 close
    pause 40000us
    c2 h16 open e/b access=r share=rwd
    c2 h16 close
    pause 40000us
    c2 h17 open e/d/a access=r share=rwd";

/// A listing is cached beside a temporary file, and another file is open for long enough to be recorded.
const CACHE_LISTING: &str = "
    c0 h10 open a access=rd share=rwd delete-on-close
    c1 h11 open . directory access=r share=rwd lease=RH key=11
    c0 h12 open b access=r share=rwd lease=RH key=12 durable
    pause 150000us
    c0 h12 close";

/// A file is deleted while another client has it open.
const DELETE_OPEN_FILE: &str = "
    c1 h10 open a access=r share=rwd
    c0 h11 open a access=d share=rwd
    c0 h11 delete
    c0 h11 close
    pause 150000us";

/// A file is open, and its client may go on to lock it.
const OPEN_FILE: &str = "c0 h10 open a access=rw share=r";

/// For a history that takes batches of locks.
pub(super) const BEFORE_LOCKS: Prologue =
    Prologue { needs: &[], scripts: &[WORK_ALONE, OPEN_FILE], favoured: &[CommandKind::Write] };

pub(super) const PROLOGUES: [Prologue; 6] = [
    Prologue {
        needs: &[ServerFeature::Leases],
        scripts: &[WORK_ALONE, SAVE_BY_RENAME],
        favoured: &[],
    },
    Prologue {
        needs: &[],
        scripts: &[WORK_IN_SUBDIRECTORY, OPEN_SUBDIRECTORY],
        favoured: &[CommandKind::Rename],
    },
    Prologue {
        needs: &[],
        scripts: &[WORK_IN_SUBDIRECTORY, MOVE_SUBDIRECTORY, WORK_NEAR_MOVED_DIRECTORY],
        favoured: &[CommandKind::OpenFile],
    },
    Prologue {
        needs: &[],
        scripts: &[
            WORK_IN_SUBDIRECTORY,
            MOVE_SUBDIRECTORY_AFTER_BACKOFF,
            WORK_NEAR_MOVED_DIRECTORY,
        ],
        favoured: &[CommandKind::OpenFile],
    },
    Prologue {
        needs: &[
            ServerFeature::Leases,
            ServerFeature::DirectoryLeases,
            ServerFeature::DurableHandles,
        ],
        scripts: &[WORK_ALONE, CACHE_LISTING],
        favoured: &[CommandKind::Leave],
    },
    Prologue {
        needs: &[],
        scripts: &[WORK_ALONE, DELETE_OPEN_FILE],
        favoured: &[CommandKind::Stat],
    },
];

impl HistoryGenerator<'_> {
    /// Logs the clients of a prologue on, and plays it.
    pub(super) fn play_prologue(&mut self, prologue: &Prologue) {
        for (client, distance) in (0..).zip([0, 0, 1]) {
            let node = (self.profile.home_node + distance) % self.topology.nodes;
            let log_on = ClientCommand::LogOn { node, share: self.shares[usize::from(client)] };
            self.append_step(HistoryClientId(client), log_on, StepPacing::Settle);
        }
        let script: History =
            prologue.scripts.join("\n").parse().expect("prologues are valid dialogues");
        for step in script.steps {
            match step {
                _ if self.random.u8(..SKIP_ONE_IN) == 0 => {}
                HistoryStep::Act(client, command, pace) => {
                    self.append_step(client, command, pace);
                }
                HistoryStep::Pause(_) => self.steps.push(step),
            }
        }
        self.next_handle = FIRST_FREE_HANDLE;
    }
}

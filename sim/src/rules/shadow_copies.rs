//! The life cycle of shadow copy sets ([MS-FSRVP] 3.1.4), with steps in and out of their order.

use holdfast_cluster::command::{
    ClusterCommand, Command, ShadowCopyStep, ShareEntry, SharePolicy, ShareSettings, SnapshotId,
    SnapshotOrigin, SnapshotStep,
};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::{ShadowCopyStatus, ShareRecord};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::types::{AccessMask, FileTime, Guid, Sid};

use super::{RuleResult, RuleRun, RuleViolation, VOLUME, expect};

const SETS: usize = 3;
const STEPS_PER_SET: usize = 16;
const CLIENT: &str = "backup";
const SNAPSHOT_ROOT: &str = "snapshot";
/// FSRVP_E_BAD_STATE.
const BAD_STATE: CommandRefusal = CommandRefusal::InvalidDeviceState;
/// The two values of the Message Sequence Timer, in seconds.
const SHORT_TIMER: Option<u64> = Some(180);
const LONG_TIMER: Option<u64> = Some(1_800);

/// One set with a copy of one share.
struct SetModel {
    id: Guid,
    copy: Guid,
    original: ShareRecord,
    snapshot: SnapshotId,
    is_writable: bool,
    /// None before the set exists, and after its end.
    status: Option<ShadowCopyStatus>,
    timer_seconds: Option<u64>,
    /// Whether the copy was ever exposed, and recovered.
    is_exposed: bool,
    is_recovered: bool,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    for number in 0..SETS {
        run.begin_case(&number);
        let mut model = SetModel::prepare(run).await?;
        for _ in 0..STEPS_PER_SET {
            let step = model.draw_step(run).await?;
            run.record_step(&step);
            let expected = model.apply(&step).map_or_else(Outcome::Refused, |()| Outcome::Done);
            let outcome = run
                .submit(Command::Cluster(ClusterCommand::ChangeShadowCopySet {
                    set: model.id,
                    step,
                }))
                .await?;
            expect("the outcome", outcome, expected)?;
            model.compare(run).await?;
            if model.status >= Some(ShadowCopyStatus::Exposed) && run.percent(30) {
                model.check_next_set(run).await?;
            }
            if model.status.is_none() {
                break;
            }
        }
        if model.status.is_some() {
            run.administer(Command::Cluster(ClusterCommand::ChangeShadowCopySet {
                set: model.id,
                step: ShadowCopyStep::Abort,
            }))
            .await?;
            model.status = None;
        }
        model.clean_up(run).await?;
    }
    Ok(())
}

impl SetModel {
    /// Creates a share and a snapshot, and starts the set.
    async fn prepare(run: &mut RuleRun) -> RuleResult<SetModel> {
        let name = run.new_name() + run.pick(&["", "$"]);
        let policy = SharePolicy {
            size_limit: Some(1 << 30),
            time_machine_limit: Some(1 << 30),
            recycle_days: Some(1),
            scale_out: true,
            unlisted: true,
            ..SharePolicy::default()
        };
        let settings = ShareSettings {
            path: run.pick(&["", "data"]).to_owned(),
            continuously_available: true,
            read_only: run.percent(25),
            policy,
            ..run.share_settings(&name)
        };
        let entries =
            vec![ShareEntry { sid: Sid::users(), access: AccessMask::FILE_ALL, denied: false }];
        run.administer(Command::Cluster(ClusterCommand::ImportShare {
            settings,
            entries,
            audit: 1,
            replace: false,
        }))
        .await?;
        let original = run.any_state().await?.share_by_name(&name).cloned();
        let model = SetModel {
            id: run.new_guid(),
            copy: run.new_guid(),
            original: original.ok_or_else(|| RuleViolation("a new share is missing".to_owned()))?,
            snapshot: SnapshotId { volume: VOLUME, time: FileTime(run.random.u64(..1 << 60)) },
            is_writable: run.percent(60),
            status: Some(ShadowCopyStatus::Started),
            timer_seconds: SHORT_TIMER,
            is_exposed: false,
            is_recovered: false,
        };
        let change =
            |step| Command::Cluster(ClusterCommand::ChangeShadowCopySet { set: model.id, step });
        let start = |client: &str| {
            change(ShadowCopyStep::Start { client: client.to_owned(), client_guid: None })
        };
        expect(
            "the outcome of a start without a context",
            run.submit(start(CLIENT)).await?,
            Outcome::Refused(BAD_STATE),
        )?;
        let writable = model.is_writable;
        run.administer(change(ShadowCopyStep::SetContext {
            client: CLIENT.to_owned(),
            client_guid: None,
            writable,
        }))
        .await?;
        let in_use = Outcome::Refused(CommandRefusal::InUse);
        expect("the outcome of another client's start", run.submit(start("other")).await?, in_use)?;
        run.administer(start(CLIENT)).await?;
        let origin = SnapshotOrigin::ShadowCopy { set: model.id };
        let steps = [
            SnapshotStep::BeginCreation { origin, root: SNAPSHOT_ROOT.to_owned() },
            SnapshotStep::MarkReady,
        ];
        for step in steps {
            expect(
                "the outcome of a snapshot's step",
                model.change_snapshot(run, step).await?,
                Outcome::Done,
            )?;
        }
        Ok(model)
    }

    /// All steps of one call to the storage come from one node.
    async fn change_snapshot(&self, run: &RuleRun, step: SnapshotStep) -> RuleResult<Outcome> {
        let command = Command::Cluster(ClusterCommand::ChangeSnapshot {
            snapshot: self.snapshot,
            attempt: 1,
            step,
        });
        run.submit_through(1, command).await
    }

    async fn draw_step(&self, run: &mut RuleRun) -> RuleResult<ShadowCopyStep> {
        let add = ShadowCopyStep::Add {
            copy: self.copy,
            share: self.original.id,
            unc_name: String::new(),
            created: FileTime(1),
        };
        let commit = ShadowCopyStep::Commit { snapshots: vec![self.snapshot] };
        let delete = ShadowCopyStep::DeleteCopy { copy: self.copy };
        let next = match self.status {
            Some(ShadowCopyStatus::Added) => commit.clone(),
            Some(ShadowCopyStatus::Committed) => ShadowCopyStep::Expose,
            Some(ShadowCopyStatus::Exposed) => ShadowCopyStep::CompleteRecovery,
            Some(ShadowCopyStatus::Recovered) => delete.clone(),
            _ => add.clone(),
        };
        let state = run.any_state().await?;
        let timer = state.snapshots().set(self.id).and_then(|set| set.timer);
        let mut others = vec![
            add,
            commit,
            ShadowCopyStep::Commit {
                snapshots: vec![SnapshotId { time: FileTime(0), ..self.snapshot }],
            },
            ShadowCopyStep::Prepare,
            ShadowCopyStep::Expose,
            ShadowCopyStep::ExtendTimer,
            ShadowCopyStep::CompleteRecovery,
            ShadowCopyStep::DeleteCopy { copy: Guid::ZERO },
            // No timer has been started by the first entry.
            ShadowCopyStep::Expire { timer_index: 0 },
        ];
        if self.status < Some(ShadowCopyStatus::Exposed) {
            others.push(ShadowCopyStep::SetContext {
                client: "other".to_owned(),
                client_guid: None,
                writable: false,
            });
            others.push(ShadowCopyStep::Start { client: CLIENT.to_owned(), client_guid: None });
        }
        let expire = ShadowCopyStep::Expire { timer_index: timer.map_or(0, |timer| timer.index) };
        let step = run.vary(next, 60, &others);
        Ok(run.vary(step, 5, &[expire, delete]))
    }

    fn apply(&mut self, step: &ShadowCopyStep) -> Result<(), CommandRefusal> {
        use ShadowCopyStatus::{Added, Committed, Exposed, Recovered, Started};
        let status = self.status.ok_or(CommandRefusal::NotFound)?;
        (self.status, self.timer_seconds) = match (step, status) {
            (ShadowCopyStep::SetContext { .. } | ShadowCopyStep::Start { .. }, _) => {
                return Err(CommandRefusal::InUse);
            }
            (ShadowCopyStep::Add { .. }, Started) => (Some(Added), LONG_TIMER),
            (ShadowCopyStep::Add { .. }, Added) => return Err(CommandRefusal::Exists),
            (ShadowCopyStep::Prepare, Added) | (ShadowCopyStep::ExtendTimer, Exposed) => {
                (Some(status), LONG_TIMER)
            }
            (ShadowCopyStep::Commit { snapshots }, Added) if *snapshots == [self.snapshot] => {
                (Some(Committed), SHORT_TIMER)
            }
            (ShadowCopyStep::Expose, Committed) => (Some(Exposed), SHORT_TIMER),
            (ShadowCopyStep::CompleteRecovery, Exposed)
            | (ShadowCopyStep::ExtendTimer, Recovered) => (Some(Recovered), None),
            (ShadowCopyStep::DeleteCopy { copy }, Exposed | Recovered) if *copy != self.copy => {
                return Ok(());
            }
            (ShadowCopyStep::DeleteCopy { .. }, Exposed | Recovered) => (None, None),
            (ShadowCopyStep::Expire { timer_index: 1.. }, _) => (None, None),
            _ => return Err(BAD_STATE),
        };
        self.is_exposed |= self.status == Some(Exposed);
        self.is_recovered |= self.status == Some(Recovered);
        Ok(())
    }

    /// [MS-FSRVP] 3.1.4.6: the share of a hidden share is hidden, too.
    fn exposed_name(&self) -> String {
        let original = &self.original.settings.name;
        format!("{original}@{{{}}}{}", self.copy, if original.ends_with('$') { "$" } else { "" })
    }

    /// The share of the copy. Once its set has ended, nobody may use it.
    fn exposed_share(&self) -> (ShareSettings, Vec<ShareEntry>) {
        let original = &self.original.settings;
        let settings = ShareSettings {
            name: self.exposed_name(),
            path: format!("{SNAPSHOT_ROOT}/{}", original.path).trim_end_matches('/').to_owned(),
            read_only: original.read_only || !self.is_writable || self.is_recovered,
            continuously_available: false,
            policy: SharePolicy { unlisted: true, ..SharePolicy::default() },
            ..original.clone()
        };
        let denial =
            ShareEntry { sid: Sid::everyone(), access: AccessMask::FILE_ALL, denied: true };
        (settings, if self.status.is_some() { self.original.access.clone() } else { vec![denial] })
    }

    async fn compare(&self, run: &mut RuleRun) -> RuleResult {
        let state = run.any_state().await?;
        let set = state.snapshots().set(self.id);
        expect("the status", set.map(|set| set.status), self.status)?;
        expect(
            "the timer",
            set.and_then(|set| set.timer).map(|timer| timer.seconds),
            self.timer_seconds.filter(|_| set.is_some()),
        )?;
        let share = state.share_by_name(&self.exposed_name());
        let observed = share.map(|share| (share.settings.clone(), share.access.clone()));
        expect("the share of the copy", observed, self.is_exposed.then(|| self.exposed_share()))?;
        let unconfigured = state.shares().count() - state.configured_shares().count();
        expect(
            "the number of shares that nobody has configured",
            unconfigured,
            self.is_exposed.into(),
        )?;
        let is_in_use = self.status.is_some() || self.is_exposed;
        expect(
            "that the snapshot is obsolete",
            state.obsolete_snapshots().contains(&self.snapshot),
            !is_in_use,
        )?;
        if is_in_use {
            let outcome = self.change_snapshot(run, SnapshotStep::BeginDeletion).await?;
            expect(
                "the outcome of the snapshot's deletion",
                outcome,
                Outcome::Refused(CommandRefusal::InUse),
            )?;
        }
        Ok(())
    }

    /// Once a set is exposed, another client can begin its own.
    async fn check_next_set(&self, run: &mut RuleRun) -> RuleResult {
        let set = run.new_guid();
        let client = "other".to_owned();
        let context = ShadowCopyStep::SetContext {
            client: client.clone(),
            client_guid: None,
            writable: false,
        };
        for step in
            [context, ShadowCopyStep::Start { client, client_guid: None }, ShadowCopyStep::Abort]
        {
            run.administer(Command::Cluster(ClusterCommand::ChangeShadowCopySet { set, step }))
                .await?;
        }
        self.compare(run).await
    }

    /// Removes what an ended set leaves, as the nodes do.
    async fn clean_up(mut self, run: &mut RuleRun) -> RuleResult {
        self.compare(run).await?;
        if std::mem::take(&mut self.is_exposed) {
            run.administer(Command::Cluster(ClusterCommand::RemoveShare {
                name: self.exposed_name(),
            }))
            .await?;
            self.compare(run).await?;
        }
        for step in [SnapshotStep::BeginCleanup, SnapshotStep::Forget, SnapshotStep::Forget] {
            expect(
                "the outcome of a snapshot's step",
                self.change_snapshot(run, step).await?,
                Outcome::Done,
            )?;
        }
        expect("the snapshot", run.any_state().await?.snapshots().record(self.snapshot), None)
    }
}

//! The tasks of a node, as `cluster/src/delegation/{router,claiming,recording}.rs` run them.

use std::cell::RefMut;
use std::collections::BTreeSet;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use holdfast_cluster::command::{Command, NodeIncarnation, OpenRef};
use holdfast_cluster::delegated_machine::{
    ClaimResult, CommandFootprint, CommandRoute, DelegatedMachine,
};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::peer::{PeerReply, PeerRequest};
use holdfast_proto::types::{CompletionFilter, CreateOptions, FileKey, NodeId};

use super::{ClaimWorld, NOW, promises};
use crate::cluster::TranscriptLine;
use crate::random::RandomChoice;
use crate::samples;

/// How many requests for a claim time out, and reach the peer afterwards.
const CLAIM_TIMEOUT_PERCENT: u8 = 3;
/// For how many steps a client keeps a file open, and a command without an outcome stays in the network.
const OPEN_STEPS_MAX: u64 = 30;
const LOST_STEPS_MAX: u64 = 200;

#[derive(Clone)]
pub struct NodeTask {
    pub world: Rc<ClaimWorld>,
    pub incarnation: NodeIncarnation,
}

impl NodeTask {
    /// Opens a file, and closes it a little later.
    pub async fn use_any_file(self) -> Result<()> {
        let open = self.world.cluster().draw_open(self.incarnation.node).context("no share")?;
        self.claim_if_useful(&open).await;
        promises::check_transient_open(&mut self.world.cluster(), self.incarnation, &open)?;
        if matches!(&open, Command::OpenFile { terms, .. } if terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE))
        {
            // No task carries a deletion out, so this open is only routed.
            return self.route_without_submit(open);
        }
        let Some(Outcome::Granted(grant)) = self.decide(open).await? else { return Ok(()) };
        self.world.scheduler.sleep_up_to(OPEN_STEPS_MAX).await;
        let close = self.draw_close(grant.open);
        while self.decide(close.clone()).await?.is_none() {}
        Ok(())
    }

    pub async fn request_shared_delegation(self) -> Result<()> {
        let location = self.world.cluster().files[0].1.clone();
        let location_of_directory = location.parent_location();
        self.submit(Command::DelegateShared {
            dir: location.parent,
            location: location_of_directory,
        })
        .await;
        Ok(())
    }

    pub async fn return_directory(self) -> Result<()> {
        let dir = self.world.cluster().directory();
        let is_held = self.machine().merged_state().is_delegated_to(dir, self.incarnation);
        if is_held && self.machine().start_returning(dir) {
            let files = self.machine().files_to_record_for_return(dir).context("a storage step")?;
            self.record(&files, Some(dir)).await?;
            self.machine().finish_return(dir, NOW);
        }
        Ok(())
    }

    fn machine(&self) -> RefMut<'_, DelegatedMachine> {
        RefMut::map(self.world.cluster(), |cluster| {
            &mut cluster.nodes.get_mut(&self.incarnation.node).expect("all nodes run").machine
        })
    }

    /// Whichever incarnation of a node runs now: messages are addressed to nodes.
    fn peer(&self, node: NodeId) -> NodeTask {
        let incarnation = self.world.cluster().nodes[&node].incarnation;
        NodeTask { world: Rc::clone(&self.world), incarnation }
    }

    fn draw_close(&self, open: OpenRef) -> Command {
        let mut close = samples::close(open);
        if let Command::CloseOpen { unchanged, changed, .. } = &mut close
            && self.world.cluster().random.percent(15)
        {
            *unchanged = false;
            *changed = CompletionFilter::SIZE;
        }
        close
    }

    async fn wait_applied(&self, index: u64) {
        let applied = || self.world.cluster().nodes[&self.incarnation.node].applied_index;
        self.world.scheduler.wait_until(|| applied() >= index).await
    }

    async fn submit(&self, command: Command) -> Outcome {
        let entry = self.world.cluster().log.new_entry(self.incarnation, command);
        self.world.scheduler.message_delay().await;
        let outcome = self.world.cluster().commit(entry);
        let index = self.world.cluster().log.index;
        self.wait_applied(index).await;
        outcome
    }

    fn route(&self, command: Command) -> Result<CommandRoute> {
        let (route, _) = self.machine().decide(command.clone(), NOW);
        if let CommandRoute::Decided { outcome, .. } = &route {
            let line =
                TranscriptLine::DelegatedStep(self.incarnation, command.clone(), outcome.clone());
            self.world.cluster().transcript.push(line);
            promises::check_decision(&command)?;
        }
        Ok(route)
    }

    fn route_without_submit(&self, command: Command) -> Result<()> {
        if let CommandRoute::SubmitToLog(_, footprint, _) = self.route(command)? {
            self.machine().unpin(&footprint);
        }
        Ok(())
    }

    /// None if the outcome is unknown.
    async fn decide(&self, command: Command) -> Result<Option<Outcome>> {
        loop {
            match self.route(command.clone())? {
                CommandRoute::Decided { outcome, .. } => return Ok(Some(outcome)),
                CommandRoute::RecordFirst(_, files, _) => self.record(&files, None).await?,
                CommandRoute::SubmitToLog(command, footprint, _) => {
                    match self.submit_pinned(command, &footprint).await {
                        Some(Outcome::Refused(CommandRefusal::Delegated)) => {
                            self.recall_directory().await
                        }
                        outcome => return Ok(outcome),
                    }
                }
                _ => self.world.scheduler.message_delay().await,
            }
        }
    }

    async fn submit_pinned(
        &self,
        command: Command,
        footprint: &CommandFootprint,
    ) -> Option<Outcome> {
        let claim_to_recall = || self.machine().claim_to_recall(footprint);
        while let Some((file, holder)) = claim_to_recall() {
            self.recall_claim(file, holder.node).await;
            self.machine().forget_claim(file, holder);
        }
        let unknown_percent = self.world.cluster().unknown_percent;
        let outcome = if self.world.cluster().random.percent(unknown_percent) {
            self.commit_late(command);
            self.machine().record_unknown_outcome(footprint);
            None
        } else {
            Some(self.submit(command).await)
        };
        self.machine().unpin(footprint);
        outcome
    }

    /// Leaves a command in the network. An open that it makes is closed again, as by the node's reconciler.
    fn commit_late(&self, command: Command) {
        let entry = self.world.cluster().log.new_entry(self.incarnation, command);
        let task = self.clone();
        self.world.scheduler.spawn(None, async move {
            task.world.scheduler.sleep_up_to(LOST_STEPS_MAX).await;
            let outcome = task.world.cluster().commit(entry);
            if let Outcome::Granted(grant) = outcome {
                task.world.scheduler.sleep_up_to(OPEN_STEPS_MAX).await;
                task.world.cluster().submit(task.incarnation, samples::close(grant.open));
            }
            Ok(())
        });
    }

    async fn claim_if_useful(&self, command: &Command) {
        let Some(mut attempt) = self.machine().begin_claim(command, NOW) else { return };
        self.world.cluster().random.shuffle(&mut attempt.peers);
        let mut result = ClaimResult::Granted;
        for peer in &attempt.peers {
            let task = self.clone();
            let node = peer.node;
            let request = attempt.request();
            if self.world.cluster().random.percent(CLAIM_TIMEOUT_PERCENT) {
                self.world.scheduler.spawn(None, async move {
                    task.request_claim(node, request).await;
                    Ok(())
                });
                result = ClaimResult::Unavailable;
            } else if let PeerReply::ClaimGranted { applied_index } =
                task.request_claim(node, request).await
            {
                self.wait_applied(applied_index).await;
            } else {
                result = ClaimResult::InUse;
            }
        }
        self.machine().finish_claim(&attempt, result, NOW);
    }

    async fn request_claim(&self, peer: NodeId, request: PeerRequest) -> PeerReply {
        let PeerRequest::ClaimFile { file, dir, delegation_index } = request else {
            unreachable!("an attempt asks for a claim")
        };
        self.world.scheduler.message_delay().await;
        let reply =
            self.peer(peer).machine().answer_claim(self.incarnation, file, dir, delegation_index);
        self.world.scheduler.message_delay().await;
        reply
    }

    /// Repeats the recall until the holder has nothing left to record.
    async fn recall_claim(&self, file: FileKey, holder: NodeId) {
        loop {
            self.world.scheduler.message_delay().await;
            let peer = self.peer(holder);
            if !peer.machine().release_claim(file) {
                return self.world.scheduler.message_delay().await;
            }
            let view = || self.peer(holder).machine().merged_state();
            let owner = Some(peer.incarnation);
            self.world
                .scheduler
                .spawn(owner, async move { peer.record(&[file].into(), None).await });
            let is_recorded = || promises::delegated_opens(&view()).all(|(key, _)| key != file);
            self.world.scheduler.wait_until(is_recorded).await;
        }
    }

    async fn recall_directory(&self) {
        let dir = self.world.cluster().directory();
        let holders = Vec::from_iter(self.machine().merged_state().delegation_holders(dir));
        for holder in holders {
            let peer = self.peer(holder.node);
            self.world.scheduler.spawn(Some(peer.incarnation), peer.return_directory());
        }
        self.world.scheduler.sleep_up_to(OPEN_STEPS_MAX).await
    }

    async fn record(
        &self,
        keys: &BTreeSet<FileKey>,
        returned_directory: Option<FileKey>,
    ) -> Result<()> {
        let mut recording = None;
        let begin = || {
            recording = self.machine().try_begin_recording(keys);
            recording.is_some()
        };
        self.world.scheduler.wait_until(begin).await;
        let files = recording.context("the record has not begun")?.files;
        if !files.is_empty() || returned_directory.is_some() {
            let outcome = self.submit(Command::RecordFiles { files, returned_directory }).await;
            ensure!(outcome == Outcome::Done, "the record of {keys:?} gets {outcome:?}");
        }
        self.machine().finish_recording(keys);
        Ok(())
    }
}

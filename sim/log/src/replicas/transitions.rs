//! What holds between one state and the next, whatever the command says.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use holdfast_cluster::command::{ClusterCommand, Command, SubmitId};
use holdfast_cluster::effect::Effect;
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{ClusterState, Open};
use holdfast_proto::types::{ClientGuid, CreateGuid, OpenId};

use crate::contracts::{LogTransition, unfenced_after};

#[derive(Default)]
pub struct TransitionChecker {
    waiting: BTreeSet<SubmitId>,
    /// The last open that each CREATE has made.
    created_opens: BTreeMap<(ClientGuid, CreateGuid), OpenId>,
}

impl TransitionChecker {
    pub fn check(&mut self, step: &LogTransition<'_>) -> Result<()> {
        ensure!(step.after.time() >= step.before.time(), "time runs backwards");
        self.check_waits(step)?;
        self.check_new_opens(step)?;
        check_old_opens(step)?;
        check_epochs(step)?;
        check_addresses(step)?;
        check_fence(step)?;
        check_machine_account(step)
    }

    /// A request waits only if its submitter was told so, and is resolved at most once.
    fn check_waits(&mut self, step: &LogTransition<'_>) -> Result<()> {
        if let Outcome::Waiting(submit) = step.result.outcome {
            self.waiting.insert(submit);
        }
        for effect in &step.result.effects {
            if let Effect::WaitResolved { wait, .. } = effect {
                ensure!(self.waiting.remove(wait), "{wait:?} is resolved twice");
            }
        }
        self.waiting.retain(|wait| step.after.wait(*wait).is_some());
        ensure!(self.waiting.len() == step.after.waits().count(), "a request waits unannounced");
        Ok(())
    }

    /// One CREATE makes one open. It counts as a new CREATE once that open was used, or reattached under another ClientGuid.
    fn check_new_opens(&mut self, step: &LogTransition<'_>) -> Result<()> {
        for (_, open) in step.after.opens().filter(|(_, open)| step.before.open(open.id).is_none())
        {
            let Some(create_guid) = open.create_guid else { continue };
            let first = self.created_opens.insert((open.client_guid, create_guid), open.id);
            let is_new_create = |first: &Open| first.client_guid != open.client_guid || first.used;
            ensure!(
                first.and_then(|id| step.after.open(id)).is_none_or(is_new_create),
                "one CREATE made {first:?} and {}",
                open.id
            );
        }
        Ok(())
    }
}

/// An open is released before another node gets it, and waits for its client as long as was promised.
fn check_old_opens(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    for (file, earlier) in before.opens() {
        let id = earlier.id;
        let Some(open) = after.open(id) else {
            // The open of a staged create is withdrawn if its file never gets a name.
            let is_promised = (earlier.is_persistent() || earlier.is_resilient())
                && earlier.app_instance.is_none()
                && before.staged_intent(file).is_none()
                && before.page_cache_of(id).is_none()
                && !matches!(step.entry.command, Command::CloseDisconnected { .. });
            let is_due = before.expiry_of(earlier).is_none_or(|deadline| deadline <= after.time());
            ensure!(!is_promised || is_due, "{id} was closed before its deadline");
            continue;
        };
        ensure!(open.generation >= earlier.generation, "the generation of {id} fell");
        if let (Some(now), Some(then)) = (open.bound_to(), earlier.bound_to()) {
            ensure!(
                now == then && open.generation == earlier.generation,
                "{id} was taken from its server"
            );
        }
    }
    Ok(())
}

/// One entry advances the epoch of a lease by a few steps at most.
fn check_epochs(step: &LogTransition<'_>) -> Result<()> {
    for (_, file) in step.after.files() {
        for (id, lease) in file.leases() {
            let Some((_, earlier)) = step.before.lease(id) else { continue };
            // A lease that ended and was granted again begins with its client's epoch.
            let is_same = file.lease_opens(id).any(|open| step.before.open(open.id).is_some());
            ensure!(
                !is_same || lease.epoch.wrapping_sub(earlier.epoch) <= 3,
                "the epoch of {id:?} fell"
            );
        }
    }
    Ok(())
}

/// An address changes its holder only after the holder has released it, or has ended.
fn check_addresses(step: &LogTransition<'_>) -> Result<()> {
    for (address, earlier) in step.before.addresses().iter() {
        let Some(holder) = earlier.holder.filter(|holder| step.after.is_active(*holder)) else {
            continue;
        };
        let stays = step.after.address_holder(address) == Some(holder);
        ensure!(stays || earlier.moving_to.is_some(), "{address} was taken from {holder:?}");
    }
    Ok(())
}

/// A fence takes exactly the opens on the volumes that its proof covers.
fn check_fence(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    let Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, volumes }) =
        &step.entry.command
    else {
        return Ok(());
    };
    if !before.is_current(*incarnation) {
        return Ok(());
    }
    let is_applied = after != before && !matches!(step.result.outcome, Outcome::Refused(_));
    let unfenced = unfenced_after(before, incarnation.node, proof, volumes).filter(|_| is_applied);
    let is_served = |open: &Open| open.bound_to().is_some_and(|(server, _)| server == *incarnation);
    for (file, open) in before.opens().filter(|(_, open)| is_served(open)) {
        let is_proven = unfenced.as_ref().is_some_and(|volumes| !volumes.contains(&file.volume));
        let stays = after.open(open.id).is_some_and(is_served);
        // Later entries end the sessions of a node with many opens.
        ensure!(
            stays != is_proven || stays && after.has_lost_sessions(),
            "{} stays: {stays}",
            open.id
        );
    }
    Ok(())
}

/// A pending password stays with its keytab and is never replaced by another. A refusal changes nothing.
fn check_machine_account(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    let pending = |state: &ClusterState| state.machine_account()?.pending_password.clone();
    if let Some(password) = pending(after) {
        ensure!(after.domain().is_some_and(|domain| domain.keytab.0 == password.0));
        ensure!(pending(before).is_none_or(|earlier| earlier == password));
    }
    if matches!(step.result.outcome, Outcome::Refused(_)) {
        ensure!(after.domain() == before.domain());
        ensure!(after.machine_account() == before.machine_account());
    }
    Ok(())
}

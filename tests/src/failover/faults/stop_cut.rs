//! A node is frozen while its operations are on their way to the storage. It is not killed, but cut off there:
//! the process thaws and finds that it was taken over. The cut is the proof for the other nodes. After it, no
//! operation of the node may take effect, and none of its bytes may reach a client. Before it, no client may
//! get one of the node's handles back.
//!
//! The node's operations are held from just before the freeze until the thaw. They arrive seconds after other
//! nodes have taken over, which is the worst case of a slow path.

use std::time::Duration;

use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::super::checkers::{Kind, Violation};
use super::super::history::{At, ClientId, Event};
use super::freeze::{clients_of, given_back_early, how_long, signal, victim};
use super::{END_LIMIT, POLL, Scene, Strike};
use crate::client::Parting;
use crate::layer::{Fate, Life};

/// How long operations are gathered before the freeze, in milliseconds.
const GATHER: std::ops::RangeInclusive<u64> = 5..=40;
/// Time limit for the first operation to arrive.
const GATHER_LIMIT: Duration = Duration::from_secs(2);
/// Time limit for a node that was cut off to end by itself after its thaw.
const AFTERMATH: Duration = Duration::from_secs(10);

pub async fn strike(scene: &mut Scene<'_>) -> Result<Vec<Strike>, String> {
    let (victim, what) = busy_victim(scene).await?;
    let long = how_long(scene);
    let gather = scene.random.between(*GATHER.start(), *GATHER.end());
    let storage = scene.cluster.storage()?;
    let history = &scene.around.history;
    storage.forget_before(history.begun());
    let process = scene.cluster.process(victim)?;
    let life = storage.life(victim)?;
    let at = history.now();
    storage.hold(victim);
    sleep(Duration::from_millis(gather)).await;
    // On a slow machine, no operation may have arrived yet.
    let waited = Instant::now();
    while storage.held(victim) == 0 && waited.elapsed() < GATHER_LIMIT {
        sleep(POLL).await;
    }
    let stopped = signal(&process, Signal::STOP);
    let frozen = process.stands_still(END_LIMIT).await;
    let after = history.now();
    let clients = clients_of(scene, victim, after);
    scene.around.disconnect(victim, Parting::Silent);
    sleep(long).await;
    // The node thaws and its operations are released even after an error, so that nothing waits for ever.
    let over = history.now();
    let thawed = signal(&process, Signal::CONT);
    let held = storage.release(victim)?;
    stopped.and(thawed)?;
    frozen?;
    let cut = life.cut();
    let cut_at = cut.map(|cut| history.at(cut.at));
    let mut violations =
        given_back_early(scene, victim, &clients, (after, cut_at.map_or(over, |at| at.min(over))));
    let mut fate = String::new();
    let mut refused = 0;
    if let (Some(cut), Some(cut_at)) = (cut, cut_at) {
        if process.ended(AFTERMATH).await.is_err() {
            let what = format!("node {victim} was cut off and does not end");
            violations.push(Violation::new(Kind::Stuck, what));
        }
        violations.extend(took_effect_after(&life, scene));
        violations.extend(heard_after(scene, victim, &clients, cut_at));
        refused =
            life.read(|all| all.iter().filter(|one| one.fate == Fate::Refused).count() as u64);
        fate = format!(
            ", incarnation {} cut off after {} ms: {refused} operations refused",
            cut.incarnation,
            cut_at.saturating_sub(at).as_millis()
        );
    }
    let about = format!(
        "{what} {victim} frozen for {} ms with {held} operations on their way{fate}",
        long.as_millis()
    );
    Ok(vec![Strike {
        victims: vec![victim],
        at,
        after,
        counted_from: at,
        about,
        violations,
        cuts: u64::from(cut.is_some()),
        refused,
        ..Strike::default()
    }])
}

/// The leader or another node. If no client uses that node, it has no operations under way, and one with
/// clients is taken.
async fn busy_victim(scene: &mut Scene<'_>) -> Result<(u64, &'static str), String> {
    let (node, what) = victim(scene).await?;
    let history = &scene.around.history;
    let used = history.whereabouts(history.now());
    match used.values().any(|used| *used == node) {
        true => Ok((node, what)),
        false => Ok(used.values().next().map_or((node, what), |used| (*used, "node"))),
    }
}

/// Operations of an incarnation that took effect although it had been cut off.
fn took_effect_after(life: &Life, scene: &Scene<'_>) -> Vec<Violation> {
    let Some(cut) = life.cut() else { return Vec::new() };
    life.read(|all| {
        let late = all.iter().filter(|one| one.fate == Fate::Done && one.ended > cut.at);
        late.map(|one| {
            let at = scene.around.history.at(one.ended);
let node = life.node;
let incarnation = cut.incarnation;
            let what = format!(
                "a {} of node {node}, incarnation {incarnation}, took effect at {at:?}, after the fence",
                one.operation
            );
            Violation::new(Kind::LostWrite, what)
        })
        .collect()
    })
}

/// Bytes that a node's clients received after the node was fenced.
fn heard_after(scene: &Scene<'_>, node: u64, clients: &[ClientId], cut: At) -> Vec<Violation> {
    scene.around.history.read(|records| {
        let late = records.iter().filter(|record| {
            record.at > cut
                && clients.contains(&record.client)
                && matches!(record.event, Event::HeardLate { .. })
        });
        late.map(|record| {
            let what = format!("node {node} was fenced at {cut:?} and still answered: {record}");
            Violation::new(Kind::BadAnswer, what)
        })
        .collect()
    })
}

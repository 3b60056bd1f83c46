//! A client that writes through every node that accepts it, and reads all earlier writes back.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_keeper::ports::{Log, Storage};
use holdfast_machine::state::MovingVolume;

use super::Node;
use super::volume::system_call;
use crate::faults::{Condition, Part};
use crate::kernel::content::Write;
use crate::kernel::mounts::Reference;
use crate::rules::Rule;
use crate::runtime::now;
use crate::runtime::time::timeout;
use crate::world::{self, VOLUME, World};

const REQUEST_INTERVAL: Duration = Duration::from_millis(500);

pub async fn run(node: Arc<Node>) {
    let is_server = |volume: &MovingVolume| volume.server() == Some(node.incarnation.node);
    loop {
        let is_hurried = |world: &mut World| {
            world.is_client_hurried && world.log.volume().is_some_and(is_server)
        };
        if timeout(REQUEST_INTERVAL, world::until(is_hurried)).await.is_ok() {
            world::with(|world| world.is_client_hurried = false);
        }
        // A request without a response is sent again.
        request(&node).await;
    }
}

/// Returns `None` if the request gets no response.
async fn request(node: &Node) -> Option<()> {
    let connection = node.connection.load(Ordering::Relaxed);
    node.wait_for_lease().await.then_some(())?;
    let is_accepted = node.health.serves(VOLUME) && !node.health.rejects_clients();
    let volume = node.volume(VOLUME).filter(|_| is_accepted)?;
    let mount = volume.mount;
    let (expected, write) = world::with(|world| {
        let has_space = !world.has(Part::Volume, Condition::Full);
        (world.oracles.acknowledged, has_space.then(|| Write::Client(world.oracles.next_write())))
    });
    node.operations_begun.fetch_add(1, Ordering::Relaxed);
    *node.operation_start.lock() = Some(now());
    let read = system_call(Reference::clone(&volume), async move |file_system| {
        if let Some(write) = write {
            file_system.write(write).await?;
        }
        file_system.read().await
    });
    let content = read.await;
    *node.operation_start.lock() = None;
    drop(volume);
    let content = content.ok()?;
    if world::with(|world| world.follows(Rule::ResponsesWaitForGeneration)) {
        node.response_hold.wait_until_released().await;
    }
    node.wait_for_lease().await.then_some(())?;
    (node.connection.load(Ordering::Relaxed) == connection).then(|| {
        world::with(|world| {
            world.record_response(node.host, mount, write, content.count_missing(expected))
        });
    })
}

//! A client that writes through every node that accepts it, and reads all earlier writes back.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Node;
use super::volume::system_call;
use crate::faults::{Condition, Part};
use crate::kernel::content::Write;
use crate::rules::Rule;
use crate::runtime::now;
use crate::runtime::time::sleep;
use crate::world::{self, VOLUME};

const REQUEST_INTERVAL: Duration = Duration::from_millis(500);

pub async fn run(host: usize, node: Arc<Node>) {
    loop {
        sleep(REQUEST_INTERVAL).await;
        // A request without a response is sent again.
        request(host, &node).await;
    }
}

/// Returns `None` if the request gets no response.
async fn request(host: usize, node: &Node) -> Option<()> {
    let connection = node.connection.load(Ordering::Relaxed);
    node.gate.wait_for_node_lease().await.ok()?;
    let is_accepted = node.storage_health.serves(VOLUME) && !node.storage_health.rejects_clients();
    let volume = node.volume(VOLUME).filter(|_| is_accepted)?;
    let mount = volume.reference().mount;
    let (expected, write) = world::with(|world| {
        let has_space = !world.has(Part::Volume, Condition::Full);
        (world.oracles.acknowledged, has_space.then(|| Write::Client(world.oracles.next_write())))
    });
    *node.gate.operation_start.lock() = Some(now());
    let read = system_call(volume.reference().clone(), async move |file_system| {
        if let Some(write) = write {
            file_system.write(write).await?;
        }
        file_system.read().await
    });
    let content = read.await;
    *node.gate.operation_start.lock() = None;
    drop(volume);
    let content = content.ok()?;
    if world::with(|world| world.follows(Rule::ResponsesWaitForGeneration)) {
        node.gate.response_hold.wait_until_released().await;
    }
    node.gate.wait_for_node_lease().await.ok()?;
    (node.connection.load(Ordering::Relaxed) == connection).then(|| {
        world::with(|world| {
            world.record_response(host, mount, write, content.count_missing(expected))
        });
    })
}

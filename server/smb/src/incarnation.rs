//! One incarnation of a node, from its join to its orderly end. Starts the tasks that carry out
//! effects and listen for clients, and drains the node. Real and simulated nodes use the same code.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::handle::SubmitError;
use holdfast_cluster::raft::{self, EffectReceiver};
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::sometimes;
use holdfast_cluster::task;
use holdfast_host::addresses::FloatingAddressPort;
use holdfast_node::tasks::peer_responder::PeerResponder;
use holdfast_node::tasks::{effects, reconciler};
use holdfast_node::{Node, offload_tokens, service, takeover};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::address_keeper::AddressKeeper;
use crate::transport::SmbListener;

/// How long sessions may take to end and storage operations to drain. After that, the other nodes
/// have to detect this node's end themselves.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long moving volumes may take to be unmounted.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the other nodes may take to commit that this one leaves. When a whole cluster is
/// stopped, there is no other node left for the last ones.
pub const LEAVE_TIMEOUT: Duration = Duration::from_millis(800);

/// An incarnation that serves clients. Dropping it stops its listeners and the handling of effects.
pub struct ServingIncarnation {
    node: Arc<Node>,
    stop: Arc<OnceSignal>,
    effects_task: JoinHandle<()>,
    tickle_tasks: Option<watch::Sender<()>>,
}

impl ServingIncarnation {
    /// Starts serving: replies to other nodes, carries out effects, and listens for clients.
    /// `floating` is the interface that carries floating addresses.
    pub fn start(
        node: Arc<Node>,
        peers: &PeerResponder,
        effects: EffectReceiver,
        addresses: &[SocketAddr],
        floating: Option<Arc<dyn FloatingAddressPort>>,
    ) -> ServingIncarnation {
        peers.serve(&node);
        // Done before the first effect: effects that were due earlier are only in the state.
        effects::start_due(&node);
        let effects_task = task::spawn(run_effects(Arc::clone(&node), effects));
        let stop = Arc::<OnceSignal>::default();
        for address in addresses {
            task::spawn(SmbListener::new(Arc::clone(&node), *address, Arc::clone(&stop)).run());
        }
        let keeper = floating
            .map(|port| AddressKeeper::new(Arc::clone(&node), port, addresses, Arc::clone(&stop)));
        let tickle_tasks = keeper.as_ref().map(AddressKeeper::tickle_tasks);
        if let Some(keeper) = keeper {
            task::spawn(keeper.run());
        }
        ServingIncarnation { node, stop, effects_task, tickle_tasks }
    }

    /// Ends the node in order. If everything has drained, other nodes can continue at once with
    /// what it served.
    pub async fn end(&self, member: &raft::ClusterMember) {
        service::prepare_exit(&self.node, HAND_OVER_TIMEOUT).await;
        if self.drain().await {
            leave(member).await;
        } else {
            sometimes!("node_ends_before_it_has_drained");
            tracing::warn!(
                "some operations have not finished: the other nodes will fence this one"
            );
        }
        if let Some(tickle_tasks) = &self.tickle_tasks {
            tickle_tasks.closed().await;
        }
        member.shutdown().await;
    }

    /// Ends a node whose mount is dead, so that it need not be fenced. There is no time limit: the
    /// node leaves only after all of its storage calls have returned, and votes until the log has
    /// recorded that.
    pub async fn end_without_storage(&self, member: &raft::ClusterMember) {
        while !self.drain().await {
            // The end of a session waits for its delegated storage steps. The leave ends both.
            member.abandon_delegated_storage_steps();
        }
        while member.leave().await == Err(SubmitError::Unknown) {}
        member.shutdown().await;
    }

    /// Hands leadership over, stops listening, ends every session, and waits until no operation
    /// uses the storage. True if all of that has happened in time. Only then may the log record
    /// that this incarnation has ended.
    async fn drain(&self) -> bool {
        self.node.cluster.transfer_leadership().await;
        self.stop.raise();
        let drained = async {
            service::wait_until_idle(&self.node).await;
            // An operation that waits in front of the gate must not enter once another node may own
            // its open.
            self.node.gate.close();
            service::wait_until_idle(&self.node).await;
        };
        tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_ok()
    }
}

impl Drop for ServingIncarnation {
    fn drop(&mut self) {
        self.stop.raise();
        self.effects_task.abort();
    }
}

/// Leaves the cluster. The caller has drained, or has served no client.
pub async fn leave(member: &raft::ClusterMember) {
    match tokio::time::timeout(LEAVE_TIMEOUT, member.leave()).await {
        Ok(Ok(())) => tracing::info!("left the cluster"),
        Ok(Err(error)) => tracing::warn!(%error, "cannot record that this node leaves the cluster"),
        Err(_) => tracing::warn!("no quorum has confirmed that this node leaves"),
    }
}

async fn run_effects(node: Arc<Node>, mut effects: EffectReceiver) {
    let handle_effects = async {
        while let Some((id, effect)) = effects.recv().await {
            effects::start(&node, id, effect);
        }
    };
    tokio::select! {
        biased;
        () = handle_effects => {}
        () = reconciler::run(Arc::clone(&node)) => {}
        () = offload_tokens::run_expiry(&node) => {}
        () = takeover::run(&node) => {}
    }
}

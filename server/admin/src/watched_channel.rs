//! A channel to a node's admin socket whose requests fail once the node's process has been killed.
//!
//! The kernel closes a process's sockets only when its last thread has ended. A fenced node with a thread in uninterruptible
//! I/O therefore still accepts connections, and never replies.

use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use holdfast_system::process::is_exiting;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, StdError, http};
use tonic::transport::Channel;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A process that is not stuck closes its sockets within this time, so that the request fails with the transport's error.
const EXIT_GRACE_PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(super) struct WatchedChannel {
    pub channel: Channel,
    /// None if the node's process is not visible in this PID namespace.
    pub node_pid: Option<u32>,
}

impl Service<http::Request<Body>> for WatchedChannel {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.channel.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let response = self.channel.call(request);
        let stuck_exit = OptionFuture::from(self.node_pid.map(wait_for_stuck_exit));
        Box::pin(async move {
            tokio::select! {
                biased;
                response = response => Ok(response?),
                Some(status) = stuck_exit => Err(status.into()),
            }
        })
    }
}

async fn wait_for_stuck_exit(pid: u32) -> Status {
    while !is_exiting(pid) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tokio::time::sleep(EXIT_GRACE_PERIOD).await;
    Status::unavailable(format!(
        "the node's process {pid} was killed, but cannot exit while a disk or other storage does not respond. \
         Check the kernel log, and the status on another host"
    ))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;
    use std::process::Command;

    use tempfile::TempDir;
    use tonic::transport::Endpoint;

    use super::*;
    use crate::pb::StatusRequest;
    use crate::pb::admin_client::AdminClient;

    /// The error of a request to a socket that accepts connections and never replies.
    async fn error_from_silent_node(pid: u32, reply_timeout: Duration) -> String {
        let scratch = TempDir::new().unwrap();
        let path = scratch.path().join("admin.sock");
        let _listener = UnixListener::bind(&path).unwrap();
        let endpoint = Endpoint::from_shared(format!("unix://{}", path.display())).unwrap();
        let channel = endpoint.timeout(reply_timeout).connect().await.unwrap();
        let mut client = AdminClient::new(WatchedChannel { channel, node_pid: Some(pid) });
        client.status(StatusRequest {}).await.unwrap_err().message().to_owned()
    }

    #[tokio::test]
    async fn a_request_fails_when_the_node_is_killed_but_not_while_it_is_only_slow() {
        let mut node = Command::new("sleep").arg("600").spawn().unwrap();
        let pid = node.id();
        let slow = error_from_silent_node(pid, 2 * EXIT_GRACE_PERIOD).await;
        let (killed, ()) =
            tokio::join!(error_from_silent_node(pid, Duration::from_mins(5)), async {
                tokio::time::sleep(POLL_INTERVAL).await;
                node.kill().unwrap();
            });
        node.wait().unwrap();
        assert!(slow.contains("Timeout expired"), "{slow}");
        assert!(killed.contains(&format!("process {pid} was killed, but cannot exit")), "{killed}");
    }
}

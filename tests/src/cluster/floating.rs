//! Floating addresses of a cluster under test: one for each node.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{anyhow, bail};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::running::TestCluster;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time limit for a connection through a floating address.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

impl TestCluster {
    /// True if clients use floating addresses.
    pub fn is_floating(&self) -> bool {
        self.floating
    }

    /// Addresses for clients: the floating ones if there are any, otherwise those of the nodes.
    pub fn client_addresses(&self) -> Vec<SocketAddr> {
        self.nodes().filter_map(|number| self.client_address(number).ok()).collect()
    }

    fn client_address(&self, number: u64) -> anyhow::Result<SocketAddr> {
        Ok(match self.is_floating() {
            true => SocketAddr::new(self.network()?.floating_address(number), self.port),
            false => self.address(number),
        })
    }

    /// Adds a floating address for each node and waits until every node holds one.
    pub(super) async fn add_floating_addresses(&self, limit: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + limit;
        for number in self.nodes() {
            let address = self.network()?.floating_address(number).to_string();
            // Refused until a node can hold addresses.
            while let Err(reason) = self.run_admin_command(1, &["address", "add", &address]).await {
                if Instant::now() > deadline {
                    bail!("address {address}: {reason}");
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        self.spread_addresses(limit).await
    }

    /// Spreads the addresses over the nodes again and waits until all can be reached.
    pub async fn spread_addresses(&self, limit: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + limit;
        loop {
            let spread = self.run_admin_command(1, &["address", "spread"]).await;
            let mut is_even = spread.is_ok();
            for node in self.nodes() {
                is_even &= self.floating_addresses_of(node).await.is_ok_and(|held| held.len() == 1);
            }
            if is_even && self.all_addresses_accept().await {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!(
                    "the addresses are not spread: {:?}",
                    self.address_list().await.map_err(|error| error.to_string())
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn all_addresses_accept(&self) -> bool {
        for client_address in self.client_addresses() {
            let connecting = TcpStream::connect(client_address);
            if !matches!(timeout(CONNECT_TIMEOUT, connecting).await, Ok(Ok(_))) {
                return false;
            }
        }
        true
    }

    /// Numbers of the floating addresses that a node holds.
    pub async fn floating_addresses_of(&self, node: u64) -> anyhow::Result<Vec<u64>> {
        let listed = self.address_list().await?;
        let mut held = Vec::new();
        for number in self.nodes() {
            let line = format!("address {}  node {node}", self.network()?.floating_address(number));
            if listed.lines().any(|listed| starts_with_whole_number(listed, &line)) {
                held.push(number);
            }
        }
        Ok(held)
    }

    /// Output of `holdfast address list` from the first node that answers.
    async fn address_list(&self) -> anyhow::Result<String> {
        let mut reason = anyhow!("no nodes");
        for node in self.nodes() {
            match self.run_admin_command(node, &["address", "list"]).await {
                Ok(listed) => return Ok(listed),
                Err(error) => reason = error,
            }
        }
        Err(reason)
    }
}

/// True if the line begins with `prefix` and no digit follows.
fn starts_with_whole_number(line: &str, prefix: &str) -> bool {
    let rest = line.strip_prefix(prefix);
    rest.is_some_and(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_line_matches_only_its_own_node() {
        let line = "address 198.18.1.101  node 1";
        assert!(starts_with_whole_number("address 198.18.1.101  node 1", line));
        assert!(starts_with_whole_number("address 198.18.1.101  node 1, 3 sessions", line));
        assert!(!starts_with_whole_number("address 198.18.1.101  node 12", line));
        assert!(!starts_with_whole_number("address 198.18.1.101  nobody", line));
    }
}

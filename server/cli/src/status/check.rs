//! `holdfast status --check`: one line and an exit status, as monitoring systems expect.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use holdfast_admin::health::{Health, HealthState, assess};
use holdfast_admin::{AdminClient, pb};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_terminal::block_on;
use holdfast_terminal::node_selector::NodeSelector;
use tokio::time::{Instant, timeout};

/// How long the node may take to report its status. That is longer than it waits for a quorum.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the node may take to check its domain.
const DOMAIN_CHECK_TIMEOUT: Duration = Duration::from_secs(6);
/// The limit for both together. Monitoring systems usually wait 10 s for a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(9);

/// Prints one line about the node and its cluster. The exit status is the [`HealthState`].
pub fn run(node: &NodeSelector) -> ExitCode {
    let result = block_on(async {
        let started_at = Instant::now();
        let (mut client, status) = read_status(node).await?;
        let Health { state: health, findings, .. } = assess(&status, HostClock.wall());
        if health == HealthState::Down || status.arbiter || !status.in_domain {
            return Ok((health, findings));
        }
        let time_left =
            DOMAIN_CHECK_TIMEOUT.min(CHECK_TIMEOUT.saturating_sub(started_at.elapsed()));
        let troubles = domain_troubles(&mut client, time_left).await;
        Ok(match health {
            _ if troubles.is_empty() => (health, findings),
            HealthState::Good => (HealthState::NeedsAttention, troubles),
            _ => (health, [findings, troubles].concat()),
        })
    });
    let (health, findings) =
        result.unwrap_or_else(|error| (HealthState::Down, vec![error.to_string()]));
    println!("{}", format_check_line(health, &findings));
    ExitCode::from(health as u8)
}

async fn read_status(node: &NodeSelector) -> anyhow::Result<(AdminClient, pb::StatusReply)> {
    let read = async {
        let mut client = node.connect().await?;
        let status = client.status().await?;
        Ok((client, status))
    };
    timeout(STATUS_TIMEOUT, read).await.unwrap_or_else(|_| {
        bail!(
            "the node has not answered within {} s: its process is frozen or overloaded. See its log, and the status on another host",
            STATUS_TIMEOUT.as_secs()
        )
    })
}

/// What keeps users of the domain from logging on to the node.
async fn domain_troubles(client: &mut AdminClient, time_left: Duration) -> Vec<String> {
    let troubles = match timeout(time_left, client.domain_status()).await {
        Ok(Ok(domain)) => domain.troubles,
        Ok(Err(error)) => vec![error.to_string()],
        Err(_) => vec![format!(
            "not checked within {} s: see `holdfast domain status`",
            time_left.as_secs()
        )],
    };
    troubles.iter().map(|trouble| format!("domain: {trouble}")).collect()
}

fn format_check_line(health: HealthState, findings: &[String]) -> String {
    let label = health.label();
    format!("{label}: {}", findings.join("; ").replace('\n', "; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_prints_one_line() {
        assert_eq!(format_check_line(HealthState::Down, &["a\nb".to_owned()]), "CRITICAL: a; b");
    }
}

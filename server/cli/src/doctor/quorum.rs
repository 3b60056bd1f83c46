//! Ends an examination of the cluster if there is no quorum. A node without one may not use its storage, so the
//! examination would wait indefinitely.

use std::time::Duration;

use holdfast_admin::{AdminClient, AdminError, health};
use holdfast_doctor::DoctorFinding;
use holdfast_host::data_directory::DataDirectory;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A node lacks a leader during an election, too, so one status without a quorum is not enough.
const POLLS_WITHOUT_QUORUM: usize = 3;

/// The findings of `examination`, or one about the quorum if that is missing before or during it.
pub(super) async fn while_present(
    directory: &DataDirectory,
    examination: impl Future<Output = Result<Vec<DoctorFinding>, AdminError>>,
) -> Result<Vec<DoctorFinding>, AdminError> {
    let mut client = AdminClient::connect(directory).await?;
    if let Some(finding) = examine(&mut client).await? {
        return Ok(vec![finding]);
    }
    tokio::select! {
        biased;
        findings = examination => findings,
        finding = wait_for_loss(&mut client) => Ok(vec![finding?]),
    }
}

async fn wait_for_loss(client: &mut AdminClient) -> Result<DoctorFinding, AdminError> {
    loop {
        sleep(POLL_INTERVAL).await;
        if let Some(finding) = examine(client).await? {
            return Ok(finding);
        }
    }
}

/// None if there is a quorum.
async fn examine(client: &mut AdminClient) -> Result<Option<DoctorFinding>, AdminError> {
    let mut problem = None;
    for poll in 0..POLLS_WITHOUT_QUORUM {
        if poll > 0 {
            sleep(POLL_INTERVAL).await;
        }
        problem = health::quorum_problem(&client.status().await?);
        if problem.is_none() {
            break;
        }
    }
    Ok(problem.map(|problem| {
        DoctorFinding::ok("quorum", problem).fail(
            "the node accepts no clients, and what needs other nodes was not examined",
            "start the other nodes or repair the network; `holdfast status` shows why each is not reached",
        )
    }))
}

//! Adds the share and the user, and waits until every node serves.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_admin::{AdminClient, AdminError, moving_volumes, pb};
use holdfast_cluster::ports::RandomSource;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::random::HostRandom;
use holdfast_proto::types::NodeId;
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::layout::{ClusterLayout, RequestedLogin};

const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(50);
const USER_DEFAULT: &str = "demo";
/// Letters and digits that are not easily confused.
const PASSWORD_LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
const PASSWORD_LENGTH: usize = 12;
const CA_TIMEOUT_MILLIS: u64 = 180_000;

/// Share, user and password of the running cluster.
pub struct ShareLogin {
    pub share: String,
    pub user: String,
    /// None if the password was chosen in an earlier run: only generated ones are kept.
    pub password: Option<String>,
}

/// Adds the share and the user if they are missing, through the first node that can.
pub async fn set_up(
    layout: &ClusterLayout,
    requested: &RequestedLogin,
) -> anyhow::Result<ShareLogin> {
    loop {
        let mut client = connect_to_node_with_leader(&layout.data_directories()).await;
        match try_set_up(layout, &mut client, requested).await {
            // The node has exited or lost its quorum, so retry on another one. All steps are
            // idempotent.
            Err(SetUpError::Admin(
                AdminError::OutcomeUnknown(_) | AdminError::NodeUnreachable { .. },
            )) => {
                sleep(STATUS_POLL_INTERVAL).await;
            }
            Err(SetUpError::Admin(error)) => return Err(error.into()),
            Err(SetUpError::StateFile(error)) => return Err(error),
            Ok(login) => return Ok(login),
        }
    }
}

enum SetUpError {
    Admin(AdminError),
    StateFile(anyhow::Error),
}

impl From<AdminError> for SetUpError {
    fn from(error: AdminError) -> SetUpError {
        SetUpError::Admin(error)
    }
}

async fn try_set_up(
    layout: &ClusterLayout,
    client: &mut AdminClient,
    requested: &RequestedLogin,
) -> Result<ShareLogin, SetUpError> {
    add_share(client, &requested.share).await?;
    let state = layout.state();
    let user = requested.user.clone().or(state.user).unwrap_or_else(|| USER_DEFAULT.to_owned());
    let user_exists =
        client.users().await?.iter().any(|known| known.name.eq_ignore_ascii_case(&user));
    let generated = state.passwords.get(&user).cloned();
    let password = match (&requested.password, user_exists) {
        (Some(chosen), user_exists) => {
            let put = if user_exists { pb::Put::Change } else { pb::Put::Add };
            client.put_user(put, &user, chosen, None).await?;
            Some(chosen.clone())
        }
        (None, true) => generated.clone(),
        (None, false) => {
            let password = generated.clone().unwrap_or_else(|| generate_password(&HostRandom));
            // Stored before the user is added, so that an interruption cannot lose the password.
            let saved = layout.update_state(|state| {
                state.passwords.insert(user.clone(), password.clone());
            });
            saved.map_err(SetUpError::StateFile)?;
            client.put_user(pb::Put::Add, &user, &password, None).await?;
            Some(password)
        }
    };
    let saved = layout.update_state(|state| {
        if requested.password.is_some() {
            state.passwords.remove(&user);
        }
        state.user = Some(user.clone());
    });
    saved.map_err(SetUpError::StateFile)?;
    Ok(ShareLogin { share: requested.share.clone(), user, password })
}

/// Connects to the first node that has a leader, and the volume if that moves and there is a choice.
pub async fn connect_to_node_with_leader(
    directories: &BTreeMap<NodeId, DataDirectory>,
) -> AdminClient {
    loop {
        for directory in directories.values() {
            if let Ok(mut client) = AdminClient::connect(directory).await
                && client.status().await.is_ok_and(|status| {
                    status.leader != 0 && (directories.len() == 1 || has_volume(&status))
                })
            {
                return client;
            }
        }
        sleep(STATUS_POLL_INTERVAL).await;
    }
}

/// None if the node cannot be reached.
pub async fn query_status(directory: &DataDirectory) -> Option<pb::StatusReply> {
    AdminClient::connect(directory).await.ok()?.status().await.ok()
}

/// The entry of the node that sent the status.
pub fn own_entry(status: &pb::StatusReply) -> Option<&pb::Node> {
    status.nodes.iter().find(|node| node.id == status.node)
}

fn has_volume(status: &pb::StatusReply) -> bool {
    status.serving || !status.standby && status.moving_volumes.is_empty()
}

/// True if the node serves clients, or could take over from the one that does.
pub fn is_in_service(status: &pb::StatusReply) -> bool {
    let stands_by = |volume: &pb::MovingVolume| {
        volume.state == moving_volumes::state::SERVED
            && volume.standbys().any(|node| node == status.node)
    };
    status.serving || status.standby && status.moving_volumes.iter().any(stands_by)
}

async fn add_share(client: &mut AdminClient, name: &str) -> Result<(), AdminError> {
    if client.shares().await?.iter().any(|share| share.name.eq_ignore_ascii_case(name)) {
        return Ok(());
    }
    let share = pb::Share {
        name: name.to_owned(),
        comment: "Try killing a node".to_owned(),
        volume: 1,
        continuously_available: true,
        ca_timeout_millis: CA_TIMEOUT_MILLIS,
        timed: false,
        ..pb::Share::default()
    };
    client.put_share(pb::Put::Add, share).await
}

/// Waits until every node is in service and has applied the share and the user. Returns each
/// node's status.
pub async fn wait_until_all_serve(
    layout: &ClusterLayout,
    login: &ShareLogin,
) -> BTreeMap<NodeId, pb::StatusReply> {
    let mut statuses = BTreeMap::new();
    for node in layout.nodes() {
        loop {
            if let Some(status) = status_if_ready(&layout.data_directory(node), login).await
                && (status.standby || TcpStream::connect(layout.address(node)).await.is_ok())
            {
                statuses.insert(node, status);
                break;
            }
            sleep(STATUS_POLL_INTERVAL).await;
        }
    }
    statuses
}

/// The status of a node that is ready. Any failure means that it is not ready yet.
async fn status_if_ready(directory: &DataDirectory, login: &ShareLogin) -> Option<pb::StatusReply> {
    let mut client = AdminClient::connect(directory).await.ok()?;
    let status = client.status().await.ok().filter(is_in_service)?;
    let shares = client.shares().await.ok()?;
    let users = client.users().await.ok()?;
    let ready = shares.iter().any(|share| share.name.eq_ignore_ascii_case(&login.share))
        && users.iter().any(|user| user.name.eq_ignore_ascii_case(&login.user));
    ready.then_some(status)
}

/// A password of letters and digits, which needs no quotes in a shell.
pub fn generate_password(random: &dyn RandomSource) -> String {
    let mut bytes = [0; PASSWORD_LENGTH];
    random.fill(&mut bytes);
    // 256 is a multiple of 32, so all letters are equally likely.
    bytes.iter().map(|byte| char::from(PASSWORD_LETTERS[usize::from(byte % 32)])).collect()
}

//! Tokens that are sent again ([MS-KILE] 3.1.1.1). `tests/real_clients/kerberos_tokens.py` does so
//! with real tickets.

use super::*;

const RECORDED: &str = "alice@HF.TEST 600 recorded";

#[tokio::test]
async fn a_replayed_logon_does_not_end_the_previous_session() {
    let (node, cluster) = domain_member(DomainSettings::default());
    let (mut client, status) = log_on(&node, RECORDED).await;
    assert_eq!(status, NtStatus::SUCCESS);
    let log = LogCapture::start(LevelFilter::INFO);
    let mut copier = WireClient::connect(&node);
    copier.negotiate().await;
    let status = copier.log_on_with_ticket(RECORDED.as_bytes(), client.session).await;
    assert_eq!(status, NtStatus::LOGON_FAILURE);
    assert_eq!(log.lines_with(&["logon refused", "is a replay"]).len(), 1, "{}", log.text());
    assert_eq!(cluster.state().sessions().count(), 1);
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_replayed_reauthentication_neither_renews_nor_ends_the_session() {
    let (node, _) = domain_member(DomainSettings::default());
    let (mut client, _) = log_on(&node, RECORDED).await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    testing::advance_clocks(Duration::from_secs(600));
    let status = client.log_on_with_ticket(RECORDED.as_bytes(), SessionId(0)).await;
    assert_eq!(status, NtStatus::LOGON_FAILURE);
    assert_eq!(client.call(open_request("f")).await.0.status, NtStatus::NETWORK_SESSION_EXPIRED);
    assert_eq!(
        client.log_on_with_ticket(b"alice@HF.TEST 600", SessionId(0)).await,
        NtStatus::SUCCESS
    );
}

#[tokio::test]
async fn an_authenticator_that_another_node_has_recorded_is_refused() {
    let (node, cluster) = domain_member(DomainSettings::default());
    let AuthenticatorId { time, digest } = authenticator("recorded");
    let recorded = cluster.apply(Command::Cluster(ClusterCommand::RecordAuthenticator {
        time,
        digest,
        now: time,
    }));
    assert_eq!(recorded, Outcome::Done);
    assert_eq!(log_on(&node, RECORDED).await.1, NtStatus::LOGON_FAILURE);
}

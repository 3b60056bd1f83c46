//! Tokens that are sent again ([MS-KILE] 3.1.1.1). `tests/real_clients/kerberos_tokens.py` does so with real tickets.

use super::*;

const RECORDED: &str = "alice@HF.TEST 600 recorded";

#[tokio::test]
async fn a_replayed_logon_does_not_end_the_previous_session() {
    let (node, cluster) = member(DomainSettings::default());
    let (mut client, status) = log_on(&node, RECORDED).await;
    assert_eq!(status, NtStatus::SUCCESS);
    let log = LogCapture::begin(LevelFilter::INFO);
    let mut copier = WireClient::connect(&node);
    copier.negotiate().await;
    let status = copier.show_ticket(RECORDED.as_bytes(), client.session).await;
    assert_eq!(status, NtStatus::LOGON_FAILURE);
    assert_eq!(log.lines_with(&["logon refused", "is a replay"]).len(), 1, "{}", log.text());
    assert_eq!(cluster.state().sessions().count(), 1);
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_replayed_reauthentication_neither_renews_nor_ends_the_session() {
    let (node, _) = member(DomainSettings::default());
    let (mut client, _) = log_on(&node, RECORDED).await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    testing::move_clocks(Duration::from_secs(600));
    let status = client.show_ticket(RECORDED.as_bytes(), SessionId(0)).await;
    assert_eq!(status, NtStatus::LOGON_FAILURE);
    assert_eq!(client.call(open("f")).await.0.status, NtStatus::NETWORK_SESSION_EXPIRED);
    assert_eq!(client.show_ticket(b"alice@HF.TEST 600", SessionId(0)).await, NtStatus::SUCCESS);
}

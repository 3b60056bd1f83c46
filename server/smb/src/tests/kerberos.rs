//! Logons with Kerberos tickets. Another implementation of the port takes the place of the library:
//! a token is the text `PRINCIPAL SECONDS [AUTHENTICATOR]`, or the reason for which the ticket is
//! refused.

mod reauthentication;
mod replay;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use holdfast_auth::{
    AuthenticatorId, KerberosTicket, KerberosVerifier, TicketError, TicketSigner, TicketStep,
};
use holdfast_cluster::command::{ClusterCommand, Command, DomainSettings, NtlmRule, UserSettings};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::Node;
use holdfast_node::limits;
use holdfast_node::ports::{Clock, Cluster};
use holdfast_node::testing;
use holdfast_node::testing::{LogCapture, ManualClock, PASSWORD, SingleNodeCluster, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::auth::spnego::{Mechanism, NegTokenInit};
use holdfast_proto::crypto::SessionKey;
use holdfast_proto::msg::create::{
    AppleCapabilities, DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
};
use holdfast_proto::msg::{CreateContexts, CreateRequest, EchoRequest, Response};
use holdfast_proto::types::{AccessMask, CreateDisposition, Dialect, Guid, SessionId, Sid};
use tracing::level_filters::LevelFilter;

use crate::tests::apple;
use crate::tests::helpers::{node, open_request, status_of};
use crate::tests::logon_and_unix_rights::accept_unsigned;
use crate::wire_client::{SESSION_KEY, WireClient};

/// The data that a Samba domain controller has sent for the user `HF\alice`.
const PAC: &str = include_str!("../../../../proto/testdata/auth_pac/samba_controller.txt");
/// Last part of the SID of this user, and the last part of the domain's SID.
const ALICE: (u32, u32) = (1103, 704_662_122);

/// The data for a user with another SID.
fn pac((user, domain): (u32, u32)) -> Vec<u8> {
    let lines =
        PAC.lines().take_while(|line| *line != "----").filter(|line| !line.starts_with('#'));
    let digits: Vec<u32> = lines.flat_map(str::chars).filter_map(|c| c.to_digit(16)).collect();
    let mut pac: Vec<u8> = digits.chunks(2).map(|pair| (pair[0] << 4 | pair[1]) as u8).collect();
    for (from, to) in [(ALICE.0, user), (ALICE.1, domain)] {
        let at = pac.windows(4).position(|four| four == from.to_le_bytes()).expect("the number");
        pac[at..at + 4].copy_from_slice(&to.to_le_bytes());
    }
    pac
}

#[derive(Debug, Default)]
struct MockKerberos {
    /// Gives a new authenticator to each token that names none.
    tokens: AtomicU64,
}

/// The authenticator with this name of at most 16 bytes.
fn authenticator(name: &str) -> AuthenticatorId {
    let digest = format!("{name:16}").into_bytes().try_into().expect("a short name");
    AuthenticatorId { time: ManualClock.wall().as_secs(), digest }
}

#[derive(Debug)]
struct NoSignatures;

impl TicketSigner for NoSignatures {
    fn sign(&mut self, _: &[u8]) -> Option<Vec<u8>> {
        None
    }

    fn verify(&mut self, _: &[u8], _: &[u8]) -> bool {
        false
    }
}

#[async_trait]
impl KerberosVerifier for MockKerberos {
    fn unavailable_reason(&self) -> Option<String> {
        None
    }

    async fn verify(&self, token: Vec<u8>) -> Result<TicketStep, TicketError> {
        let text = String::from_utf8_lossy(&token).trim_end().to_owned();
        let mut words = text.split(' ');
        let client = words.next().unwrap_or_default();
        let lifetime = words.next().unwrap_or_default();
        let number = self.tokens.fetch_add(1, Ordering::Relaxed).to_string();
        let authenticator = authenticator(words.next().unwrap_or(&number));
        let lifetime: u64 = lifetime.parse().map_err(|_| TicketError(text.clone()))?;
        let pac = match client.split('@').next() {
            Some("alice") => Some(pac(ALICE)),
            Some("bob") => Some(pac((1200, ALICE.1))),
            Some("alice-of-another-domain") => Some(pac((ALICE.0, 7))),
            _ => None,
        };
        let ticket = KerberosTicket {
            client: client.to_owned(),
            session_key: SessionKey::from_bytes(&[SESSION_KEY; 2].concat()).expect("32 bytes"),
            pac,
            expires_at: ManualClock.wall() + Duration::from_secs(lifetime),
            reply: b"mutual".to_vec(),
            signer: Box::new(NoSignatures),
        };
        Ok(TicketStep::Verified(authenticator, ticket))
    }
}

fn join_domain(cluster: &SingleNodeCluster, settings: DomainSettings) {
    let settings = Some(DomainSettings { realm: "HF.TEST".to_owned(), ..settings });
    assert_eq!(
        cluster.apply(Command::Cluster(ClusterCommand::SetDomain { settings })),
        Outcome::Done
    );
}

/// A node whose cluster is a member of a domain.
fn domain_member(settings: DomainSettings) -> (Arc<Node>, Arc<SingleNodeCluster>) {
    let (node, cluster) = node();
    node.set_kerberos(Arc::new(MockKerberos::default()));
    join_domain(&cluster, settings);
    (node, cluster)
}

async fn log_on(node: &Arc<Node>, ticket: &str) -> (WireClient, NtStatus) {
    let mut client = WireClient::connect(node);
    client.negotiate().await;
    let status = client.log_on_with_ticket(ticket.as_bytes(), SessionId(0)).await;
    (client, status)
}

#[tokio::test]
async fn a_ticket_opens_a_session_until_it_expires() {
    let (node, cluster) = domain_member(DomainSettings::default());
    let (mut client, status) = log_on(&node, "alice@HF.TEST 600").await;
    assert_eq!(status, NtStatus::SUCCESS);
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    let state = cluster.state();
    let (_, session) = state.sessions().next().expect("a session");
    assert_eq!(session.user, r"HF\alice");
    let sid = session.domain_sid.clone().expect("a SID");
    assert_eq!(sid.to_string(), "S-1-5-21-1813857256-1820834383-704662122-1103");
    assert_eq!(state.domain_user(&sid), Some(r"HF\alice"));
    testing::advance_clocks(Duration::from_secs(599));
    assert_eq!(client.call(EchoRequest).await.0.status, NtStatus::SUCCESS);
    assert!(matches!(
        client.call(open_request("f")).await.0.status,
        NtStatus::OBJECT_NAME_NOT_FOUND
    ));
    testing::advance_clocks(Duration::from_secs(1));
    assert_eq!(client.call(open_request("f")).await.0.status, NtStatus::NETWORK_SESSION_EXPIRED);
    let session = client.session;
    assert_eq!(
        client.log_on_with_ticket(b"alice@HF.TEST 600", SessionId(0)).await,
        NtStatus::SUCCESS
    );
    assert_eq!(client.session, session);
    assert_eq!(client.call(open_request("f")).await.0.status, NtStatus::OBJECT_NAME_NOT_FOUND);
    // Another user with a valid ticket ends the session instead of taking it over.
    let other = client.log_on_with_ticket(b"bob@HF.TEST 600", SessionId(0)).await;
    assert_eq!(other, NtStatus::ACCESS_DENIED);
    assert!(node.sessions.is_empty());
}

async fn mac_whose_ticket_has_expired(node: &Arc<Node>, seconds_ago: u64) -> WireClient {
    let (mut mac, _) = log_on(node, "alice@HF.TEST 600").await;
    assert_eq!(mac.tree_connect("data").await, NtStatus::SUCCESS);
    apple::negotiate(&mut mac, AppleCapabilities::NONE).await;
    testing::advance_clocks(Duration::from_secs(600 + seconds_ago));
    mac
}

#[tokio::test]
async fn a_mac_is_brought_to_rest_and_disconnected_when_its_ticket_expires() {
    let (node, _) = domain_member(DomainSettings::default());
    let mut mac = mac_whose_ticket_has_expired(&node, 1).await;
    assert_eq!(status_of(&mut mac, open_request("f")).await, NtStatus::OBJECT_NAME_NOT_FOUND);
    assert!(mac.receive().await.is_none());
}

#[tokio::test]
async fn a_mac_is_not_served_long_after_its_ticket_or_without_its_account() {
    let (node, cluster) = domain_member(DomainSettings::default());
    let mut mac = mac_whose_ticket_has_expired(&node, 30).await;
    assert!(mac.try_call(open_request("f")).await.is_none());
    let mut mac = mac_whose_ticket_has_expired(&node, 1).await;
    cluster.apply(Command::Cluster(ClusterCommand::SetDomain { settings: None }));
    assert_eq!(status_of(&mut mac, open_request("f")).await, NtStatus::NETWORK_SESSION_EXPIRED);
}

#[tokio::test]
async fn a_session_expires_when_the_cluster_leaves_the_domain() {
    let (node, cluster) = domain_member(DomainSettings::default());
    let (mut client, _) = log_on(&node, "alice@HF.TEST 600").await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    cluster.apply(Command::Cluster(ClusterCommand::SetDomain { settings: None }));
    testing::advance_clocks(Duration::from_secs(1));
    assert_eq!(client.call(open_request("f")).await.0.status, NtStatus::NETWORK_SESSION_EXPIRED);
}

/// The cluster has a user `alice` of its own, and another domain has a user with the same last part
/// of the SID.
#[tokio::test]
async fn only_the_same_domain_user_gets_a_session_or_a_persistent_open_back() {
    let (node, cluster) = domain_member(DomainSettings::default());
    let (mut client, _) = log_on(&node, "alice@HF.TEST 600").await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    let flags = DurableHandleFlags::PERSISTENT;
    let create_guid = Guid([9; 16]);
    let durable = DurableHandleRequestV2 { timeout: 0, flags, create_guid };
    let request = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        create_disposition: CreateDisposition::OPEN_IF,
        contexts: CreateContexts { durable_request_v2: Some(durable), ..Default::default() },
        ..open_request("f")
    };
    let (_, response) = client.call(request.clone()).await;
    let Response::Create(created) = response else { panic!("{response:?}") };
    let again = DurableHandleReconnectV2 { file_id: created.file_id, create_guid, flags };
    let contexts = CreateContexts { durable_reconnect_v2: Some(again), ..Default::default() };
    let request = CreateRequest { contexts, ..request };

    let mut local = WireClient::connect(&node);
    local.negotiate().await;
    assert_eq!(local.log_on(USER, PASSWORD, client.session).await, NtStatus::SUCCESS);
    let mut stranger = WireClient::connect(&node);
    stranger.negotiate().await;
    let ticket = b"alice-of-another-domain@OTHER 600";
    assert_eq!(stranger.log_on_with_ticket(ticket, client.session).await, NtStatus::SUCCESS);
    assert!(cluster.state().session(client.session).is_some(), "no other user ends the session");

    client.disconnect().await;
    while node.sessions.len() > 2 {
        tokio::task::yield_now().await;
    }
    for other in [&mut local, &mut stranger] {
        assert_eq!(other.tree_connect("data").await, NtStatus::SUCCESS);
        assert_eq!(other.call(request.clone()).await.0.status, NtStatus::ACCESS_DENIED);
    }
    let (mut client, _) = log_on(&node, "alice@HF.TEST 600").await;
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    assert_eq!(client.call(request).await.0.status, NtStatus::SUCCESS);
}

/// Presents tickets at the same time, because a refusal is delayed. Each has its cause in the log.
async fn assert_refused(node: &Arc<Node>, tickets: &[(&str, &str)]) {
    let log = LogCapture::start(LevelFilter::INFO);
    let refused = join_all(tickets.iter().map(|(ticket, _)| log_on(node, ticket))).await;
    for ((ticket, cause), (_, status)) in tickets.iter().zip(refused) {
        assert_eq!(status, NtStatus::LOGON_FAILURE, "{ticket}");
        assert_eq!(log.lines_with(&["logon refused", cause]).len(), 1, "{cause}\n{}", log.text());
    }
}

#[tokio::test]
async fn each_refused_ticket_has_its_cause_in_the_log() {
    let (node, cluster) = domain_member(DomainSettings::default());
    let without_sid = ("jane@HF.TEST 600", "jane@HF.TEST does not say which SID the user has");
    let tickets =
        [("Clock skew too great", "Clock skew too great"), ("Ticket expired", "Ticket expired")];
    assert_refused(&node, &[tickets[0], tickets[1], without_sid]).await;
    join_domain(&cluster, DomainSettings { maps_names: true, ..DomainSettings::default() });
    let unknown = ("jane@HF.TEST 600", "no enabled user with the name of jane@HF.TEST");
    let foreign = ("alicia@OTHER 600", "alicia@OTHER is of another realm");
    assert_refused(&node, &[unknown, foreign]).await;
}

#[tokio::test]
async fn each_refused_password_has_its_cause_in_the_log_and_the_same_status() {
    let (node, cluster) = domain_member(DomainSettings::default());
    let nt_hash = *NtHash::of_password("other").expose();
    let name = "carol".to_owned();
    let settings = UserSettings { name, nt_hash, disabled: true, ..UserSettings::default() };
    cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: false }));
    let causes = [
        (USER, "error=the password is wrong"),
        ("nobody", "error=the cluster has no user of this name"),
        ("carol", "error=the user is disabled"),
        ("jane@hf.test", "error=NTLM is switched off for users of the domain"),
        ("alice@HF", "error=the password is not that of the cluster's user of this name, and NTLM"),
    ];
    let log = LogCapture::start(LevelFilter::INFO);
    let attempt = async |user| {
        let mut client = WireClient::connect(&node);
        client.negotiate().await;
        client.log_on(user, "other", SessionId(0)).await
    };
    let statuses = join_all(causes.map(|(user, _)| attempt(user))).await;
    assert_eq!(statuses, [NtStatus::LOGON_FAILURE; 5]);
    for (user, cause) in causes {
        assert_eq!(log.lines_with(&[user, cause]).len(), 1, "{cause}\n{}", log.text());
    }
}

/// An attacker who presents an intercepted ticket before its owner does lacks the ticket's session
/// key.
#[tokio::test]
async fn a_copied_ticket_is_of_no_use_without_its_key() {
    let (node, cluster) = domain_member(DomainSettings::default());
    accept_unsigned(&cluster, "data");
    let mut client = WireClient::negotiated(&node, Dialect::SMB_2_1).await;
    assert_eq!(
        client.log_on_with_ticket(b"alice@HF.TEST 600", SessionId(0)).await,
        NtStatus::SUCCESS
    );
    client.signs = false;
    assert_eq!(client.tree_connect("data").await, NtStatus::ACCESS_DENIED);
    client.signs = true;
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn users_of_a_realm_without_sids_are_those_of_the_cluster() {
    let (node, cluster) =
        domain_member(DomainSettings { maps_names: true, ..DomainSettings::default() });
    let settings = UserSettings {
        name: "Jane".to_owned(),
        nt_hash: *NtHash::of_password("other").expose(),
        ..UserSettings::default()
    };
    cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: false }));
    let (client, status) = log_on(&node, "jane@HF.TEST 600").await;
    assert_eq!(status, NtStatus::SUCCESS);
    let state = cluster.state();
    let session = state.session(client.session).expect("a session");
    assert_eq!((&*session.user, &session.domain_sid), ("Jane", &None::<Sid>));
}

#[tokio::test]
async fn tokens_of_users_in_many_groups_are_accepted_up_to_a_limit() {
    let (node, _) = domain_member(DomainSettings::default());
    let padded = |length| format!("{:length$}", "alice@HF.TEST 600");
    let (_, status) = log_on(&node, &padded(limits::KERBEROS_TOKEN_MAX)).await;
    assert_eq!(status, NtStatus::SUCCESS);
    let (_, status) = log_on(&node, &padded(limits::KERBEROS_TOKEN_MAX + 1)).await;
    assert_eq!(status, NtStatus::INVALID_PARAMETER);
}

#[tokio::test]
async fn only_mechanisms_that_work_are_offered() {
    let (node, cluster) = node();
    let offered = async || {
        let mut client = WireClient::connect(&node);
        let buffer = client.negotiate().await.security_buffer;
        let init = NegTokenInit::decode(&buffer).expect("a hint");
        let all = [Mechanism::MS_KERBEROS, Mechanism::KERBEROS, Mechanism::NTLMSSP];
        all.map(|mechanism| init.mech_types.contains(&mechanism))
    };
    assert_eq!(offered().await, [false, false, true]);
    join_domain(&cluster, DomainSettings::default());
    assert_eq!(offered().await, [false, false, true], "this node has no library");
    node.set_kerberos(Arc::new(MockKerberos::default()));
    assert_eq!(offered().await, [true, true, true]);
    join_domain(&cluster, DomainSettings { ntlm: NtlmRule::Nobody, ..DomainSettings::default() });
    assert_eq!(offered().await, [true, true, false]);
    let log = LogCapture::start(LevelFilter::INFO);
    let mut client = WireClient::connect(&node);
    client.negotiate().await;
    let status = client.try_log_on(USER, PASSWORD, SessionId(0)).await;
    assert_eq!(status, Some(NtStatus::LOGON_FAILURE));
    assert_eq!(log.lines_with(&["NTLM is switched off"]).len(), 1, "{}", log.text());
}
